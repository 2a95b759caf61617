//! Gets the holds of a call with several keys, without keeping free keys from others while it waits
//! for a busy one.
//!
//! A pass waits for the keys in byte order. If one is busy, the call lets go of the earlier ones,
//! and only tries those again at the end. If such a try misses, the call lets go of all later keys,
//! and the next pass begins with the missed one. So it never waits for a key while it holds a later
//! one, and no two calls can deadlock.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::entries::Entries;
use super::refused::Refused;
use crate::error::LockError;
use crate::hold::Hold;
use crate::hold::caller::Caller;
use crate::observe::attempt::Attempt;
use crate::observe::name::Name;
use crate::observe::telemetry;
use crate::options::Settings;
use crate::scope::Frame;
use crate::state::ClientState;
use crate::util::clock::Timestamp;

/// What the keys of one call share.
pub(super) struct Gathering {
    pub(super) client: Arc<ClientState>,
    pub(super) begun_at: Timestamp,
    /// One for all keys.
    pub(super) wait: Duration,
}

/// One of the keys.
pub(super) struct Wanted {
    key: Arc<str>,
    name: Name,
    settings: Settings,
    pub(super) taken: Option<Taken>,
    /// How many tries have found it busy.
    misses: u8,
    /// Whether the call had to queue long for it.
    was_slow: bool,
}

/// A hold that the call may yet let go of, by dropping this. It has no `min_hold`, and is in no
/// statistics.
pub(super) struct Taken {
    hold: Arc<Hold>,
    attempt: Attempt,
    asked_at: Timestamp,
    settings: Settings,
}

impl Gathering {
    /// Takes all `keys`, which are in byte order.
    pub(super) async fn take_all(&self, keys: &mut [Wanted]) -> Result<(), Refused> {
        let mut first = 0;
        for pass in 1.. {
            for at in first..keys.len() {
                let (earlier, rest) = keys.split_at_mut(at);
                let (taken, was_slow) = {
                    let mut waiting = pin!(self.wait_for(&rest[0]));
                    tokio::select! {
                        biased;
                        taken = &mut waiting => (taken, false),
                        others = self.queued(&rest[0].key), if !self.wait.is_zero() => {
                            if pass < MOST_PASSES {
                                self.let_go(earlier, others);
                            }
                            let slow_at = self.client.now() + SLOW.min(self.wait / 4);
                            (waiting.await, self.client.now() >= slow_at)
                        }
                    }
                };
                keys[at].taken = Some(taken.map_err(|refused| refused.after(at, keys.len()))?);
                keys[at].was_slow |= was_slow;
            }
            self.take_back(keys).await;
            let Some(missed) = keys.iter().position(|key| key.taken.is_none()) else { break };
            keys[missed].misses += 1;
            keys[missed..].iter_mut().for_each(|key| key.taken = None);
            first = missed;
        }
        Ok(())
    }

    /// Waits for one key, for what is left of `wait`.
    pub(super) async fn wait_for(&self, wanted: &Wanted) -> Result<Taken, Refused> {
        let mut attempt = self.attempt(wanted);
        let mut caller = match self.caller(wanted) {
            Ok(caller) => caller,
            Err(error) => return Err(Refused { error, attempt }),
        };
        let spent = self.client.now().since(self.begun_at);
        match caller.acquire().await {
            Ok(hold) => {
                attempt.set_aside();
                Ok(Taken::new(hold, attempt, &caller))
            }
            Err(refusal) => Err(Refused::of(&caller, caller.error(refusal, spent), attempt)),
        }
    }

    /// The settings of a key, with what is left of `wait`.
    pub(super) fn settings(&self, wanted: &Wanted) -> Settings {
        let left = self.wait.saturating_sub(self.client.now().since(self.begun_at));
        let mut settings = wanted.settings;
        // A zero `wait` means one full try, which would overrun the deadline.
        settings.set_wait(left.max(self.wait.min(Duration::from_nanos(1))));
        settings
    }

    /// Ends once the call is seen to queue for `key`, with how many others of this process do. Until
    /// then the store may only be far away, or not connected yet.
    async fn queued(&self, key: &str) -> usize {
        loop {
            sleep(PATIENCE).await;
            if let Some(others) = self.queue_of(key).checked_sub(1) {
                return others;
            }
        }
    }

    fn queue_of(&self, key: &str) -> usize {
        self.client.table().waiters.waiting(key)
    }

    /// Lets go of the `earlier` keys, since the call queues for a later one with so many `others`.
    fn let_go(&self, earlier: &mut [Wanted], others: usize) {
        for wanted in earlier {
            // A call that lets go of a second hot key would never have both. But a key with a much
            // shorter queue was slow for another reason, such as a call like this one that kept it.
            let is_hot = wanted.was_slow && 4 * self.queue_of(&wanted.key) >= others;
            if !is_hot && wanted.misses < MOST_MISSES {
                wanted.taken = None;
            }
        }
    }

    /// Tries each key that was let go once, and all at the same time. An error counts as a miss: the
    /// wait that follows gets over it, or reports it.
    async fn take_back(&self, keys: &mut [Wanted]) {
        let tries = keys.iter_mut().filter(|key| key.taken.is_none()).map(|wanted| async move {
            let Ok(mut caller) = self.caller(wanted) else { return };
            let mut attempt = self.attempt(wanted);
            attempt.set_aside();
            if let Ok(Some(hold)) = timeout(caller.settings().wait(), caller.try_once()).await {
                wanted.taken = Some(Taken::new(hold, attempt, &caller));
            }
        });
        join_all(tries).await;
    }

    fn caller(&self, wanted: &Wanted) -> Result<Caller, LockError> {
        let mut settings = self.client.adapt(self.settings(wanted))?;
        settings.is_tentative = true;
        let (client, key) = (Arc::clone(&self.client), Arc::clone(&wanted.key));
        Ok(Caller::new(client, key, wanted.name.clone(), settings))
    }

    fn attempt(&self, wanted: &Wanted) -> Attempt {
        Attempt::new(&wanted.name, &wanted.key, self.client.clock, &wanted.settings)
    }
}

impl Wanted {
    pub(super) fn new(key: &str, name: Name, settings: Settings) -> Self {
        Self { key: key.into(), name, settings, taken: None, misses: 0, was_slow: false }
    }
}

impl Taken {
    fn new(hold: Arc<Hold>, attempt: Attempt, caller: &Caller) -> Self {
        caller.client().health.served(caller.client().clock);
        telemetry::acquired(hold.lease().lock());
        hold.lease().give_up_min_hold();
        Self { hold, attempt, asked_at: caller.call().begun_at, settings: *caller.settings() }
    }

    /// Counts the hold, and enters it inside of `scope`.
    pub(super) fn enter(self, scope: Option<Arc<Frame>>) -> Entries {
        let Self { hold, attempt, asked_at, settings } = self;
        hold.client().table().watchdog.count(hold.id(), asked_at);
        let timer = attempt.acquired(hold.lease());
        Entries::first(&settings, hold, scope, timer)
    }
}

/// How long a call keeps its keys while another is busy. Calls with the same keys follow each other
/// closely, and must not lose their order because the last release is still on its way.
const PATIENCE: Duration = Duration::from_millis(10);

/// A wait for one key is long from here on, or from a quarter of the call's `wait`.
const SLOW: Duration = Duration::from_millis(250);

/// A key that was missed so often is kept. One miss may be bad luck.
const MOST_MISSES: u8 = 2;

/// The last pass lets go of nothing, so it cannot miss.
const MOST_PASSES: u8 = 5;
