//! MariaDB, or MySQL in its place.

use async_trait::async_trait;
use distlock::LockClient;
use distlock::settings::LockClientBuilder;
use testkit::{MariadbServer, eventually, free_port, mysql_query, patient};

use super::calls::Kind;
use super::connections::{Closable, Connection};
use super::round::Round;
use super::store::Store;
use super::sweep::Sweep;
use crate::common::LONG;

sweep! { one_server: Mysql::start().await, [first_calls, closed_connections, maintenance] }

struct Mysql {
    server: MariadbServer,
    port: u16,
}

impl Mysql {
    async fn start() -> Self {
        let port = free_port();
        let server = MariadbServer::start_on(Some(port));
        mysql_query(&server.url("mysql"), "CREATE DATABASE locks");
        patient(server.url("locks")).build().unwrap().migrate().await.unwrap();
        Self { server, port }
    }

    async fn maintain(&self, sweep: &Sweep<'_>) {
        sweep.across("FLUSH TABLES", async |round| self.flush_tables(round).await).await;
        sweep.across("OPTIMIZE TABLE", async |round| self.rebuild_table(round).await).await;
    }

    async fn flush_tables(&self, round: &Round<'_>) {
        let opened = || self.column(1, "SHOW GLOBAL STATUS LIKE 'Opened_table_definitions'");
        let before = opened();
        // MariaDB skips a table that is in use at that moment, as it often is under a steady load.
        eventually("the calls have to open their table again", LONG, async || {
            self.column(0, "FLUSH TABLES");
            round.calls().await;
            opened() != before
        })
        .await;
    }

    async fn rebuild_table(&self, round: &Round<'_>) {
        let messages = self.column(3, "OPTIMIZE TABLE distlock_locks");
        assert!(messages[0].contains("recreate") && messages[1] == "OK", "{messages:?}");
        round.calls().await;
    }

    /// Runs `statement`, and returns the column at `index`.
    fn column(&self, index: usize, statement: &str) -> Vec<String> {
        let rows = mysql_query(&self.server.url("locks"), statement);
        rows.into_iter().map(|mut row| row.remove(index).unwrap()).collect()
    }
}

#[async_trait(?Send)]
impl Store for Mysql {
    fn builder(&self) -> LockClientBuilder {
        LockClient::builder().url(format!("mysql://root@127.0.0.1:{}/locks", self.port))
    }

    fn kinds(&self) -> &'static [Kind] {
        Kind::EXCLUSIVE
    }

    /// A released lock keeps its row for an hour, without an owner.
    async fn entries(&self) -> Vec<String> {
        let held = "owner <> '' AND expires > UTC_TIMESTAMP(6)";
        self.column(0, &format!("SELECT name FROM distlock_locks WHERE {held}"))
    }
}

impl Closable for Mysql {
    fn ports(&self) -> Vec<u16> {
        vec![self.port]
    }

    fn close(&self, connections: &[Connection]) {
        for Connection { client_port, .. } in connections {
            let session = format!(
                "SELECT id FROM information_schema.processlist WHERE host LIKE '%:{client_port}'"
            );
            for id in self.column(0, &session) {
                self.column(0, &format!("KILL CONNECTION {id}"));
            }
        }
    }

    /// `mysql_async` reads from its socket only during a query.
    fn is_noticed_while_idle(&self) -> bool {
        false
    }
}
