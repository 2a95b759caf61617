//! Gets the locks that a call asks for. A nested call enters the hold of its caller instead.

use std::borrow::Cow;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::coop::consume_budget;

use super::entries::Entries;
use super::gather::{Gathering, Wanted};
use super::refused::Refused;
use crate::backend::BoxFuture;
use crate::error::{LockError, LockErrorKind};
use crate::hold::caller::Caller;
use crate::lease::Ended;
use crate::observe::attempt::Attempt;
use crate::observe::name::Name;
use crate::observe::telemetry;
use crate::options::{Capacity, Settings};
use crate::scope::{Frame, NestedPermit};
use crate::state::ClientState;

/// A key as stored, and the name of its lock in metrics.
#[derive(Clone, Debug)]
pub(crate) struct NamedKey {
    pub(crate) text: Cow<'static, str>,
    pub(crate) name: Name,
    /// The number of holders allowed at once, unless the request sets it for all keys.
    pub(crate) capacity: Capacity,
}

/// The locks that a call asks for.
pub(super) enum Request {
    All {
        client: Arc<ClientState>,
        keys: Vec<NamedKey>,
        settings: Settings,
    },
    One {
        client: Arc<ClientState>,
        key: NamedKey,
        settings: Settings,
    },
    /// An invalid request. Metrics count it if the lock's name is known. `begin` takes the value.
    Refused(Option<(LockError, Option<Name>)>),
    /// No lock.
    Unlocked,
}

/// The result of a request's first poll.
pub(super) enum Begun {
    /// Neither the store nor a sibling had to be waited for.
    Decided(Result<Entries, Refused>),
    /// Not polled yet: its timers belong to the runtime that polls it first.
    Waiting(Waiting),
}

// Boxed, so that a locked function's own future stays small.
pub(super) type Waiting = BoxFuture<Result<Entries, Refused>>;

impl Request {
    /// Begins the request, once, for a call inside of `scope`.
    pub(super) fn begin(&mut self, scope: Option<Arc<Frame>>) -> Begun {
        match self {
            Self::All { client, keys, settings } => {
                let (client, keys) = (Arc::clone(client), mem::take(keys));
                Begun::Waiting(Box::pin(enter_all(client, keys, *settings, scope)))
            }
            // `enter_all` adds a `min_hold` to a hold that has begun before.
            Self::One { client, key, settings }
                if !settings.min_hold().is_zero()
                    && scope.as_ref().is_some_and(|it| it.find(client, &key.text).is_some()) =>
            {
                let entering = enter_all(Arc::clone(client), vec![key.clone()], *settings, scope);
                Begun::Waiting(Box::pin(entering))
            }
            Self::One { client, key, settings } => begin_one(client, key, settings, scope),
            Self::Refused(refused) => {
                let (error, name) = refused.take().expect("a request begins once");
                Begun::Decided(Err(Refused { error, attempt: Attempt::not_begun(name) }))
            }
            Self::Unlocked => Begun::Decided(Ok(Entries::none(&Settings::DEFAULT, scope))),
        }
    }

    #[cfg(feature = "blocking")]
    pub(super) fn client(&self) -> Option<&Arc<ClientState>> {
        match self {
            Self::All { client, .. } | Self::One { client, .. } => Some(client),
            Self::Refused(..) | Self::Unlocked => None,
        }
    }
}

fn begin_one(
    client: &Arc<ClientState>,
    key: &NamedKey,
    settings: &Settings,
    scope: Option<Arc<Frame>>,
) -> Begun {
    if let Some(around) = scope.as_ref().and_then(|scope| scope.find(client, &key.text)) {
        let around = Arc::clone(around);
        return enter_nested(around, scope, client, key, settings);
    }
    let attempt = Attempt::new(&key.name, &key.text, client.clock, settings);
    let settings = match client.adapt(*settings) {
        Ok(settings) => settings,
        Err(error) => return Begun::Decided(Err(Refused { error, attempt })),
    };
    let (text, name) = (Arc::from(&*key.text), key.name.clone());
    let mut caller = Caller::new(Arc::clone(client), text, name, settings);
    Begun::Waiting(Box::pin(async move {
        let outcome = caller.acquire().await;
        let client = caller.client();
        match outcome {
            Ok(hold) => {
                client.health.served(client.clock);
                telemetry::acquired(hold.lease().lock());
                let timer = attempt.acquired(hold.lease());
                Ok(Entries::first(caller.settings(), hold, scope, timer))
            }
            Err(refusal) => {
                Err(Refused::of(&caller, caller.error(refusal, Duration::ZERO), attempt))
            }
        }
    }))
}

