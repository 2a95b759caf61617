//! The calls of a burst: each way to take a lock, and each way to cancel a call.

use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::task::Poll;
use std::thread;

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use distlock::layer::{FinishLayer, Hold, LockLayer};
use distlock::settings::{LockOptions, Release};
use distlock::tasks::finish;
use distlock::{HeldLock, LockClient, LockErrorKind, LockKey, LockRequest};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use tokio::time::timeout;
use tower::ServiceExt;

use crate::critical_section::{self, pause};
use crate::findings::FORCED;
use crate::witness::{Ending, Inside, Judge, UNLIMITED, Witness};
use crate::{ms, one_in};

/// Builds a random call. `number` is unique in the round, and names the keys that only this call uses.
/// `judge` is that of `client`. `operator` unlocks by force.
pub(crate) fn random(
    witness: &Arc<Witness>,
    (client, judge): (&LockClient, &Judge),
    operator: &LockClient,
    number: usize,
) -> impl Future<Output = ()> + use<> {
    let on = |names: &[&str], limit| Target::new(witness, judge, client, names, limit);
    let own = |name: &str| on(&[&format!("{name}-{number}")], 1);
    let contended = || match fastrand::u8(..10) {
        0 | 1 => on(&["b"], UNLIMITED),
        2 | 3 => on(&["semaphore"], 2),
        4 => on(&["b"], 1),
        5 => on(&["a", "b", "c"], 1),
        _ => on(&["a"], 1),
    };
    let (name, call) = match fastrand::u8(..25) {
        0..5 => ("run", contended().run().boxed()),
        5 => ("finish", finish(contended().run()).boxed()),
        6 | 7 => ("short wait", contended().run_impatiently().boxed()),
        8..11 => ("guard", contended().use_guard().boxed()),
        11 | 12 => ("blocking", contended().block(client).boxed()),
        13 | 14 => ("route", on(&["a"], 1).route(client.clone()).boxed()),
        15 => {
            let targets = (0..16).map(|at| own(&format!("batch{at}"))).collect();
            ("batch", async { batch(targets) }.boxed())
        }
        16..19 => ("try-lock", own("free").try_repeatedly().boxed()),
        19 | 20 => ("leader", on(&["a"], 1).lead(client.clone()).boxed()),
        21..24 => ("job", on(&["job"], 1).run_job(client.clone()).boxed()),
        _ => ("forced unlock", own(FORCED).lose(operator.clone()).boxed()),
    };
    let activity = witness.begin(format!("call {number}: {name}"));
    async move {
        pause().await;
        perhaps_cancel(call.map(|()| drop(activity)).boxed()).await;
    }
}

/// The lock that a call takes.
#[derive(Clone)]
struct Target {
    witness: Arc<Witness>,
    judge: Judge,
    keys: Vec<String>,
    limit: usize,
    /// Has only the keys and the kind of the lock, so that nested calls can use it too.
    request: LockRequest,
    options: LockOptions,
}

impl Target {
    fn new(
        witness: &Arc<Witness>,
        judge: &Judge,
        client: &LockClient,
        names: &[&str],
        limit: usize,
    ) -> Self {
        let keys: Vec<_> = names.iter().map(|name| witness.key(name)).collect();
        let kind = match limit {
            1 if one_in(4) => LockOptions::new().fencing(),
            1 => LockOptions::new(),
            UNLIMITED => LockOptions::new().shared(),
            _ => LockOptions::new().max_holders(limit.try_into().unwrap()),
        };
        let request = match &keys[..] {
            [key] => client.lock(LockKey::verbatim(key.clone())),
            keys => client.lock_all(keys.iter().cloned().map(LockKey::verbatim)),
        };
        let request = request.options(kind.clone());
        let options = match fastrand::u8(..6) {
            0 | 1 => kind.release(Release::Background),
            2 => kind.min_hold(ms(100)).wait(ms(60_000)),
            _ => kind.strict(),
        };
        Self { witness: Arc::clone(witness), judge: judge.clone(), keys, limit, request, options }
    }

    async fn run(self) {
        self.judge.accept("run", self.with_options().run(|held| self.work(&held)).await);
    }

    async fn run_impatiently(self) {
        let wait = ms(if one_in(2) { 0 } else { fastrand::u64(1..30) });
        let judge = self.judge.one_try();
        let outcome = self.with_options().wait(wait).run(|held| self.work(&held)).await;
        if !outcome.as_ref().is_err_and(|error| error.kind() == LockErrorKind::Timeout) {
            judge.accept("a call with a short wait", outcome);
        }
    }

    async fn use_guard(self) {
        let Self { witness, judge, .. } = &self;
        let Some(guard) = judge.accept("acquire", self.with_options().acquire().await) else {
            return;
        };
        judge.accept("scope", guard.scope(async { self.work(&guard).await }).await);
        match fastrand::u8(..3) {
            0 => drop_on_a_thread((guard, witness.begin("dropping a guard"))),
            1 => drop(guard),
            _ => _ = judge.accept("release", guard.release().await),
        }
    }

    fn block(self, client: &LockClient) -> impl Future<Output = ()> + use<> {
        let keys = self.keys.iter().cloned().map(LockKey::verbatim);
        let request = client.blocking().lock_all(keys).options(self.options.clone());
        let activity = self.witness.begin(format!("blocking on {:?}", self.keys));
        let call = move || {
            let (judge, _activity) = (&self.judge, activity);
            let Some(guard) = judge.accept("a blocking acquire", request.acquire()) else {
                return;
            };
            let inside = self.enter(&guard);
            if one_in(2) {
                judge.one_try().accept("blocking_extend", guard.blocking_extend(ms(70_000)));
            }
            drop(inside);
            if one_in(2) {
                judge.accept("a blocking release", guard.release());
            }
        };
        async { drop(thread::spawn(call)) }
    }

