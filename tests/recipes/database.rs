//! The shop's tables, with gates at which the statements of one process wait.
//!
//! A gate is an advisory lock that the test holds and a trigger asks for. A statement that waits
//! there was sent and has not committed, for as long as the test needs.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use sqlx::PgPool;
use sqlx::postgres::PgConnectOptions;
use testkit::PostgresServer;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, UnixStream};
use tokio::sync::Notify;
use tokio_postgres::config::Host;
use tokio_postgres::{Client, Config, NoTls};

use crate::pages;

/// A schema of its own on the shared server.
pub(crate) struct Database {
    schema: String,
    client: Client,
}

/// Where a statement waits.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Gate {
    /// In the cache's slow query, which has its snapshot.
    Read,
    /// Before a member is inserted.
    Member,
    /// Before a write of the stock, the cache, a charge or the billed seats has locked its row.
    Write,
    /// After a write has locked the contested row of the stock.
    Row,
    /// In the commit of a sale or a charge.
    Commit,
    /// Before the receipt of a charge is stored.
    Receipt,
}

/// A connection to the server that the test can cut. The kit's proxy needs a server on TCP.
pub(crate) struct Cable {
    address: SocketAddr,
    cuts: Arc<Notify>,
}

impl Database {
    /// Makes the printed tables with their gates, and one item each of the SKUs 2, 3 and 4.
    pub(crate) async fn create() -> Self {
        let database = Self::as_printed().await;
        database.run(&crate::statements::add_column()).await;
        database.run(include_str!("gates.sql")).await;
        database
    }

    /// Runs the SQL of the pages of recipes, and nothing else.
    pub(crate) async fn as_printed() -> Self {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let schema = format!("shop_{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let (client, connection) = server().connect(NoTls).await.unwrap();
        tokio::spawn(connection);
        let database = Self { schema, client };
        database.run(&format!("CREATE SCHEMA {0}; SET search_path = {0}", database.schema)).await;
        database.run(&pages::blocks(pages::RECIPES, "sql").concat()).await;
        database.run(&pages::blocks(pages::RARER_RECIPES, "sql").concat()).await;
        database
    }

    /// The URL by which the process `name` reaches these tables.
    pub(crate) fn url(&self, name: &str, cable: &Cable) -> String {
        let (schema, address) = (&self.schema, cable.address);
        format!(
            "postgres://postgres@{address}/postgres?application_name={schema}_{name}\
             &options[search_path]={schema}"
        )
    }

    /// How `name` reaches these tables without a cable.
    pub(crate) fn options(&self, name: &str) -> PgConnectOptions {
        let schema = &self.schema;
        let options = PgConnectOptions::new().socket(PostgresServer::shared().folder()).port(5432);
        let options = options.username("postgres").database("postgres");
        options.application_name(&format!("{schema}_{name}")).options([("search_path", schema)])
    }

    /// A pool for the test's own process, whose name is "race".
    pub(crate) async fn pool(&self) -> PgPool {
        PgPool::connect_with(self.options("race")).await.unwrap()
    }

    pub(crate) async fn close(&self, name: &str, gate: Gate) {
        let lock = format!("hashtextextended('{}_{name}{gate:?}', 0)", self.schema);
        self.run(&format!("SELECT pg_advisory_lock({lock})")).await;
    }

    pub(crate) async fn open(&self, name: &str, gate: Gate) {
        let lock = format!("hashtextextended('{}_{name}{gate:?}', 0)", self.schema);
        assert_eq!(self.number(&format!("SELECT pg_advisory_unlock({lock})::int")).await, 1);
    }

    /// How many statements of the process wait at a gate or for a row.
    pub(crate) async fn waiting(&self, name: &str) -> i64 {
        self.sessions(name, "wait_event_type = 'Lock'").await
    }

    /// Whether every statement that the process has sent has ended.
    pub(crate) async fn is_done_with(&self, name: &str) -> bool {
        // The second kind stands for a write to Redis.
        self.sessions(name, "(state = 'active' OR query LIKE 'BEGIN; SELECT pass%')").await == 0
    }

    /// The value of a query, or zero if it has no row.
    pub(crate) async fn number(&self, query: &str) -> i64 {
        let query = format!("SELECT coalesce(({query}), 0)::bigint");
        self.client.query_typed_one(&query, &[]).await.unwrap().get(0)
    }

    pub(crate) async fn run(&self, statements: &str) {
        self.client.batch_execute(statements).await.unwrap();
    }

    async fn sessions(&self, name: &str, condition: &str) -> i64 {
        let of = format!("application_name = '{}_{name}'", self.schema);
        let all = "pg_stat_get_activity(NULL)";
        self.number(&format!("SELECT count(*) FROM {all} WHERE {of} AND {condition}")).await
    }
}

impl Cable {
    /// Lasts as long as the runtime.
    pub(crate) async fn lay() -> Self {
        let server = server();
        let [Host::Unix(folder)] = server.get_hosts() else { panic!("{server:?}") };
        let socket = folder.join(".s.PGSQL.5432");
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let cable = Self { address: listener.local_addr().unwrap(), cuts: Arc::default() };
        let cuts = Arc::clone(&cable.cuts);
        tokio::spawn(async move {
            loop {
                let (mut client, _) = listener.accept().await.unwrap();
                client.set_nodelay(true).unwrap();
                let mut server = UnixStream::connect(&socket).await.unwrap();
                let cuts = Arc::clone(&cuts);
                tokio::spawn(async move {
                    tokio::select! {
                        // Ends with an error if the client is killed.
                        _ = copy_bidirectional(&mut client, &mut server) => {}
                        () = cuts.notified() => {}
                    }
                });
            }
        });
        cable
    }

    /// Closes the open connections. The server still runs the statements that it has received.
    pub(crate) fn cut(&self) {
        self.cuts.notify_waiters();
    }
}

fn server() -> Config {
    PostgresServer::shared().url("postgres").parse().unwrap()
}