/// Gets all locks. A drop in between releases those that are held already.
async fn enter_all(
    client: Arc<ClientState>,
    keys: Vec<NamedKey>,
    settings: Settings,
    scope: Option<Arc<Frame>>,
) -> Result<Entries, Refused> {
    // A refusal may come at once, and a retry loop must not starve other tasks.
    consume_budget().await;
    let gathering = Gathering { begun_at: client.now(), wait: settings.wait(), client };
    let around = |key: &NamedKey| scope.as_ref()?.find(&gathering.client, &key.text).cloned();
    let want = |key: &NamedKey| {
        let mut settings = settings;
        settings.set_capacity(settings.capacity.or(key.capacity));
        Wanted::new(&key.text, key.name.clone(), settings)
    };
    let mut wanted: Vec<_> = keys.iter().map(want).collect();
    // A call that enters an outer hold may have to wait for a sibling, in that key's turn. So it
    // takes its keys one by one, below, and keeps them.
    if keys.iter().all(|key| around(key).is_none()) {
        gathering.take_all(&mut wanted).await?;
    }
    let mut entries = Entries::none(&settings, scope.clone());
    for (key, mut wanted) in keys.iter().zip(wanted) {
        let (client, scope) = (&gathering.client, entries.scope());
        let entry = match (wanted.taken.take(), around(key)) {
            (Some(taken), _) => Ok(taken.enter(scope)),
            (None, None) => gathering.wait_for(&wanted).await.map(|taken| taken.enter(scope)),
            (None, Some(around)) => {
                match enter_nested(around, scope, client, key, &gathering.settings(&wanted)) {
                    Begun::Decided(outcome) => outcome,
                    Begun::Waiting(waiting) => waiting.await,
                }
            }
        };
        entries.add(entry.map_err(|refused| refused.after(entries.len(), keys.len()))?);
    }
    // It counts from here: an earlier key may have been held for longer than that already.
    if !settings.min_hold().is_zero() {
        entries.keep_for(settings.min_hold());
    }
    Ok(entries)
}

/// Enters the hold of the frame `around` this call, whose innermost frame is `scope`.
fn enter_nested(
    around: Arc<Frame>,
    scope: Option<Arc<Frame>>,
    client: &Arc<ClientState>,
    key: &NamedKey,
    settings: &Settings,
) -> Begun {
    // Only a refusal is counted: a nested call that enters does not ask the store.
    let clock = client.clock;
    let attempt = || Attempt::new(&key.name, &key.text, clock, settings);
    let refused = |error| Refused { error, attempt: attempt() };
    if !settings.reentrant {
        let text = "an outer call already holds the lock, and this call is not reentrant";
        let error = LockError::new(LockErrorKind::Reentrant, text);
        return Begun::Decided(Err(refused(error.with_key(around.lease().key()))));
    }
    if settings.capacity.kind().at_most() < around.kind().at_most() {
        let text = "an outer call holds the lock together with others, and this call allows fewer \
                    holders, so it would wait for its own caller: take the stricter lock in the \
                    outer call";
        let error = LockError::new(LockErrorKind::Reentrant, text);
        return Begun::Decided(Err(refused(error.with_key(around.lease().key()))));
    }
    if let Err(reason) = client.capabilities.min_hold
        && !settings.min_hold().is_zero()
    {
        return Begun::Decided(Err(refused(LockError::config(reason))));
    }
    let around = match around.try_enter() {
        Ok(permit) => {
            return Begun::Decided(enter_with_permit(permit, scope, settings).map_err(refused));
        }
        Err(around) => around,
    };
    let (client, name, settings) = (Arc::clone(client), key.name.clone(), *settings);
    Begun::Waiting(Box::pin(async move {
        let key = Arc::clone(around.lease().key());
        let refused =
            |error| Refused { error, attempt: Attempt::new(&name, &key, clock, &settings) };
        // A drop gives up the place among the siblings.
        let Ok(permit) = tokio::time::timeout(settings.wait(), around.enter()).await else {
            let text = "another nested call under the same lock was running for the whole wait";
            let error = LockError::new(LockErrorKind::Timeout, text);
            let error = error.with_key(&key).with_waited(settings.wait());
            client.recent.refused(&error, &settings);
            return Err(refused(error));
        };
        enter_with_permit(permit, scope, &settings).map_err(refused)
    }))
}

fn enter_with_permit(
    permit: NestedPermit,
    scope: Option<Arc<Frame>>,
    settings: &Settings,
) -> Result<Entries, LockError> {
    let around = permit.frame();
    let error = |over: Ended| over.error(around.lease(), false);
    if let Some(over) = around.over() {
        return Err(error(over));
    }
    // A frame outlives its hold only in a `LockScope` that the user kept.
    let hold = around.hold().ok_or_else(|| error(Ended::Released))?;
    let frame = around.nested(settings, scope);
    Ok(Entries::nested(settings, hold, frame, permit))
}

/// Uses up task budget before an immediate refusal, so that a retry loop cannot starve other tasks.
pub(super) fn yield_and_refuse(refused: Refused) -> Waiting {
    Box::pin(async move {
        consume_budget().await;
        Err(refused)
    })
}
