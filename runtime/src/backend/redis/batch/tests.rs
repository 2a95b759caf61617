//! Batches on runtimes that end.

use std::pin::pin;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use tokio::runtime::{self, Runtime};

use super::acquire::Acquire;
use super::*;
use crate::backend::Backend;
use crate::backend::contract::server::RedisServer;
use crate::backend::contract::{LEASE, lock};
use crate::backend::redis::command::request::AcquireMode;

fn runtime() -> Runtime {
    runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

/// A runtime that shuts down drops a new task at once, inside the call of `spawn`.
#[test]
fn what_is_sent_while_its_runtime_ends_holds_nothing_up() {
    let server = RedisServer::start();
    let (living, ended) = (runtime(), runtime());
    let backend = server.backend();
    let connection = living.block_on(async {
        backend.open().await.unwrap();
        backend.runtimes.current().unwrap().connection().clone()
    });
    let batcher: Arc<Batcher<Acquire>> = Arc::default();
    let answers: Vec<_> = (0..3 * SMALLEST_SHARE)
        .map(|i| {
            let (caller, answer) = oneshot::channel();
            let lock = lock(&format!("stock:{i}"), "ours");
            batcher.state().waiting.push((
                Acquire { lock, lease: LEASE, mode: AcquireMode::Together, fenced: false },
                caller,
            ));
            answer
        })
        .collect();
    let (done, is_done) = mpsc::channel();
    thread::spawn(move || {
        let handle = ended.handle().clone();
        drop(ended);
        let _entered = handle.enter();
        let mut sending = pin!(BatchSender { batcher, taken: false }.run(connection, 0));
        let polled = sending.as_mut().poll(&mut Context::from_waker(std::task::Waker::noop()));
        done.send(polled.is_pending()).unwrap();
    });
    assert_eq!(is_done.recv_timeout(Duration::from_secs(10)), Ok(true));
    drop(answers);
}
