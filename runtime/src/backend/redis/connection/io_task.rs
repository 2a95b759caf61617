//! The task that writes the requests of a connection and reads the replies.
//!
//! It runs on the runtime that the connection belongs to, and nobody knows when that runtime is polled next.
//! So a request that must not wait for it is written by [`IoTask::flush`], on the thread of the caller.

use std::future::{Future, poll_fn};
use std::panic::{self, AssertUnwindSafe};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, TryLockError};
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::task::{AbortHandle, unconstrained};

use crate::backend::BoxFuture;
use crate::util::task::adopted;

/// Keeps the task alive: the connection ends when this is dropped.
pub(crate) struct IoTask {
    handle: AbortHandle,
    work: Arc<Work>,
}

/// The work of the task, also polled by [`IoTask::flush`].
///
/// Invariant: once `ended` is set, the last thread to unlock `future` drops it. So the future ends
/// with its runtime, even if another thread is polling it at that moment.
struct Work {
    future: Mutex<Option<BoxFuture<()>>>,
    ended: AtomicBool,
    /// Wakes the task.
    waker: OnceLock<Waker>,
}

/// The task's share of the work, dropped with its runtime.
struct Worker(Arc<Work>);

impl IoTask {
    /// Spawns `work` on the current runtime.
    pub(crate) fn spawn(work: BoxFuture<()>) -> Self {
        let work = Arc::new(Work {
            future: Mutex::new(Some(work)),
            ended: AtomicBool::new(false),
            waker: OnceLock::new(),
        });
        let worker = Worker(Arc::clone(&work));
        // Not `tokio::spawn`: during a shutdown it drops the task where no runtime may be entered,
        // as the wakers of the requests may do.
        let task = Handle::current().spawn(adopted(poll_fn(move |context| worker.poll(context))));
        Self { handle: task.abort_handle(), work }
    }

    /// Writes the queued requests, as far as the socket accepts them now. If another thread is
    /// polling the work, waits briefly for it.
    pub(crate) fn flush(&self) {
        let work = &self.work;
        // Without a waker the task has not started yet; its first poll will write everything.
        if let Some(waker) = work.waker.get() {
            let begun_at = Instant::now();
            loop {
                // Unconstrained: the calling task's coop budget must not hold up the write.
                let polled = pin!(unconstrained(poll_fn(|context| {
                    Poll::Ready(work.try_poll(context).is_some())
                })));
                // Use the task's own waker, so that the task continues when there is more to do.
                let mut context = Context::from_waker(waker);
                let flush = AssertUnwindSafe(|| polled.poll(&mut context));
                // Reading a reply calls a waker, which may be user code. A panic there ends the
                // connection, as it would in the task, but must not reach our caller, which may be
                // a `Drop`. The panic hook has reported it.
                match panic::catch_unwind(flush) {
                    Ok(Poll::Ready(true)) => return,
                    Ok(_) if begun_at.elapsed() < FLUSH_TIMEOUT => thread::yield_now(),
                    Ok(_) => break,
                    Err(_) => return waker.wake_by_ref(),
                }
            }
            // The other thread may have missed the newest request, so poll again.
            waker.wake_by_ref();
        }
    }
}

impl Drop for IoTask {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

impl Worker {
    fn poll(&self, context: &mut Context<'_>) -> Poll<()> {
        self.0.waker.get_or_init(|| context.waker().clone());
        self.0.poll(context)
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.0.ended.store(true, Ordering::SeqCst);
        self.0.drop_if_ended();
    }
}

impl Work {
    /// Polls the future. Also returns `Pending` while another thread is polling it.
    fn poll(&self, context: &mut Context<'_>) -> Poll<()> {
        self.try_poll(context).unwrap_or_else(|| {
            // The other thread may have missed the newest request, so poll again.
            context.waker().wake_by_ref();
            Poll::Pending
        })
    }

    /// Returns `None` if another thread, or this thread further up the stack, is polling.
    fn try_poll(&self, context: &mut Context<'_>) -> Option<Poll<()>> {
        let mut future = self.try_lock()?;
        let polled = match &mut *future {
            Some(future) if !self.ended.load(Ordering::SeqCst) => future.as_mut().poll(context),
            _ => Poll::Ready(()),
        };
        if polled.is_ready() {
            // Set under the mutex, or the next thread could poll the completed future.
            self.ended.store(true, Ordering::SeqCst);
        }
        drop(future);
        if polled.is_ready() {
            // Wake the task so that it ends too.
            context.waker().wake_by_ref();
        }
        self.drop_if_ended();
        Some(polled)
    }

    fn drop_if_ended(&self) {
        if self.ended.load(Ordering::SeqCst)
            && let Some(mut future) = self.try_lock()
        {
            let ended = future.take();
            // Not under the mutex: the end of a connection is reported to its handler.
            drop(future);
            drop(ended);
        }
    }

