//! The lock around services that do not speak HTTP.

use std::convert::Infallible;
use std::time::Duration;

use distlock::layer::LockCallsLayer;
use distlock::settings::LockOptions;
use distlock::{LockClient, LockError, LockErrorKind, LockKey, lock_key};
use testkit::{eventually, on_basic_stores, unique_key};
use tower::{Layer, ServiceExt, service_fn};

use crate::kit::{Door, SOON, connected, hold};

on_basic_stores! {
    async fn calls_of_one_key_run_one_at_a_time(store: Store) {
        let prefix = unique_key("layer");
        let door = Door::closed();
        let at_door = door.clone();
        let service = service_fn(move |id: u64| {
            let door = at_door.clone();
            async move {
                door.pass().await;
                Ok::<_, LockError>(id)
            }
        });
        let key = move |id: &u64| {
            let (prefix, id) = (LockKey::literal(prefix.clone()), *id);
            lock_key!("<prefix>:<id>")
        };
        let service = LockCallsLayer::new(&store.client(), key, Err).layer(service);
        let calls = [7, 7, 7].map(|id| tokio::spawn(service.clone().oneshot(id)));
        for number in 1..=3 {
            door.wait_for_entry(number).await;
            door.let_in(1);
        }

        for call in calls {
            assert_eq!(call.await.unwrap().unwrap(), 7);
        }
        assert_eq!(door.most(), 1);
    }
}

on_basic_stores! {
    async fn refusal_and_loss_are_made_an_outcome_by_the_fallback(store: Store) {
        let key = unique_key("layer");
        let fixed = key.clone();
        let door = Door::open();
        let at_door = door.clone();
        let service = service_fn(move |()| {
            let door = at_door.clone();
            async move {
                door.pass().await;
                std::future::pending::<Result<_, Infallible>>().await
            }
        });
        let layer = LockCallsLayer::new(
            &connected(&store).await,
            move |(): &()| Ok::<_, LockError>(LockKey::literal(fixed.clone())),
            |error: LockError| Ok(error.kind()),
        );
        let options = LockOptions::new().wait(Duration::ZERO).lease(Duration::from_millis(2_000));
        let service = layer.options(options).layer(service);

        let held = hold(&store.client(), &key).await;
        assert_eq!(service.clone().oneshot(()).await, Ok(LockErrorKind::Timeout));
        held.release().await.unwrap();
        let running = tokio::spawn(service.clone().oneshot(()));
        door.wait_for_entry(1).await;
        store.remove(&key).await;
        let lost = running.await.unwrap();
        assert_eq!(lost, Ok(LockErrorKind::Lost { completed: false }));
    }
}

#[tokio::test]
async fn dropped_call_releases() {
    let client = LockClient::in_memory();
    let service = service_fn(|()| std::future::pending::<Result<(), Infallible>>());
    let layer = LockCallsLayer::new(&client, |(): &()| LockKey::literal("layer:calls"), |_| Ok(()));
    let call = tokio::spawn(layer.layer(service).oneshot(()));
    let holder = async || client.holder(LockKey::literal("layer:calls")).await.unwrap();
    eventually("it runs", SOON, async || holder().await.is_some()).await;

    call.abort();

    eventually("the lock is free", SOON, async || holder().await.is_none()).await;
}

#[tokio::test]
async fn error_of_the_key_function_goes_to_the_fallback_and_the_service_does_not_run() {
    let service = service_fn(async |()| Ok::<_, LockError>("the service ran"));
    let key = |(): &()| Err::<LockKey, _>(LockError::from_kind(LockErrorKind::InvalidKey));
    let layer = LockCallsLayer::new(&LockClient::in_memory(), key, Err);

    let error = layer.layer(service).oneshot(()).await.unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::InvalidKey);
}
