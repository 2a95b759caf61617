//! PostgreSQL, directly and behind PgBouncer.

use async_trait::async_trait;
use distlock::LockClient;
use distlock::settings::LockClientBuilder;
use testkit::{PostgresServer, Proxy, eventually, free_port, patient, postgres_query};

use super::calls::Kind;
use super::connections::{Closable, Connection};
use super::round::Round;
use super::store::Store;
use super::sweep::Sweep;
use crate::common::{LONG, LockText};

sweep! { direct: Postgres::direct().await, [first_calls, closed_connections, maintenance] }
sweep! { pgbouncer: Postgres::pooled().await, [first_calls, closed_connections, maintenance] }

struct Postgres {
    /// The port to which clients connect.
    port: u16,
    /// The URL for the test's own statements, which bypass the pooler.
    admin_url: String,
    /// A proxy in front of PgBouncer, which has no command that closes only idle clients.
    pooler: Option<Proxy>,
    _server: PostgresServer,
}

impl Postgres {
    async fn direct() -> Self {
        let port = free_port();
        let settings = ["listen_addresses=127.0.0.1", &format!("port={port}")];
        let server = PostgresServer::start_with(&settings, &[]);
        let admin_url = server.url_at(port, "postgres");
        Self { port, admin_url, pooler: None, _server: server }.migrated().await
    }

    async fn pooled() -> Self {
        let server = PostgresServer::start();
        let pooler = Proxy::blind(server.start_pooler_on_tcp());
        let (port, admin_url) = (pooler.address().port(), server.url("postgres"));
        Self { port, admin_url, pooler: Some(pooler), _server: server }.migrated().await
    }

    async fn migrated(self) -> Self {
        patient(&self.admin_url).build().unwrap().migrate().await.unwrap();
        self
    }

    async fn maintain(&self, sweep: &Sweep<'_>) {
        sweep.across("VACUUM FULL", async |round| self.rewrite_tables(round).await).await;
        if self.pooler.is_some() {
            // Behind a pooler, the client prepares nothing that could be deallocated.
            sweep.across("RECONNECT", async |round| self.replace_sessions(round).await).await;
        } else {
            self.column(DEALLOCATING_TRIGGER);
            sweep.across("DEALLOCATE", async |round| self.deallocate(round).await).await;
        }
    }

    async fn rewrite_tables(&self, round: &Round<'_>) {
        let file = || self.column("SELECT pg_relation_filenode('distlock.locks')");
        let before = file();
        self.column("VACUUM (FULL, ANALYZE) distlock.locks, distlock.holders, distlock.groups");
        assert_ne!(file(), before);
        round.calls().await;
    }

    /// Makes PgBouncer replace its sessions on the server. Its clients stay connected.
    async fn replace_sessions(&self, round: &Round<'_>) {
        // The test's own sessions have a name.
        let sessions = || {
            self.column(
                "SET application_name = test; SELECT pid FROM pg_stat_activity \
                 WHERE backend_type = 'client backend' AND application_name <> 'test'",
            )
        };
        let before = sessions();
        assert!(!before.is_empty());
        postgres_query(&self.url("pgbouncer"), "RECONNECT");
        eventually("the old sessions end", LONG, async || {
            !sessions().iter().any(|session| before.contains(session))
        })
        .await;
        round.calls().await;
    }

    async fn deallocate(&self, round: &Round<'_>) {
        // A read lock, since that call is not itself a prepared statement.
        let guard =
            round.caller().client.on("deallocate").shared().try_acquire().await.unwrap().unwrap();
        let removed = self.column("DELETE FROM deallocations RETURNING before > 0 AND after = 0");
        assert_eq!(removed, ["t"], "the session did not lose its prepared statements");
        round.calls().await;
        // Last, so that the round's calls are the first to miss the statements.
        round.caller().release(guard).await;
    }

    fn url(&self, database: &str) -> String {
        format!("postgres://postgres@127.0.0.1:{}/{database}", self.port)
    }

    /// Runs `statements`, and returns the first column of their rows.
    fn column(&self, statements: &str) -> Vec<String> {
        let rows = postgres_query(&self.admin_url, statements);
        rows.iter().map(|row| row.get(0).unwrap().to_owned()).collect()
    }
}

#[async_trait(?Send)]
impl Store for Postgres {
    fn builder(&self) -> LockClientBuilder {
        LockClient::builder().url(self.url("postgres"))
    }

    fn kinds(&self) -> &'static [Kind] {
        Kind::ALL
    }

    async fn entries(&self) -> Vec<String> {
        let keys = |table| {
            format!("SELECT convert_from(key, 'UTF8') FROM distlock.{table} WHERE expires > now();")
        };
        self.column(&["locks", "holders", "places"].map(keys).concat())
    }
}

impl Closable for Postgres {
    fn ports(&self) -> Vec<u16> {
        vec![self.port]
    }

    fn close(&self, connections: &[Connection]) {
        if let Some(pooler) = &self.pooler {
            return pooler.cut();
        }
        let ports: Vec<_> = connections.iter().map(|it| it.client_port.to_string()).collect();
        self.column(&format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE client_port IN ({})",
            ports.join(", ")
        ));
    }
}

/// Only a session itself can deallocate its statements. This trigger does that in the session that
/// locks the key `deallocate`, and records how many statements the session had before and after.
const DEALLOCATING_TRIGGER: &str = "
    CREATE TABLE deallocations (before bigint, after bigint);
    CREATE FUNCTION deallocate_all() RETURNS trigger LANGUAGE plpgsql AS $$
    DECLARE
      prepared bigint := (SELECT count(*) FROM pg_prepared_statements);
    BEGIN
      EXECUTE 'DEALLOCATE ALL';
      INSERT INTO public.deallocations SELECT prepared, count(*) FROM pg_prepared_statements;
      RETURN NULL;
    END $$;
    CREATE TRIGGER deallocate_all AFTER INSERT ON distlock.locks
    FOR EACH ROW WHEN (NEW.key = 'deallocate') EXECUTE FUNCTION deallocate_all()";
