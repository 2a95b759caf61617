//! Each fault at each request of common calls: alone, with a second fault, with a cancellation, and with a
//! shutdown.
//!
//! Every run must keep four promises. A holder's deadline is never later than the lock's expiry in the
//! store. A call that may wait is served soon after the faults. Any other call fails only if it meets a
//! fault. And nothing stays in the store once the calls have ended and the network works again.

use std::future::pending;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use distlock::__simulator::ClientSnapshot;
use distlock::settings::Release;
use distlock::{LockClient, LockError, LockErrorKind, LockKey, LockRequest};
use futures_util::FutureExt;
use futures_util::future::{join, join_all};
use tokio::time::{Instant, sleep};

use crate::network::{Fault, Network, Request, play};
use crate::{KEY, LEASE, RETRIED, key, ms, seconds};

#[test]
fn call_that_awaits_its_release() {
    sweep(async |_, client| work(client.lock(key())).await);
}

#[test]
fn calls_that_release_in_the_background() {
    sweep(async |_, client| {
        for _ in 0..2 {
            work(client.lock(key()).release(Release::Background)).await;
        }
    });
}

#[test]
fn try_lock_whose_guard_is_dropped() {
    sweep(async |network, client| drop(served(network, client.lock(key()).try_acquire()).await));
}

#[test]
fn hold_that_is_renewed_and_extended() {
    sweep(async |network, client| {
        let Some(guard) = unless_shut_down(client.lock(key()).acquire().await) else { return };
        sleep(LEASE / 2).await;
        served(network, guard.extend(2 * LEASE)).await;
        unless_shut_down(guard.release().await);
    });
}

#[test]
fn hold_with_min_hold() {
    sweep(async |_, client| work(client.lock(key()).min_hold(seconds(1)).wait(LEASE)).await);
}

#[test]
fn call_that_waits_for_another_process() {
    sweep(async |network, client| behind_another(network, work(client.lock(key()))).await);
}

#[test]
fn call_that_waits_for_a_lock_with_a_token() {
    sweep(async |network, client| {
        behind_another(network, work(client.lock(key()).fencing())).await;
    });
}

#[test]
fn call_that_gives_up() {
    sweep(async |network, client| {
        let call = client.lock(key()).wait(ms(100)).run(async |_| ());
        let call = call.map(|it| {
            it.or_else(|error| (error.kind() == LockErrorKind::Timeout).then_some(()).ok_or(error))
        });
        behind_another(network, served(network, call)).await;
    });
}

#[test]
fn lock_that_passes_to_a_waiter_with_a_longer_lease() {
    sweep(async |_, client| {
        join_all([LEASE, 2 * LEASE].map(|lease| work(client.lock(key()).lease(lease)))).await;
    });
}

#[test]
fn readers_that_come_in_together() {
    sweep(async |network, client| {
        let readers = join_all([(); 2].map(|()| work(client.lock(key()).shared())));
        behind_another(network, readers).await;
    });
}

#[test]
fn reader_beside_a_writer() {
    sweep(async |_, client| {
        tokio::join!(biased; work(client.lock(key()).shared()), work(client.lock(key())));
    });
}

#[test]
fn call_with_several_keys() {
    sweep(async |_, client| work(client.lock_all([LockKey::literal(FIRST_KEY), key()])).await);
}

#[test]
fn detach() {
    sweep(async |network, client| {
        let Some(guard) = unless_shut_down(client.lock(key()).acquire().await) else { return };
        let Some(detached) = unless_shut_down(guard.detach(LEASE).await) else { return };
        drop(network.other().attach(&detached).await.expect("the lock is detached"));
    });
}

#[test]
fn attach() {
    sweep(async |network, client| {
        let guard = network.other().lock(key()).acquire().await.unwrap();
        let detached = guard.detach(2 * LEASE).await.unwrap();
        let (attaching, network) = (client.attach(&detached), network.clone());
        // Unless this call gets the lock, it must stay detached, and another process frees it.
        tokio::spawn(async move {
            network.calm_for(LATE).await;
            drop(network.other().attach(&detached).await);
        });
        unless_shut_down(attaching.await);
    });
}

/// Makes a call that must be served before its next poll of the store, unless a shutdown refuses it.
async fn work(request: LockRequest) {
    let start = Instant::now();
    unless_shut_down(request.run(async |_| sleep(ms(10)).await).await);
    assert!(start.elapsed() < 3 * LATE, "the call took {:?}", start.elapsed());
}

/// Makes a call that does not outlast a fault. It may get `Backend` if it has met one.
async fn served<T>(
    network: &Network,
    call: impl Future<Output = Result<T, LockError>>,
) -> Option<T> {
    let start = Instant::now();
    match call.await {
        Err(error) if error.kind() == LockErrorKind::Backend && network.has_failed_since(start) => {
            None
        }
        outcome => unless_shut_down(outcome),
    }
}

