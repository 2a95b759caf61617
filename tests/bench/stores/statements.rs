//! The baseline for a free lock on PostgreSQL: distlock's two statements, prepared and sent without
//! the library.

use tokio_postgres::{Client, NoTls, Statement};

use crate::store::Store;

pub(crate) struct Statements {
    client: Client,
    acquire: Statement,
    release: Statement,
}

impl Statements {
    /// Prepares the statements on a migrated store. `None` if the store is not PostgreSQL.
    pub(crate) async fn prepare(store: &Store) -> Option<Self> {
        if store.name != "postgres" {
            return None;
        }
        let (client, connection) =
            tokio_postgres::connect(&store.url, NoTls).await.expect("the server runs");
        tokio::spawn(connection);
        let prepare = async |statement| client.prepare(statement).await.expect("it is right");
        let acquire = prepare("SELECT * FROM distlock.acquire($1, $2, 10000)").await;
        let release = prepare("SELECT * FROM distlock.release($1, $2, 500)").await;
        Some(Self { client, acquire, release })
    }

    pub(crate) async fn lock_and_release(&self, key: &str) {
        let (key, owner) = (key.as_bytes(), "by-hand/1");
        for statement in [&self.acquire, &self.release] {
            self.client.query_one(statement, &[&key, &owner]).await.expect("the server runs");
        }
    }
}
