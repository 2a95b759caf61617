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

#[test]
fn withdrawal_finds_its_own_request_while_others_come_and_go() {
    let lock = |number: usize| Lock::new("key".into(), number.to_string().into());
    let mut waiting = Waiting::new();
    let (mut receivers, mut withdrawn, mut sent) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..50 {
        for number in 4 * round..4 * (round + 1) {
            let (caller, receiver) = oneshot::channel();
            waiting.push((lock(number), caller));
            receivers.push(receiver);
        }
        for number in [4 * round + 2, 3 * round, round] {
            let is_waiting = !sent.contains(&lock(number)) && !withdrawn.contains(&lock(number));
            let caller = waiting.withdraw(&lock(number), |it| it);
            assert_eq!(caller.is_some(), is_waiting, "{number}");
            if let Some(caller) = caller {
                caller.send(number).unwrap();
                assert_eq!(receivers[number].try_recv(), Ok(number));
                withdrawn.push(lock(number));
            }
        }
        for (lock, caller) in waiting.take(if round % 10 == 9 { 12 } else { 3 }) {
            assert_eq!(caller.is_closed(), withdrawn.contains(&lock));
            sent.push(lock);
        }
    }
}
