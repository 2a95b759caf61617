//! Warnings about work that the lock around it stops.

use std::cell::Cell;
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use distlock::layer::LockLayer;
use distlock::settings::OnLost;
use distlock::tasks::LockScope;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockKey, distributed_lock};
use testkit::http;
use tower::ServiceExt;

use crate::log::{about, warnings};

#[tokio::test(start_paused = true)]
async fn task_whose_lock_has_ended_is_logged() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let store = MemoryStore::new();
    let locks = LockClient::builder().memory_store(store.clone()).build().unwrap();
    let lock = |key| locks.lock(LockKey::literal(key));

    let scope = lock("early").run(async |_| LockScope::current()).await.unwrap();
    scope.instrument(async {}).await.unwrap_err();
    let call = lock("taken").run(async |held| (held, LockScope::current().instrument(async {})));
    let (held, task) = call.await.unwrap();
    store.lose("taken");
    held.lost().await;
    task.await.unwrap_err();

    let told = about("a task did not run");
    let [early, taken] = &told[..] else { panic!("{told:?}") };
    assert!(early.contains("\"early\"") && taken.contains("\"taken\""), "{told:?}");
}

#[tokio::test]
async fn signal_beneath_a_lock_that_cancels_is_logged_once_for_each_async_function() {
    #[distributed_lock(key = "attribute", on_lost = "signal")]
    async fn attribute() -> Result<(), LockError> {
        Ok(())
    }
    #[distributed_lock(key = "plain")]
    fn plain() -> Result<(), LockError> {
        Ok(())
    }
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let locks = LockClient::in_memory();
    locks.install_default().unwrap();
    let [run, guard] =
        ["run", "guard"].map(|key| locks.lock(LockKey::literal(key)).on_lost(OnLost::Signal));
    let handler = post(move || async move {
        attribute().await?;
        plain()?;
        run.run(|_| async {}).await?;
        guard.acquire().await?.scope(async {}).await
    });
    let request = async |on_lost| {
        let layer = LockLayer::new(&locks, "outer").on_lost(on_lost);
        let app = Router::new().route("/", handler.clone().route_layer(layer));
        assert_eq!(app.oneshot(http::post("/")).await.unwrap().status(), 200);
    };

    request(OnLost::Signal).await;
    assert_eq!(about("on_lost"), [""; 0]);
    request(OnLost::Cancel).await;
    request(OnLost::Cancel).await;

    let told = about("on_lost");
    assert_eq!(told.len(), 3, "{told:?}");
    for (told, name) in told.iter().zip(["attribute", "run", "guard"]) {
        assert!(told.contains(&format!("lock={name} distlock.outer_key=outer")), "{told}");
    }
}

#[tokio::test(start_paused = true)]
async fn signal_beneath_a_job_a_leader_or_attach_is_not_logged() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let (locks, key, runs) = (LockClient::in_memory(), LockKey::literal, Cell::new(0));
    let refund = locks.lock(key("refund")).on_lost(OnLost::Signal);
    let work = || refund.clone().run(async |_| runs.set(runs.get() + 1));
    let second = Duration::from_secs(1);
    let detached = locks.lock(key("order")).acquire().await.unwrap().detach(second).await.unwrap();

    locks.attach(&detached).await.unwrap().scope(work()).await.unwrap().unwrap();
    locks.leader(key("leader")).run(|_| work()).await.unwrap();
    locks.job(key("job")).every(second).run_once(|_| work()).await.unwrap();

    assert_eq!(runs.get(), 3);
    assert_eq!(about("on_lost"), [""; 0]);
}
