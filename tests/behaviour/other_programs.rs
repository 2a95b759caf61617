//! Beside programs that lock the same key by `SET NX PX`. Real libraries are in `tests/peers/`.

use tokio::time::Instant;

use crate::common::{LONG, LockText, WOKEN, queued};
use crate::support::{Store, on_every_store, unique_key};

on_every_store! { release_of_another_program_is_noticed_soon: foreign unwatched }

async fn release_of_another_program_is_noticed_soon(store: Store) {
    let key = unique_key("other");
    store.put_foreign(&key, "theirs", Some(LONG)).await;
    let waiting = tokio::spawn(store.client().on(&key).wait(LONG).acquire());
    queued(&store, &key, 1).await;
    let start = Instant::now();

    store.remove(&key).await;

    waiting.await.unwrap().unwrap();
    assert!(start.elapsed() < WOKEN, "{:?}", start.elapsed());
}
