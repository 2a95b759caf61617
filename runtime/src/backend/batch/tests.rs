//! Batches on runtimes that end.

use std::future::pending;
use std::pin::pin;
use std::sync::mpsc;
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
            batcher.state().waiting.push((Silent, caller));
            answer
        })
        .collect();
    let (done, is_done) = mpsc::channel();
    thread::spawn(move || {
        let handle = ended.handle().clone();
        drop(ended);
        let _entered = handle.enter();
        let mut sending = pin!(BatchSender { batcher, taken: false }.run(Arc::new(Silent), 0));
        let polled = sending.as_mut().poll(&mut Context::from_waker(std::task::Waker::noop()));
        done.send(polled.is_pending()).unwrap();
    });
    assert_eq!(is_done.recv_timeout(Duration::from_secs(10)), Ok(true));
    drop(answers);
}