    async fn route(self, client: LockClient) {
        let (witness, judge) = (Arc::clone(&self.witness), self.judge.clone());
        let request =
            http::Request::post(format!("/{}", self.keys[0])).body(Body::empty()).unwrap();
        let hold = if one_in(2) { Hold::UntilBodyEnd } else { Hold::UntilResponse };
        let handler = move |held: HeldLock| self.work(&held).map(|()| "done");
        let route = post(handler).route_layer(LockLayer::new(&client, "<key>").hold(hold));
        let app = Router::new().route("/{key}", route).layer(FinishLayer::new());
        let response = app.oneshot(request).await.unwrap();
        let body = response.into_body().collect().await.map(|body| body.to_bytes());
        if !body.as_ref().is_ok_and(|body| body == "done") && !judge.is_shut_down() {
            witness.report(format!("a route responds with {body:?}"));
        }
    }

    /// No other call uses this key, so each try-lock must get it, however the last one released it.
    async fn try_repeatedly(self) {
        let mut previous_try: Option<Judge> = None;
        for _ in 0..4 {
            let _activity = self.witness.begin("a try-lock");
            let release = if one_in(2) { Release::Background } else { Release::Await };
            let judge = self.judge.one_try();
            let outcome = self.request.clone().release(release).try_acquire().await;
            let Some(guard) = judge.accept("try_acquire", outcome) else { return };
            let Some(guard) = guard else {
                if !previous_try.is_some_and(|judge| judge.may_owe_a_release()) {
                    self.witness.report("a try-lock finds a free key busy");
                }
                return;
            };
            match fastrand::u8(..4) {
                0 => drop(guard),
                1 => thread::spawn(|| drop(guard)).join().unwrap(),
                _ => _ = self.judge.accept("release", guard.release().await),
            }
            previous_try = Some(judge);
            pause().await;
        }
    }

    async fn lead(self, client: LockClient) {
        // A term that fails is followed by a pause and another election. The pause doubles from 250 ms, so
        // after more failures it could last long enough for the round to report a standstill.
        let mut failures = (0..3).take_while(|_| one_in(4)).count();
        let leader = client.leader(self.key()).run(|term| {
            let outcome = if failures > 0 { Err("the term fails") } else { Ok(()) };
            failures = failures.saturating_sub(1);
            self.work(&term).map(move |()| outcome)
        });
        self.judge.accept("a leader", leader.await);
    }

    async fn run_job(self, client: LockClient) {
        let job = client.job(self.key()).every(ms(100)).without_max_hold().run(|tick| {
            self.witness.note_tick(tick.instant());
            self.work(&tick)
        });
        if let Ok(outcome) = timeout(ms(400), job).await {
            self.judge.accept("a job", outcome);
        }
    }

    /// A real loss must cancel a locked function that would never end.
    async fn lose(self, operator: LockClient) {
        let (witness, key) = (Arc::clone(&self.witness), self.key());
        // A killed connection can lose the announcement, and a dropped runtime the forced unlock.
        if witness.plan.kills_connections || witness.plan.ending == Ending::RuntimeDropped {
            return;
        }
        // A driver that is not connected yet misses the announcement, so a renewal must come soon.
        let call = self.request.lease(ms(6_000)).run(|_| {
            let activity = witness.begin("force_unlock");
            tokio::spawn(async move {
                if let Err(error) = operator.force_unlock(key).await {
                    witness.report(format!("force_unlock fails: {error:?}"));
                }
                drop(activity);
            });
            pending::<()>()
        });
        let outcome = call.await;
        if !outcome.as_ref().is_err_and(|error| matches!(error.kind(), LockErrorKind::Lost { .. }))
        {
            self.judge.accept("a call that is unlocked by force", outcome);
        }
    }

    fn key(&self) -> LockKey {
        LockKey::verbatim(self.keys[0].clone())
    }

    fn with_options(&self) -> LockRequest {
        self.request.clone().options(self.options.clone())
    }

    fn enter(&self, held: &HeldLock) -> Inside {
        self.witness.enter(&self.keys, self.limit, held, self.judge.clone())
    }

    fn work(&self, held: &HeldLock) -> BoxFuture<'static, ()> {
        critical_section::run(self.enter(held), self.request.clone()).boxed()
    }
}

/// Starts enough concurrent calls for the library to batch their requests.
fn batch(targets: Vec<Target>) {
    for target in targets {
        let activity = target.witness.begin(&target.keys[0]);
        tokio::spawn(perhaps_cancel(target.run().map(|()| drop(activity)).boxed()));
    }
}

/// Runs `call`. One time in three, drops it at a random moment.
async fn perhaps_cancel(mut call: BoxFuture<'static, ()>) {
    match fastrand::u8(..12) {
        0 => _ = timeout(ms(fastrand::u64(..30)), call).await,
        1 => {
            let task = tokio::spawn(call);
            pause().await;
            task.abort();
        }
        2 | 3 => {
            let mut polls_left = fastrand::u32(1..5);
            poll_fn(|context| {
                polls_left -= 1;
                let polled = call.as_mut().poll(context);
                if polls_left == 0 { Poll::Ready(()) } else { polled }
            })
            .await;
            if one_in(2) {
                drop_on_a_thread(call);
            } else {
                pause().await;
            }
        }
        _ => call.await,
    }
}

fn drop_on_a_thread(value: impl Send + 'static) {
    thread::spawn(|| drop(value));
}
