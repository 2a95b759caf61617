//! A shutdown lets a leader finish its message, and still ends a leader that would go on for ever.

use std::cell::Cell;
use std::time::Duration;

use distlock::tasks::Closing;
use distlock::{LockClient, LockError, LockErrorKind};
use futures_util::FutureExt;
use testkit::{Store, on_every_store, unique_key};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use crate::common::{LONG, LockText, literal, ms};

on_every_store! {
    leader_that_watches_stopping_gets_the_second_lock_of_its_message,
}

async fn leader_that_watches_stopping_gets_the_second_lock_of_its_message(store: Store) {
    let (client, charged, shipped) = (store.client(), Notify::new(), Cell::new(None));
    let step = |name| client.on(&unique_key(name)).wait(LONG).run(async |_| ());
    let leader = client.leader(literal(&unique_key("relay"))).run(async |term| {
        while !term.is_stopping() {
            step("charge").await.unwrap();
            charged.notify_one();
            term.stopping().await;
            shipped.set(Some(step("ship").await.map_err(|error| error.kind())));
        }
    });
    let server = |closing: Closing| closing.map(Ok::<(), LockError>);

    tokio::try_join!(leader, client.serve(charged.notified(), LONG, server)).unwrap();

    assert_eq!(shipped.get(), Some(Ok(())));
}

const DEADLINE: Duration = ms(20_000);
const MESSAGE: Duration = ms(300);

/// Takes a lock for one message after the other, until that fails.
async fn relay(client: &LockClient) -> LockErrorKind {
    loop {
        sleep(MESSAGE).await;
        if let Err(error) = client.on("ship").run(async |_| ()).await {
            return error.kind();
        }
    }
}

/// Shuts `client` down soon, and returns how long that took.
async fn deploy(client: &LockClient) -> Duration {
    sleep(ms(1_000)).await;
    let start = Instant::now();
    client.shutdown(DEADLINE).await.unwrap();
    start.elapsed()
}

#[tokio::test(start_paused = true)]
async fn locked_function_in_a_leader_gets_further_locks_until_the_deadline() {
    // The second key is the leader's own.
    for key in ["charge", "relay"] {
        let (client, shipped) = (LockClient::in_memory(), Cell::new(None));
        let leader = client.leader(literal("relay")).run(async |_| {
            let message = client.on(key).run(async |_| {
                sleep(DEADLINE).await;
                client.on("ship").run(async |_| ()).await
            });
            shipped.set(Some(message.await.unwrap().map_err(|error| error.kind())));
        });

        tokio::join!(leader, deploy(&client)).0.unwrap();

        assert_eq!(shipped.get(), Some(Ok(())), "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn leader_that_asked_but_does_not_stop_is_refused_halfway_to_the_deadline() {
    let client = LockClient::in_memory();
    let leader = client.leader(literal("relay")).run(async |term| {
        assert!(!term.is_stopping());
        assert_eq!(relay(&client).await, LockErrorKind::ShutDown);
    });

    let (led, took) = tokio::join!(leader, deploy(&client));

    led.unwrap();
    assert!(took >= DEADLINE / 2 && took <= DEADLINE / 2 + 2 * MESSAGE, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn leader_that_never_asks_is_refused_its_next_lock() {
    let client = LockClient::in_memory();
    let leader = client.leader(literal("relay")).run(async |_| {
        assert_eq!(relay(&client).await, LockErrorKind::ShutDown);
    });

    let (led, took) = tokio::join!(leader, deploy(&client));

    led.unwrap();
    assert!(took <= MESSAGE, "{took:?}");
}

/// Serves with `leader` as the server, and a signal after one second. Returns how long the shutdown took.
async fn serve_leader(
    client: &LockClient,
    leader: impl Future<Output = Result<(), LockError>>,
) -> Duration {
    let signal_at = Instant::now() + ms(1_000);
    client.serve(sleep_until(signal_at), ms(25_000), |_| leader).await.unwrap();
    signal_at.elapsed()
}

#[tokio::test(start_paused = true)]
async fn leader_that_is_the_server_stops_as_soon_as_its_message_is_done() {
    // The last message takes its second lock in the last fifth of the grace period.
    for length in [ms(1_300), ms(15_000), ms(22_000)] {
        let (client, shipped) = (LockClient::in_memory(), Cell::new(0));
        let leader = client.leader(literal("relay")).run(async |term| {
            while !term.is_stopping() {
                client.on("charge").run(async |_| ()).await.unwrap();
                sleep(length).await;
                client.on("ship").run(async |_| shipped.set(shipped.get() + 1)).await.unwrap();
            }
        });

        let took = serve_leader(&client, leader).await;

        assert_eq!((took, shipped.get()), (length - ms(1_000), 1));
    }
}

#[tokio::test(start_paused = true)]
async fn idle_leader_that_is_the_server_stops_at_the_signal() {
    let client = LockClient::in_memory();
    let leader = client.leader(literal("relay")).run(async |term| term.stopping().await);

    assert_eq!(serve_leader(&client, leader).await, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn leader_beside_the_server_leads_until_the_server_has_ended() {
    let (client, start, led_for) = (LockClient::in_memory(), Instant::now(), Cell::new(None));
    let leader = client.leader(literal("relay")).run(async |term| {
        term.stopping().await;
        led_for.set(Some(start.elapsed()));
    });
    let server = |_| sleep(ms(5_000)).map(Ok::<(), LockError>);

    tokio::try_join!(leader, client.serve(sleep(ms(1_000)), LONG, server)).unwrap();

    assert_eq!(led_for.get(), Some(ms(5_000)));
}
