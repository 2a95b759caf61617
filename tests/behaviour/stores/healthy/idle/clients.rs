//! The idle clients, and the places in a program from which they make their calls.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use distlock::LockClient;
use distlock::settings::LockClientBuilder;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio::task::{JoinSet, yield_now};

use crate::stores::healthy::calls::Kind;

/// A try-lock on a free key, and its release.
pub(super) struct Call {
    pub(super) kind: Kind,
    pub(super) key: String,
    pub(super) retry_errors: Option<Duration>,
    /// For how long other tasks block a [`Place::ParkedRuntime`] each time, during the call.
    pub(super) lag: Option<Duration>,
}

impl Call {
    pub(super) async fn make(self, client: LockClient) -> Result<(), String> {
        let mut request = self.kind.request(&client, &self.key);
        if let Some(limit) = self.retry_errors {
            request = request.retry_errors(limit);
        }
        let guard = request.try_acquire().await.map_err(|error| error.to_string())?;
        let guard = guard.ok_or("a free key was reported as held")?;
        guard.release().await.map_err(|error| error.to_string())
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Place {
    /// In the runtime's `block_on`, so that the call runs in parallel with its connection's task.
    MainThread,
    /// On a runtime that does not run between calls, and so notices nothing meanwhile.
    ParkedRuntime,
    Task,
}

impl Place {
    pub(super) const ALL: [Self; 3] = [Self::MainThread, Self::ParkedRuntime, Self::Task];
}

pub(super) struct IdleClient {
    client: LockClient,
    place: Place,
    /// The runtime of [`Place::ParkedRuntime`].
    parked: Arc<Parked>,
}

/// A runtime that may be dropped in async code.
struct Parked(Option<Runtime>);

impl IdleClient {
    /// Starts a client as a service does, and makes its `first` call.
    pub(super) async fn start(place: Place, builder: LockClientBuilder, first: Call) -> Self {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let parked = Arc::new(Parked(Some(runtime)));
        let this = Self { client: builder.build().unwrap(), place, parked };
        this.client.listen();
        this.make(first).await.unwrap();
        this
    }

    pub(super) fn place(&self) -> Place {
        self.place
    }

    pub(super) async fn make(&self, call: Call) -> Result<(), String> {
        let (lag, call) = (call.lag, call.make(self.client.clone()));
        match self.place {
            Place::MainThread => call.await,
            Place::ParkedRuntime => {
                let (parked, (tell, outcome)) = (Arc::clone(&self.parked), oneshot::channel());
                let call = async move {
                    let mut others = JoinSet::new();
                    others.extend(lag.map(block_repeatedly));
                    call.await
                };
                thread::spawn(move || tell.send(parked.0.as_ref().unwrap().block_on(call)));
                outcome.await.unwrap()
            }
            Place::Task => tokio::spawn(call).await.unwrap(),
        }
    }
}

impl Drop for Parked {
    fn drop(&mut self) {
        self.0.take().unwrap().shutdown_background();
    }
}

async fn block_repeatedly(each_time: Duration) {
    loop {
        thread::sleep(each_time);
        yield_now().await;
    }
}
