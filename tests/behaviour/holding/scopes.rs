//! Code is inside the locks of where it runs, and a body is dropped in the scope of its last poll.

use std::future::pending;
use std::sync::mpsc;

use distlock::settings::OnLost;
use distlock::tasks::{LockScope, finish};
use distlock::{LockClient, LockErrorKind};
use futures_util::FutureExt;
use testkit::{Store, woken_within};
use tokio::time::{sleep, timeout};

use crate::common::{Inside, LONG, LockText, SETTLES, literal, ms, poll_once};

async fn call(client: &LockClient, key: &str) -> Result<(), LockErrorKind> {
    client.on(key).run(|_| async {}).await.map_err(|error| error.kind())
}

#[tokio::test(start_paused = true)]
async fn guard_does_not_take_the_locks_around_it_into_a_task() {
    let client = LockClient::in_memory();

    let outcome = client.on("queue").run(async |_| {
        let (guard, client) = (client.on("job").acquire().await.unwrap(), client.clone());
        tokio::spawn(async move { guard.scope(call(&client, "queue")).await }).await
    });

    assert_eq!(outcome.await.unwrap().unwrap().unwrap(), Err(LockErrorKind::Timeout));
}

#[test]
fn blocking_guard_has_its_own_keys_on_top_of_those_of_its_caller() {
    let client = LockClient::in_memory();
    let lock = |key| client.blocking().lock(literal(key));
    let holds = || ["queue", "job"].map(|key| client.holds(&literal(key)));
    let queue = lock("queue").acquire().unwrap();
    let job = queue.scope(|| lock("job").acquire().unwrap());

    assert_eq!(job.scope(holds), [false, true]);
    assert_eq!(job.scope(|| queue.scope(holds)), [true, true]);
}

#[tokio::test(start_paused = true)]
async fn call_that_moves_to_a_task_leaves_the_locks_in_which_it_began() {
    let client = LockClient::in_memory();
    let inner = client.clone();
    let mut job = Box::pin(client.on("job").run(|_| async move {
        sleep(ms(10)).await;
        call(&inner, "queue").await
    }));

    let outcome = client.on("queue").run(async |_| {
        assert!(poll_once(job.as_mut()).await.is_pending());
        tokio::spawn(job).await
    });

    assert_eq!(outcome.await.unwrap().unwrap().unwrap(), Err(LockErrorKind::Timeout));
}

#[tokio::test(start_paused = true)]
async fn guard_outlives_the_lock_in_which_it_was_acquired() {
    let client = LockClient::in_memory();
    let guard = client.on("queue").run(|_| client.on("job").acquire()).await.unwrap().unwrap();

    assert_eq!(guard.scope(call(&client, "queue")).await.unwrap(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn scopes_of_two_guards_add_up() {
    let client = LockClient::in_memory();
    let a = client.on("a").acquire().await.unwrap();
    let b = client.on("b").acquire().await.unwrap();

    assert_eq!(a.scope(b.scope(call(&client, "a"))).await.unwrap().unwrap(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn scope_of_a_guard_inside_itself_does_not_block() {
    let client = LockClient::in_memory();
    let guard = client.on("a").acquire().await.unwrap();
    let nested = client.on("a").run(|_| guard.scope(call(&client, "a")));

    assert_eq!(guard.scope(nested).await.unwrap().unwrap().unwrap(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn retry_of_a_nested_call_waits_for_work_that_must_finish() {
    let (client, inside) = (LockClient::in_memory(), Inside::default());
    let work = |inside: Inside| async move {
        let _visit = inside.enter();
        sleep(ms(100)).await;
    };
    let nested = || client.on("k").run(|_| finish(work(inside.clone())));

    let outer = client.on("k").run(async |_| {
        timeout(ms(10), nested()).await.unwrap_err();
        nested().await.unwrap();
    });

    outer.await.unwrap();
    assert_eq!((inside.total(), inside.most()), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn helper_task_of_a_nested_call_does_not_block_the_next_one() {
    let client = LockClient::in_memory();
    let starts_helper = client.on("k").run(async |_| {
        let mut helper = Box::pin(LockScope::current().instrument(pending::<()>()));
        assert!(poll_once(helper.as_mut()).await.is_pending());
        tokio::spawn(helper);
    });

    let outer = client.on("k").run(async |_| {
        starts_helper.await.unwrap();
        call(&client, "k").await
    });

    assert_eq!(outer.await.unwrap(), Ok(()));
}

/// Its drop makes a nested call on `k`, and tells whether that entered.
struct CleanUp(LockClient, mpsc::Sender<bool>);

impl CleanUp {
    async fn keep(self) {
        pending::<()>().await;
    }
}

impl Drop for CleanUp {
    fn drop(&mut self) {
        self.1.send(call(&self.0, "k").now_or_never() == Some(Ok(()))).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn cancelled_locked_function_is_dropped_in_the_scope_of_its_last_poll() {
    let (client, (tell, entered)) = (Store::memory().client(), mpsc::channel());
    let body = || CleanUp(client.clone(), tell.clone()).keep();

    timeout(ms(10), client.on("k").run(|_| body())).await.unwrap_err();
    let guard = client.on("k").acquire().await.unwrap();
    timeout(ms(10), guard.scope(body())).await.unwrap_err();
    // Later nested calls wait for the statements of a scope that was dropped.
    sleep(SETTLES).await;
    let scope = guard.scope(async { LockScope::current() }).await.unwrap();
    timeout(ms(10), scope.instrument(body())).await.unwrap_err();
    let mut inner = Box::pin(client.on("other").run(|_| body()));
    timeout(ms(10), guard.scope(&mut inner)).await.unwrap_err();
    sleep(SETTLES).await;
    drop(inner);

    assert_eq!(entered.try_iter().collect::<Vec<_>>(), [true; 4]);
    assert!(!client.holds(&literal("k")), "the scope ends with the drop");
}

#[tokio::test(start_paused = true)]
async fn instrumented_future_gives_up_its_locks_when_it_ends_not_when_it_is_dropped() {
    let client = LockClient::in_memory();
    let instrument = async |_| Box::pin(LockScope::current().instrument(async {}));
    let mut task = client.on("k").run(instrument).await.unwrap();
    assert!(client.on("k").try_acquire().await.unwrap().is_none());

    task.as_mut().await.unwrap();

    assert!(client.on("k").try_acquire().await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn max_hold_of_a_nested_call_limits_the_calls_inside_it() {
    let (client, max_hold) = (LockClient::in_memory(), ms(1_000));
    let inner = || client.on("k").run(async |held| held.remaining());
    let nested = || client.on("k").max_hold(max_hold).run(|_| inner());

    let remaining = client.on("k").run(|_| nested()).await.unwrap().unwrap().unwrap();

    assert_eq!(remaining, max_hold);
}

/// Only the locked function has chosen to run on without its lock.
#[tokio::test(start_paused = true)]
async fn instrumented_task_is_stopped_by_a_loss_that_is_only_signalled() {
    let store = Store::memory();
    let spawn = async |_| Some(tokio::spawn(LockScope::current().instrument(pending::<()>())));
    let task = store.client().on("k").on_lost(OnLost::Signal).run(spawn).await.unwrap().unwrap();
    sleep(ms(1)).await;

    store.remove("k").await;

    let error = woken_within(LONG, task).await.expect("it is stopped").unwrap().unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Lost { completed: false });
}
