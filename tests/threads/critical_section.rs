//! What a call does while it holds its lock.

use std::sync::Arc;

use distlock::tasks::{LockScope, finish};
use distlock::{LockError, LockErrorKind, LockRequest};
use futures_util::future::join_all;
use tokio::sync::Mutex;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use crate::witness::{Inside, UNLIMITED};
use crate::{ms, one_in};

/// Uses the lock in a random way. `again` requests the same lock, for nested calls.
pub(crate) async fn run(inside: Inside, again: LockRequest) {
    let (inside, turn) = (Arc::new(inside), Arc::new(Mutex::new(())));
    let Inside { witness, judge, held, .. } = &*inside;
    let nested = || nested_call(Arc::clone(&inside), again.clone(), Arc::clone(&turn));
    match fastrand::u8(..10) {
        0 => drop(join_all([nested(), nested()]).await),
        1 | 2 => {
            let tasks = [(); 3].map(|()| tokio::spawn(LockScope::current().instrument(nested())));
            if one_in(2) {
                tasks[0].abort();
            }
            if one_in(2) {
                for outcome in join_all(tasks).await.into_iter().flatten() {
                    judge.accept("an instrumented task", outcome);
                }
            }
        }
        3 => _ = judge.one_try().accept("extend", held.extend(ms(70_000)).await),
        4 => {
            // These race with the end of the hold, so they may find it lost. They must leave no lock behind.
            let (held, judge, has_token) = (held.clone(), judge.one_try(), inside.limit == 1);
            tokio::spawn(async move {
                let (extended, token) = tokio::join!(held.extend(ms(70_000)), held.fencing_token());
                let errors = [extended.err(), token.err().filter(|_| has_token)];
                let is_lost =
                    |error: &LockError| matches!(error.kind(), LockErrorKind::Lost { .. });
                for error in errors.into_iter().flatten().filter(|error| !is_lost(error)) {
                    judge.accept::<()>("a request at the end of a hold", Err(error));
                }
            });
        }
        5 | 6 => {
            let (held, activity) = (held.clone(), witness.begin("waiting for the end of a hold"));
            tokio::spawn(async move {
                let _activity = activity;
                if one_in(2) { held.stopping().await } else { held.lost().await }
            });
        }
        // The timeout moves the nested call to a task.
        7 => _ = timeout(ms(1), finish(nested())).await,
        _ => {}
    }
    if inside.limit == 1
        && one_in(2)
        && let Some(token) = judge.one_try().accept("fencing_token", held.fencing_token().await)
    {
        witness.note_token(held.key(), token);
    }
    pause().await;
}

/// Waits for a random time, which is usually very short.
pub(crate) async fn pause() {
    match fastrand::u8(..10) {
        0..3 => {}
        3..6 => yield_now().await,
        6..9 => sleep(ms(fastrand::u64(..3))).await,
        _ => sleep(ms(fastrand::u64(..45))).await,
    }
}

/// Nested calls run one at a time, except under a read lock. So each must find `turn` unlocked.
async fn nested_call(inside: Arc<Inside>, request: LockRequest, turn: Arc<Mutex<()>>) {
    let call = request.run(|_| async {
        let turn = turn.try_lock();
        if turn.is_err() && inside.limit != UNLIMITED {
            inside.witness.report("nested calls overlap");
        }
        pause().await;
    });
    inside.judge.accept("a nested call", call.await);
}
