//! Batches on runtimes that end.

use std::future::pending;
use std::pin::pin;
use std::sync::mpsc;
use std::task::{Wake, Waker};
use std::thread;

use tokio::runtime::Builder;

use super::*;

/// A server that never answers, and a request for it.
struct Silent;

impl Link for Silent {
    fn is_idle(&self) -> bool {
        true
    }
}

impl Batched for Silent {
    type Link = Self;
    type Reply = ();

    const OUTLIVES_ITS_CALLER: bool = false;

    async fn alone(self, _connection: &Arc<Self>) -> StoreResult<()> {
        pending().await
    }

    async fn together(_requests: Vec<Self>, _connection: Arc<Self>) -> Vec<StoreResult<()>> {
        pending().await
    }
}

/// A runtime that shuts down drops a new task at once, inside the call of `spawn`.
#[test]
fn what_is_sent_while_its_runtime_ends_holds_nothing_up() {
    let ended = Builder::new_current_thread().enable_all().build().unwrap();
    let batcher: Arc<Batcher<Silent>> = Arc::default();
    let answers: Vec<_> = (0..3 * SMALLEST_SHARE)
        .map(|_| {
            let (caller, answer) = oneshot::channel();
            batcher.state.lock().waiting.push((Silent, caller));
            answer
        })
        .collect();
    let (done, is_done) = mpsc::channel();
    thread::spawn(move || {
        let handle = ended.handle().clone();
        drop(ended);
        let _entered = handle.enter();
        let mut sending = pin!(BatchSender { batcher, taken: false }.run(Arc::new(Silent), 0));
        let polled = sending.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        done.send(polled.is_pending()).unwrap();
    });
    assert_eq!(is_done.recv_timeout(Duration::from_secs(10)), Ok(true));
    drop(answers);
}

/// The waker of a release in the background enters a runtime.
#[test]
fn a_caller_that_is_given_up_by_an_ended_runtime_may_enter_one() {
    struct Enters(Handle, mpsc::Sender<()>);

    impl Wake for Enters {
        fn wake(self: Arc<Self>) {
            drop(self.0.enter());
            self.1.send(()).unwrap();
        }
    }

    let ended = Builder::new_current_thread().build().unwrap().handle().clone();
    let batcher: Arc<Batcher<Silent>> = Arc::default();
    let (caller, reply) = oneshot::channel();
    batcher.state.lock().waiting.push((Silent, caller));
    let (entered, has_entered) = mpsc::channel();
    let waker = Waker::from(Arc::new(Enters(ended.clone(), entered)));
    let (mut reply, mut context) = (pin!(reply), Context::from_waker(&waker));
    assert!(reply.as_mut().poll(&mut context).is_pending());

    let _entered = ended.enter();
    BatchSender::spawn(&batcher, Arc::new(Silent), 0);

    assert!(reply.poll(&mut context).is_ready());
    assert_eq!(has_entered.try_recv(), Ok(()));
}
