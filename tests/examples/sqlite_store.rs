//! The example of a user's own store, in several processes, of which a holder is killed.

use std::path::PathBuf;
use std::time::Duration;

use distlock::{LockClient, LockErrorKind, LockKey};
use tempfile::TempDir;
use testkit::{code_block_with, example};

#[path = "../../examples/sqlite_store/store.rs"]
mod store;

async fn connect(path: PathBuf) -> LockClient {
    let builder =
        LockClient::builder().store(async move || store::SqliteStore::open(path.clone()).await);
    let long = Duration::from_mins(1);
    builder.wait(long).response_timeout(long).connect().await.unwrap()
}

#[tokio::test]
async fn tokens_rise_although_the_file_was_lost() {
    let mut tokens = Vec::new();
    for _ in 0..2 {
        let folder = TempDir::new().unwrap();
        let locks = connect(folder.path().join("locks.db")).await;
        for _ in 0..3 {
            let token =
                locks.lock(LockKey::literal("k")).run(async |held| held.fencing_token().await);
            tokens.push(token.await.unwrap().unwrap());
        }
    }

    assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
}

#[tokio::test]
async fn missing_table_is_no_outage() {
    change_is_no_outage("DROP TABLE locks").await;
}

#[tokio::test]
async fn wrong_statement_is_no_outage() {
    change_is_no_outage("ALTER TABLE locks RENAME ends TO expires").await;
}

async fn change_is_no_outage(sql: &str) {
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("locks.db");
    let locks = connect(path.clone()).await;
    rusqlite::Connection::open(path).unwrap().execute(sql, []).unwrap();

    let error = locks.lock(LockKey::literal("k")).try_acquire().await.unwrap_err();

    assert_eq!((error.kind(), error.is_retryable()), (LockErrorKind::Backend, false), "{error}");
}

#[test]
fn sqlite_store_prints_what_its_docs_show() {
    let output = example("sqlite_store").output().unwrap();

    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
    let docs = include_str!("../../examples/sqlite_store/main.rs").replace("//! ", "");
    assert_eq!(said, code_block_with(&docs, "keeps its promises"));
}
