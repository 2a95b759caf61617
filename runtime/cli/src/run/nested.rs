//! A command under a lock that starts `distlock run` itself, perhaps for the same key.

use std::collections::BTreeMap;
use std::env;

use distlock::inspect::LockKind;
use distlock::{LockClient, LockError, LockKey};

use crate::args::RunArguments;

/// A held lock, as passed to the command in environment variables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Outer {
    owner: String,
    token: Option<String>,
}

impl Outer {
    pub(super) fn new(owner: &str, token: Option<String>) -> Self {
        Self { owner: owner.to_owned(), token }
    }

    /// The locks that this process runs under, the nearest first.
    fn all() -> Vec<Self> {
        let nearest = env::var(OWNER).ok().map(|owner| Self { owner, token: env::var(TOKEN).ok() });
        let farther = env::var(OUTER).unwrap_or_default();
        nearest.into_iter().chain(farther.split_whitespace().map(Self::parse)).collect()
    }

    fn parse(text: &str) -> Self {
        match text.rsplit_once('#') {
            Some((owner, token)) => Self { owner: owner.to_owned(), token: Some(token.to_owned()) },
            None => Self { owner: text.to_owned(), token: None },
        }
    }

    fn write(&self) -> String {
        match &self.token {
            Some(token) => format!("{}#{token}", self.owner),
            None => self.owner.clone(),
        }
    }
}

/// What an enclosing run holds of a key.
pub(super) enum Joined {
    Hold(Outer),
    /// A hold that lets in more holders than this run wants. Waiting would deadlock.
    LessStrict,
    Nothing,
}

/// Finds an enclosing run's hold on the same key.
pub(super) async fn join(locks: &LockClient, options: &RunArguments) -> Result<Joined, LockError> {
    let outer = Outer::all();
    if outer.is_empty() {
        return Ok(Joined::Nothing);
    }
    let status = locks.inspect(LockKey::verbatim(options.key.clone())).await?;
    for holder in status.holders() {
        let owner = holder.owner();
        let Some(joined) = outer.iter().find(|outer| outer.owner == owner.as_str()) else {
            continue;
        };
        if at_once(owner.kind()) > wanted(options) {
            return Ok(Joined::LessStrict);
        }
        return Ok(Joined::Hold(joined.clone()));
    }
    Ok(Joined::Nothing)
}

/// The environment variables for a command that runs under `lock`.
pub(super) fn variables(key: &str, lock: Outer) -> BTreeMap<&'static str, Option<String>> {
    let mut farther = Outer::all();
    farther.retain(|outer| outer.owner != lock.owner);
    let farther: Vec<String> = farther.iter().map(Outer::write).collect();
    BTreeMap::from([
        (KEY, Some(key.to_owned())),
        (OWNER, Some(lock.owner)),
        (TOKEN, lock.token),
        (OUTER, (!farther.is_empty()).then(|| farther.join(" "))),
    ])
}

/// The maximum number of holders for `kind`. Lower is stricter.
fn at_once(kind: LockKind) -> u32 {
    match kind {
        LockKind::Exclusive => 1,
        LockKind::Limited(limit) => limit,
        _ => u32::MAX,
    }
}

fn wanted(options: &RunArguments) -> u32 {
    if options.shared { u32::MAX } else { options.max_holders.unwrap_or(1) }
}

const KEY: &str = "DISTLOCK_KEY";
const OWNER: &str = "DISTLOCK_OWNER";
const TOKEN: &str = "DISTLOCK_TOKEN";
/// The owners of the enclosing locks other than `OWNER`, separated by spaces. Each is followed by
/// `#` and its token if it has one.
const OUTER: &str = "DISTLOCK_OUTER";