/// Returns the result of a call that only a shutdown may refuse.
fn unless_shut_down<T>(outcome: Result<T, LockError>) -> Option<T> {
    outcome.inspect_err(|error| assert_eq!(error.kind(), LockErrorKind::ShutDown, "{error}")).ok()
}

/// Runs `calls` while another process holds the key for a moment.
async fn behind_another(network: &Network, calls: impl Future) {
    let guard = network.other().lock(key()).acquire().await.unwrap();
    tokio::spawn(async move {
        sleep(ms(300)).await;
        drop(guard);
    });
    calls.await;
}

/// What happens in a run. Requests are numbered from the first one of the calls.
#[derive(Clone, Debug, Default)]
struct Run {
    faults: Vec<(usize, Fault)>,
    /// The calls are dropped when this request has been sent.
    cancels_at: Option<usize>,
    /// The `LockClient` is shut down when this request has been sent.
    shuts_down_at: Option<usize>,
}

fn sweep(calls: impl AsyncFn(&Network, &LockClient) + Copy) {
    let check = |run: Run| {
        let checking = AssertUnwindSafe(|| play(async |network| run.check(&network, calls).await));
        catch_unwind(checking).unwrap_or_else(|_| panic!("failed in {run:?}"))
    };
    let requests = check(Run::default());
    assert!(requests >= 2, "the calls acquire and release");
    for at in 0..requests {
        check(Run { shuts_down_at: Some(at), ..Run::default() });
        let cancelled = Run { cancels_at: Some(at), ..Run::default() };
        for later in at + 1..check(cancelled.clone()) {
            for second in SECOND_FAULTS {
                check(Run { faults: vec![(later, second)], ..cancelled.clone() });
            }
        }
        for first in FAULTS {
            let struck = Run { faults: vec![(at, first)], ..Run::default() };
            check(Run { shuts_down_at: Some(at), ..struck.clone() });
            for later in (at..check(struck.clone())).take(NEARBY) {
                check(Run { cancels_at: Some(later), ..struck.clone() });
                for second in SECOND_FAULTS.into_iter().filter(|_| later > at) {
                    check(Run { faults: vec![(at, first), (later, second)], ..Run::default() });
                }
            }
        }
    }
}

impl Run {
    /// Returns how many requests were sent.
    async fn check(&self, network: &Network, calls: impl AsyncFn(&Network, &LockClient)) -> usize {
        let client = network.client().await;
        let before = network.requests().len();
        for (at, fault) in &self.faults {
            network.strike(Request::Number(before + at), *fault);
        }
        let sent = async |at: Option<usize>| {
            let Some(at) = at else { return pending().await };
            network.sent(Request::Number(before + at)).await;
        };
        let shutdown = async {
            if self.shuts_down_at.is_some() {
                sent(self.shuts_down_at).await;
                let start = Instant::now();
                client.shutdown(2 * LEASE).await.unwrap();
                assert!(start.elapsed() < LEASE, "the shutdown was not woken");
            }
        };
        tokio::select! {
            biased;
            () = sent(self.cancels_at) => {}
            () = expect_no_false_belief(network, &client) => {}
            _ = join(shutdown, calls(network, &client)) => {}
        }

        // A release that has found no lock is repeated after at most the time that has passed since.
        network.calm_for(LATE + RETRIED).await;

        let requests = network.requests().split_off(before);
        assert!(!network.is_in_use(KEY) && !network.is_in_use(FIRST_KEY), "left by {requests:?}");
        assert!(ClientSnapshot::of(&client).is_quiet, "a shutdown would wait, after {requests:?}");
        requests.len()
    }
}

/// Compares the holds of `client` with the store, shortly after each reply.
async fn expect_no_false_belief(network: &Network, client: &LockClient) {
    loop {
        network.replied().await;
        sleep(ms(1)).await;
        for (key, owner, believed) in ClientSnapshot::of(client).holds {
            let (holders, _) = network.store().__look(&key);
            let is_true = holders.iter().any(|it| it.0 == owner && it.1 >= believed);
            assert!(is_true, "{owner} believes in {believed:?}, and the store has {holders:?}");
        }
    }
}

/// Sorts before [`KEY`].
const FIRST_KEY: &str = "customer";

const LATE: Duration = seconds(2);
const FAULTS: [Fault; 8] = [
    Fault::CutAfterReply,
    Fault::Late(LATE),
    Fault::Lost,
    Fault::Outage(seconds(1)),
    Fault::ReplyLost,
    Fault::Slow(seconds(1)),
    Fault::SlowReply(seconds(1)),
    Fault::Stuck(LATE),
];
const SECOND_FAULTS: [Fault; 2] = [Fault::Lost, Fault::Late(seconds(1))];

/// A second fault strikes one of so many requests from the first fault on. Later ones are mostly
/// repetitions of a release.
const NEARBY: usize = 4;
