//! What `serve` waits for, for how long, and what it reports.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::body::Body;
use axum::routing::get;
use distlock::tasks::{Closing, LockScope, finish};
use distlock::{LockClient, LockError, LockErrorKind, distributed_lock};
use futures_util::{StreamExt, stream};
use testkit::http::{self, Connection, Version};
use testkit::{Store, on_every_store, unique_key};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, pause, sleep, timeout};

use crate::common::{LONG, LockText, begun, due_at, literal, ms};

on_every_store! {
    handler_whose_client_has_left_gets_its_second_lock,
}

async fn handler_whose_client_has_left_gets_its_second_lock(store: Store) {
    let (client, keys) = (store.client(), ["account", "stock"].map(unique_key));
    let [account, stock] = keys.each_ref().map(|key| client.on(key).wait(LONG));
    let ((charge, charged), (order, mut ordered)) = (oneshot::channel(), oneshot::channel());
    let (end_server, server_ended) = oneshot::channel::<()>();
    let handler = finish(async {
        account.run(|_| async { charge.send(()).unwrap() }).await.unwrap();
        server_ended.await.unwrap();
        order.send(stock.run(|_| async {}).await).unwrap();
    });
    tokio::select! {
        () = handler => panic!("it waits for the server"),
        _ = charged => {}
    }

    client.serve(async {}, LONG, |_| async { end_server.send(()) }).await.unwrap();

    ordered.try_recv().unwrap().unwrap();
    for key in keys {
        assert_eq!(store.owner_of(&key).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn work_after_the_release_is_awaited_by_its_own_client_only() {
    #[distributed_lock(key = "k", wait = "0s", on_unavailable = "run_unlocked")]
    async fn unlocked() -> Result<(), LockError> {
        Ok(())
    }

    for entrance in ["run", "all", "guard", "attach", "finish", "unlocked"] {
        let store = distlock::testing::MemoryStore::new();
        let client = LockClient::builder().memory_store(store.clone()).build().unwrap();
        let (locks, guard) = (client.clone(), client.on("guard").acquire().await.unwrap());
        let call = async move {
            match entrance {
                "run" => locks.on("k").run(|_| async {}).await,
                "all" => locks.lock_all(["a", "b"].map(literal)).run(|_| async {}).await,
                "guard" => guard.scope(async {}).await,
                "attach" => locks.attach(&guard.detach(LONG).await?).await.map(drop),
                "finish" => finish(locks.on("k").run(|_| async {})).await,
                _ => {
                    guard.release().await?;
                    store.go_down();
                    locks.scope_default(unlocked()).await
                }
            }
        };
        let handler = finish(async {
            call.await.unwrap();
            sleep(seconds(8)).await;
        });
        timeout(seconds(1), handler).await.unwrap_err();

        assert_eq!(stop(&LockClient::in_memory(), idle).await, (0, Ok(())), "{entrance}");
        assert_eq!(stop(&client, idle).await, (7, Ok(())), "{entrance}");
    }
}

/// With HTTP/2 each handler has a task, which may outlast its connection and the server.
#[tokio::test(start_paused = true)]
async fn handler_that_is_dropped_after_the_server_has_ended_is_awaited() {
    let client = LockClient::in_memory();
    let call = client.on("k").run(|_| async {});
    let handler = finish(async { (call.await, sleep(seconds(8)).await) });
    tokio::spawn(timeout(seconds(2), handler));
    sleep(seconds(1)).await;

    assert_eq!(stop(&client, idle).await, (7, Ok(())));
}

#[tokio::test(start_paused = true)]
async fn tick_and_the_task_that_it_spawns_still_get_locks() {
    let (client, (tell, mut told)) = (LockClient::in_memory(), mpsc::unbounded_channel());
    let job = due_at(client.job(literal("job")), SystemTime::now()).max_lateness(LONG);
    let request = client.on("k");
    tokio::spawn(job.run(move |_| {
        let (tell, request) = (tell.clone(), request.clone());
        async move {
            tell.send(Ok(())).unwrap();
            sleep(seconds(3)).await;
            tokio::spawn(LockScope::current().instrument(async move {
                sleep(seconds(4)).await;
                tell.send(request.run(|_| async {}).await).unwrap();
            }));
        }
    }));
    told.recv().await.unwrap().unwrap();

    assert_eq!(stop(&client, idle).await, (7, Ok(())));
    told.try_recv().unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn leader_and_its_tasks_are_asked_to_stop_as_soon_as_the_server_has_ended() {
    let client = LockClient::in_memory();
    let request = client.on("k");
    let leader = client.leader(literal("leader")).run(move |term| {
        let call = request.clone().run(|held| async move { held.stopping().await });
        tokio::spawn(LockScope::current().instrument(call));
        finish(async move { term.stopping().await })
    });
    let leader = tokio::spawn(finish(leader));
    sleep(seconds(1)).await;

    assert_eq!(stop(&client, idle).await, (0, Ok(())));
    leader.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn endless_leader_is_dropped_without_an_error() {
    let client = LockClient::in_memory();
    tokio::spawn(client.leader(literal("leader")).run(|_| pending::<()>()));
    sleep(seconds(1)).await;

    assert_eq!(stop(&client, idle).await, (90, Ok(())));
}

#[tokio::test]
async fn open_stream_leaves_a_leader_time_to_step_down() {
    let store = Store::memory();
    let (client, (tell, mut told)) = (store.client(), mpsc::unbounded_channel());
    tokio::spawn(client.leader(literal("leader")).lease(LONG).run(move |term| {
        let tell = tell.clone();
        async move {
            tell.send("leads").unwrap();
            term.stopping().await;
            sleep(seconds(5)).await;
            tell.send("has saved its position").unwrap();
        }
    }));
    told.recv().await.unwrap();

    let error = serve_a_stream(&client, |_| pending(), pause).await.unwrap_err();

    assert!(error.to_string().contains("cut short the server's open requests"), "{error}");
    assert_eq!(told.try_recv(), Ok("has saved its position"));
    assert_eq!(store.owner_of("leader").await, None);
}

#[tokio::test]
async fn stream_that_ends_with_closing_is_not_cut_short() {
    serve_a_stream(&LockClient::in_memory(), |closing| closing, || {}).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn last_replies_are_sent_after_the_shutdown_and_the_losses_are_named() {
    let client = LockClient::in_memory();
    let server = async |_| {
        let call = || client.on("stuck").wait(10 * GRACE).run(|_| pending::<()>());
        let replies: [_; 2] = tokio::join!(call(), call()).into();
        assert_eq!(replies.map(|it| it.unwrap_err().kind()), [LockErrorKind::ShutDown; 2]);
        sleep(seconds(3)).await;
        Ok(())
    };

    let (took, outcome) = stop(&client, server).await;

    let error = outcome.unwrap_err();
    assert!(error.contains(r#"short refused calls (1), the work under "stuck": allow"#), "{error}");
    assert_eq!(took, 93);
}

#[tokio::test(start_paused = true)]
async fn task_in_the_last_fifth_is_reported_only_if_it_is_refused_at_the_deadline_or_does_not_end()
{
    for (lasts, locks_again, loss) in [
        (95, false, None),
        (85, true, None),
        (95, true, Some("refused calls (1)")),
        (200, false, Some("unfinished tasks (1)")),
    ] {
        let client = LockClient::in_memory();
        let [first, second] = ["a", "b"].map(|key| client.on(key).run(|_| async {}));
        tokio::spawn(finish(async move {
            first.await?;
            sleep(seconds(1 + lasts)).await;
            if locks_again { second.await } else { Ok(()) }
        }));
        sleep(seconds(1)).await;

        let (took, outcome) = stop(&client, idle).await;

        let error = outcome.err();
        let named = error.as_ref().map(|error| error.split(": allow").next().unwrap().to_owned());
        assert_eq!(named, loss.map(|loss| format!("the shutdown cut short {loss}")));
        assert_eq!(took, lasts.min(100));
    }
}

#[tokio::test(start_paused = true)]
async fn guard_and_open_server_do_not_prolong_the_grace() {
    for grace in [Duration::ZERO, ms(500), GRACE] {
        let client = LockClient::in_memory();
        let (_guard, start) = (client.on("k").acquire().await.unwrap(), Instant::now());

        let outcome = client.serve(async {}, grace, |_| pending::<io::Result<()>>()).await;

        let error = outcome.unwrap_err().to_string();
        assert!(error.contains(r#"still holds "k""#), "{error}");
        assert_eq!(start.elapsed(), grace);
    }
}

#[tokio::test(start_paused = true)]
async fn failure_of_the_server_is_returned_after_the_shutdown() {
    let store = Store::memory();
    let client = store.client();
    let call = begun(client.on("k"), |_| sleep(seconds(5))).await;
    let server = |_| async { Err(io::Error::other("the port is taken")) };

    let serving =
        tokio::spawn(async move { client.serve(pending::<()>(), Duration::MAX, server).await });

    let error = serving.await.unwrap().unwrap_err();
    assert!(error.to_string().contains("the port is taken"), "{error}");
    assert_eq!(store.owner_of("k").await, None);
    call.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn closing_and_its_clones_stay_complete() {
    let server = async |mut closing: Closing| {
        (&mut closing).await;
        closing.clone().await;
        idle(closing).await
    };

    assert_eq!(stop(&LockClient::in_memory(), server).await, (0, Ok(())));
}

#[tokio::test(start_paused = true)]
async fn server_with_a_boxed_error_can_be_spawned() {
    let server = |closing| async { idle(closing).await.map_err(axum::BoxError::from) };
    let serving = async move { LockClient::in_memory().serve(async {}, GRACE, server).await };

    tokio::spawn(serving).await.unwrap().unwrap();
}

/// Serves with a signal that has come. Returns the seconds that it took, and the outcome.
async fn stop(
    client: &LockClient,
    server: impl AsyncFnOnce(Closing) -> io::Result<()>,
) -> (u64, Result<(), String>) {
    let start = Instant::now();
    let outcome = client.serve(async {}, GRACE, |closing| server(closing)).await;
    (start.elapsed().as_secs(), outcome.map_err(|error| error.to_string()))
}

async fn idle(closing: Closing) -> io::Result<()> {
    closing.await;
    Ok(())
}

/// Runs axum until a client has opened a response that lasts until `end`.
async fn serve_a_stream<F: Future<Output = ()> + Send + 'static>(
    client: &LockClient,
    end: fn(Closing) -> F,
    at_signal: fn(),
) -> Result<(), LockError> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut connection = Connection::open(listener.local_addr().unwrap(), Version::Http1).await;
    let mut responses = Vec::new();
    let signal = async {
        responses.push(connection.send(http::get("/")).await.unwrap());
        at_signal();
    };
    let server = |closing: Closing| {
        let for_stream = closing.clone();
        let events = get(move || async move {
            let events = stream::pending::<Result<String, Infallible>>();
            Body::from_stream(events.take_until(end(for_stream)))
        });
        axum::serve(listener, Router::new().route("/", events)).with_graceful_shutdown(closing)
    };
    client.serve(signal, GRACE, server).await
}

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

const GRACE: Duration = seconds(100);