    /// Returns `None` while the future is being polled, perhaps further up this thread's stack.
    fn try_lock(&self) -> Option<MutexGuard<'_, Option<BoxFuture<()>>>> {
        match self.future.try_lock() {
            Ok(future) => Some(future),
            Err(TryLockError::Poisoned(poisoned)) => {
                // The future panicked and must not be polled again.
                self.ended.store(true, Ordering::SeqCst);
                Some(poisoned.into_inner())
            }
            Err(TryLockError::WouldBlock) => None,
        }
    }
}

/// How long `flush` tries to lock the work. Another thread usually holds it for microseconds.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(5);

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use tokio::runtime::{Builder, Runtime};

    use super::*;

    /// A future that counts its polls. The strong count of `polls` shows whether it is alive.
    fn work(polls: &Arc<AtomicUsize>) -> impl Future<Output = ()> + Send + use<> {
        let polls = Arc::clone(polls);
        poll_fn(move |_| {
            polls.fetch_add(1, Ordering::SeqCst);
            Poll::Pending
        })
    }

    fn started(polls: &Arc<AtomicUsize>) -> (Runtime, IoTask) {
        let runtime = Builder::new_current_thread().build().unwrap();
        let io_task = runtime.block_on(async {
            let io_task = IoTask::spawn(Box::pin(work(polls)));
            tokio::task::yield_now().await;
            io_task
        });
        (runtime, io_task)
    }

    #[test]
    fn flush_works_while_nobody_polls_the_runtime() {
        let polls = Arc::default();
        let (_runtime, io_task) = started(&polls);
        let before = polls.load(Ordering::SeqCst);

        io_task.flush();

        assert_eq!((before, polls.load(Ordering::SeqCst)), (1, 2));
    }

    #[test]
    fn work_ends_with_its_runtime() {
        let polls = Arc::default();
        let (runtime, io_task) = started(&polls);

        drop(runtime);

        assert_eq!(Arc::strong_count(&polls), 1, "it is dropped");
        io_task.flush();
        assert_eq!(polls.load(Ordering::SeqCst), 1);
    }

    #[test]
    fn work_ends_with_its_io_task() {
        let polls = Arc::default();
        let (runtime, io_task) = started(&polls);

        drop(io_task);
        runtime.block_on(tokio::task::yield_now());

        assert_eq!(Arc::strong_count(&polls), 1, "it is dropped");
    }

    /// Models a reply whose waker panics. `flush` may be called from a `Drop`.
    #[test]
    fn panic_in_the_work_ends_it_and_not_who_flushes() {
        let runtime = Builder::new_current_thread().build().unwrap();
        let (alive, mut polls) = (Arc::new(()), 0);
        let inside = Arc::clone(&alive);
        let io_task = runtime.block_on(async {
            let io_task = IoTask::spawn(Box::pin(poll_fn(move |_| {
                let _inside = &inside;
                polls += 1;
                assert_eq!(polls, 1, "the panic that is wanted");
                Poll::Pending
            })));
            tokio::task::yield_now().await;
            io_task
        });

        io_task.flush();

        runtime.block_on(tokio::task::yield_now());
        assert_eq!(Arc::strong_count(&alive), 1, "it is dropped");
    }

    /// Models a reply whose waker sends another request.
    #[test]
    fn flush_from_within_the_work_is_left_to_the_task() {
        let runtime = Builder::new_current_thread().build().unwrap();
        runtime.block_on(async {
            let own: Arc<OnceLock<IoTask>> = Arc::default();
            let inner = Arc::clone(&own);
            let mut polls = 0;
            let (done, is_done) = tokio::sync::oneshot::channel();
            let mut done = Some(done);
            let io_task = IoTask::spawn(Box::pin(poll_fn(move |_| {
                polls += 1;
                if let Some(own) = inner.get() {
                    own.flush();
                }
                if polls == 3 {
                    done.take().map(|done| done.send(()));
                }
                Poll::Pending
            })));
            assert!(own.set(io_task).is_ok());

            is_done.await.unwrap();
        });
    }

    #[test]
    fn work_that_has_completed_is_not_polled_by_another_thread() {
        // An `async` block panics if it is polled again. Few attempts meet the moment of its end.
        let new_work = |_| Work {
            future: Mutex::new(Some(Box::pin(async {}))),
            ended: AtomicBool::new(false),
            waker: OnceLock::new(),
        };
        let works: Vec<_> = (0..100_000).map(new_work).collect();
        let poll_all = || {
            for work in &works {
                while work.poll(&mut Context::from_waker(Waker::noop())).is_pending() {}
            }
        };

        thread::scope(|scope| {
            scope.spawn(poll_all);
            poll_all();
        });

        assert!(works.iter().all(|work| !work.future.is_poisoned()));
    }
}
