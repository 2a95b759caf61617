//! A shutdown refuses new work, and lets work that has begun get its further locks.

use std::pin::pin;

use distlock::tasks::finish;
use distlock::{LockClient, LockErrorKind};
use testkit::{Store, on_every_store, unique_key};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::common::{LONG, LockText, calls_wait, ms, poll_once};

on_every_store! {
    running_function_gets_a_second_lock,
    running_function_keeps_its_place_and_new_work_loses_it,
    running_function_can_attach: admin detach,
}

async fn running_function_gets_a_second_lock(store: Store) {
    let (client, wallet, ticket) = (store.client(), unique_key("wallet"), unique_key("ticket"));
    let (charged, is_charged) = oneshot::channel();

    let buy = client.on(&wallet).wait(LONG).run(async |held| {
        charged.send(()).unwrap();
        held.stopping().await;
        client.on(&ticket).wait(LONG).run(async |_| "ticket").await
    });
    let stop = async {
        is_charged.await.unwrap();
        client.shutdown(LONG).await
    };
    let (bought, stopped) = tokio::join!(buy, stop);

    assert_eq!(bought.unwrap().unwrap(), "ticket");
    stopped.unwrap();
    assert_eq!(store.owner_of(&ticket).await, None);
}

async fn running_function_keeps_its_place_and_new_work_loses_it(store: Store) {
    let (client, wallet, ticket) = (store.client(), unique_key("wallet"), unique_key("ticket"));
    let other = store.client().on(&ticket).wait(LONG).acquire().await.unwrap();
    let second = || client.on(&ticket).wait(LONG).run(async |_| "ticket");
    let (new_work, nested) = (tokio::spawn(second()), second());
    let buy = tokio::spawn(client.on(&wallet).wait(LONG).run(|_| nested));
    calls_wait(&client, &ticket, 2).await;

    let mut shutdown = pin!(client.shutdown(LONG));
    assert!(poll_once(shutdown.as_mut()).await.is_pending());
    assert_eq!(new_work.await.unwrap().unwrap_err().kind(), LockErrorKind::ShutDown);
    other.release().await.unwrap();

    shutdown.await.unwrap();
    assert_eq!(buy.await.unwrap().unwrap().unwrap(), "ticket");
}

async fn running_function_can_attach(store: Store) {
    let client = store.client();
    let order = client.on(&unique_key("order")).wait(LONG).acquire().await.unwrap();
    let detached = order.detach(LONG).await.unwrap();
    let guard = client.on(&unique_key("worker")).wait(LONG).acquire().await.unwrap();
    let mut shutdown = pin!(client.shutdown(LONG));
    assert!(poll_once(shutdown.as_mut()).await.is_pending());

    assert_eq!(client.attach(&detached).await.unwrap_err().kind(), LockErrorKind::ShutDown);
    drop((guard.scope(client.attach(&detached)).await.unwrap().unwrap(), guard));

    shutdown.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn work_in_finish_gets_one_lock_after_another_unless_it_is_new() {
    let client = LockClient::in_memory();
    let order = |client: LockClient| {
        finish(async move {
            client.on("wallet").run(|_| sleep(ms(100))).await?;
            sleep(ms(100)).await;
            client.on("ticket").run(async |_| ()).await
        })
    };
    let begun = tokio::spawn(order(client.clone()));
    sleep(ms(50)).await;

    let (stopped, new) = tokio::join!(biased; client.shutdown(LONG), order(client.clone()));

    stopped.unwrap();
    begun.await.unwrap().unwrap();
    assert_eq!(new.unwrap_err().kind(), LockErrorKind::ShutDown);
}

#[tokio::test(start_paused = true)]
async fn endless_work_gets_no_lock_after_the_deadline() {
    let client = LockClient::in_memory();
    let looping = client.clone();
    let endless = tokio::spawn(finish(async move {
        loop {
            if let Err(error) = looping.on("step").run(|_| sleep(ms(70))).await {
                return (error.kind(), Instant::now());
            }
        }
    }));
    sleep(ms(50)).await;
    let deadline = Instant::now() + ms(1_000);

    client.shutdown(ms(1_000)).await.unwrap();

    assert_eq!(endless.await.unwrap(), (LockErrorKind::ShutDown, deadline));
}
