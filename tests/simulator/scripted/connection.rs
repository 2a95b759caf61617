//! One connection of the [`Network`], and what each [`Fault`] does to it.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use distlock::__simulator::{Action, Line};
use futures_util::future::BoxFuture;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};

use crate::ms;
use crate::network::{Fault, Network};

/// A connection. Its messages keep their order in each direction.
pub(crate) struct Connection {
    network: Network,
    this: Weak<Self>,
    to_store: Lane,
    to_client: Lane,
    is_open: watch::Sender<bool>,
    state: Mutex<ConnectionState>,
}

struct ConnectionState {
    /// Tells the client that the connection has ended.
    closed: Option<Action>,
    /// What the store keeps for as long as the connection lasts.
    kept: Option<Arc<dyn Send + Sync>>,
    is_stuck: bool,
    unanswered: usize,
    heard_at: Instant,
}

/// One direction of a connection.
#[derive(Clone)]
struct Lane(mpsc::UnboundedSender<(Instant, Action)>);

impl Connection {
    pub(crate) fn open(network: Network, closed: Action) -> Arc<Self> {
        let (closed, heard_at) = (Some(closed), Instant::now());
        let state =
            ConnectionState { closed, kept: None, is_stuck: false, unanswered: 0, heard_at };
        Arc::new_cyclic(|this| Self {
            network,
            this: Weak::clone(this),
            to_store: Lane::new(),
            to_client: Lane::new(),
            is_open: watch::Sender::new(true),
            state: Mutex::new(state),
        })
    }

    /// Sends a request on its way. `answered` is called if its reply arrives.
    fn carry(self: Arc<Self>, fault: Option<Fault>, execute: Action, answered: Action) {
        let (mut there, mut back) = (LATENCY, LATENCY);
        match fault {
            _ if self.state().is_stuck => return,
            Some(Fault::Lost) => return self.get_stuck(LATENCY),
            Some(Fault::Late(time)) => {
                Lane::new().carry(time, execute);
                return self.get_stuck(LATENCY);
            }
            Some(Fault::Stuck(time)) => {
                Lane::new().carry(time, execute);
                return self.get_stuck(ms(500));
            }
            Some(Fault::Slow(time)) => there = time,
            Some(Fault::SlowReply(time)) => back = time,
            Some(
                Fault::CutAfterReply
                | Fault::ImmediateReply
                | Fault::Outage(_)
                | Fault::ReplyLost
                | Fault::Unsent,
            )
            | None => {}
        }
        let arrive = move |connection: Arc<Self>| {
            execute();
            match fault {
                Some(Fault::Outage(time)) => connection.network.outage(time),
                Some(Fault::ReplyLost) => connection.close(),
                _ => connection.send_back(back, answered),
            }
        };
        self.to_store.clone().carry(there, Box::new(|| arrive(self)));
    }

    fn send_back(&self, delay: Duration, deliver: Action) {
        let this = Weak::clone(&self.this);
        let arrive = move || {
            if this.upgrade().is_some_and(|connection| connection.is_open()) {
                deliver();
            }
        };
        self.to_client.carry(delay, Box::new(arrive));
    }

    /// Loses all further requests, and breaks after `time`.
    fn get_stuck(self: Arc<Self>, time: Duration) {
        self.state().is_stuck = true;
        Lane::new().carry(time, Box::new(move || self.close()));
    }

    pub(crate) fn close(&self) {
        self.is_open.send_replace(false);
        let (closed, _kept) = {
            let mut state = self.state();
            (state.closed.take(), state.kept.take())
        };
        closed.into_iter().for_each(|closed| closed());
    }

    fn state(&self) -> MutexGuard<'_, ConnectionState> {
        self.state.lock().unwrap()
    }
}

impl Line for Connection {
    fn is_open(&self) -> bool {
        *self.is_open.borrow()
    }

    fn silent_for(&self) -> Duration {
        self.state().heard_at.elapsed()
    }

    fn retire(&self) {
        if self.state().unanswered > 0 {
            self.close();
        }
    }

    fn send(
        &self,
        name: &'static str,
        _owners: Vec<Arc<str>>,
        execute: Action,
    ) -> BoxFuture<'static, io::Result<()>> {
        let (reply, replied) = oneshot::channel();
        if let Some(this) = self.this.upgrade().filter(|_| self.is_open()) {
            let fault = self.network.meet(name);
            if fault == Some(Fault::Unsent) {
                return Box::pin(async { Err(io::ErrorKind::BrokenPipe.into()) });
            }
            if fault == Some(Fault::ImmediateReply) {
                assert_eq!(self.state().unanswered, 0, "it would overtake another request");
                execute();
                return Box::pin(async { Ok(()) });
            }
            self.state().unanswered += 1;
            Arc::clone(&this).carry(
                fault,
                execute,
                Box::new(move || {
                    this.state().unanswered -= 1;
                    this.state().heard_at = Instant::now();
                    this.network.note_reply();
                    // The request may have been dropped.
                    let _ = reply.send(());
                    if fault == Some(Fault::CutAfterReply) {
                        this.close();
                    }
                }),
            );
        }
        let mut is_open = self.is_open.subscribe();
        Box::pin(async move {
            tokio::select! {
                biased;
                Ok(()) = replied => Ok(()),
                _ = is_open.wait_for(|is_open| !is_open) => Err(io::ErrorKind::ConnectionReset.into()),
            }
        })
    }

    fn push(&self, deliver: Action) {
        self.send_back(LATENCY, deliver);
    }

    fn keep(&self, state: Arc<dyn Send + Sync>) {
        self.state().kept = Some(state);
    }
}

impl Lane {
    fn new() -> Self {
        let (sender, mut messages) = mpsc::unbounded_channel::<(Instant, Action)>();
        tokio::spawn(async move {
            while let Some((at, arrive)) = messages.recv().await {
                sleep_until(at).await;
                arrive();
            }
        });
        Self(sender)
    }

    fn carry(&self, delay: Duration, arrive: Action) {
        // Nothing arrives once the test's runtime has ended.
        drop(self.0.send((Instant::now() + delay, arrive)));
    }
}

/// How long a message takes without a fault.
pub(crate) const LATENCY: Duration = ms(2);
