use std::time::Duration;

use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockErrorKind, LockKey, distributed_lock};

#[distributed_lock(key = "report", client = locks)]
async fn write_report(locks: &LockClient) -> Result<(), LockError> {
    tokio::time::sleep(Duration::from_secs(1)).await;
    Ok(())
}

fn client(store: &MemoryStore) -> LockClient {
    LockClient::builder().memory_store(store.clone()).build().unwrap()
}

#[tokio::test(start_paused = true)]
async fn busy() {
    let store = MemoryStore::new();
    let _rival = client(&store).lock(LockKey::literal("report")).acquire().await.unwrap();
    let error = write_report(&client(&store)).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Timeout); // After a wait that took no time.
}

#[tokio::test(start_paused = true)]
async fn lost() {
    let store = MemoryStore::new();
    let locks = client(&store);
    let (written, ()) = tokio::join!(biased; write_report(&locks), async { store.lose("report") });
    assert_eq!(written.unwrap_err().kind(), LockErrorKind::Lost { completed: false });
}

#[tokio::test(start_paused = true)]
async fn down() {
    let store = MemoryStore::new();
    store.go_down();
    assert_eq!(write_report(&client(&store)).await.unwrap_err().kind(), LockErrorKind::Backend);
    store.come_up();
    write_report(&client(&store)).await.unwrap();
}
