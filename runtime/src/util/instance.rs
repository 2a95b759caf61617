//! The name of a client instance, and the owner strings that it makes.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use uuid::Uuid;
use uuid::fmt::Simple;

/// Makes owner strings, `<instance>/<id>`, which show an operator who holds a lock. For locks with
/// several holders, the [limit](limit_of) follows: `<instance>/<id>+<limit>`.
///
/// The first half of an id is the random number of the process. Names are not enough to tell
/// processes apart: in two containers with the same host name both may have the process id 1.
#[derive(Clone)]
pub(crate) struct Instance {
    name: Arc<str>,
    process: u64,
    /// Random, so that no two instances of a process count through the same ids.
    first_id: u64,
    ids_given: Arc<AtomicU64>,
}

impl Instance {
    /// An instance called `host:pid`.
    pub(crate) fn of_process() -> Self {
        Self::named(&format!("{}:{}", host_name(), std::process::id()))
    }

    pub(crate) fn named(name: &str) -> Self {
        let process = *PROCESS;
        Self { name: name.into(), process, first_id: random(), ids_given: Arc::default() }
    }

    /// A new owner string. Each acquire attempt has one of its own, which is never used again.
    pub(crate) fn new_owner(&self) -> Arc<str> {
        self.write_owner(0).into()
    }

    /// A new owner string for a lock that `limit` callers may hold at once, or any number if it is
    /// zero.
    pub(crate) fn new_owner_among(&self, limit: u32) -> Arc<str> {
        let limit = limit.to_string();
        let mut owner = self.write_owner(1 + limit.len());
        owner.push('+');
        owner.push_str(&limit);
        owner.into()
    }

    /// A new owner with the same limit of holders as `owner`.
    pub(crate) fn new_owner_like(&self, owner: &str) -> Arc<str> {
        limit_of(owner).map_or_else(|| self.new_owner(), |limit| self.new_owner_among(limit))
    }

    /// A new owner string with `room` bytes of spare capacity.
    fn write_owner(&self, room: usize) -> String {
        // Counted up from a random number, because drawing one each time would cost a system call.
        let given = self.ids_given.fetch_add(1, Ordering::Relaxed);
        let id = Uuid::from_u64_pair(self.process, self.first_id.wrapping_add(given)).simple();
        let mut owner = String::with_capacity(self.name.len() + 1 + Simple::LENGTH + room);
        owner.push_str(&self.name);
        owner.push('/');
        owner.push_str(id.encode_lower(&mut [0; Simple::LENGTH]));
        owner
    }

    /// Whether an instance of this name and this process made `owner`.
    pub(crate) fn made(&self, owner: &str) -> bool {
        let id = without_limit(owner).strip_prefix(&*self.name);
        let id = id.and_then(|rest| rest.strip_prefix('/'));
        let id = id.and_then(|id| Uuid::try_parse(id).ok());
        id.is_some_and(|id| id.as_u64_pair().0 == self.process)
    }

    /// Whether this very instance made `owner`, and not another one of its name and process.
    #[cfg(feature = "page")]
    pub(crate) fn made_itself(&self, owner: &str) -> bool {
        let id = without_limit(owner).rsplit_once('/').and_then(|(_, id)| Uuid::try_parse(id).ok());
        let number = id.map(|id| id.as_u64_pair().1.wrapping_sub(self.first_id));
        self.made(owner)
            && number.is_some_and(|number| number < self.ids_given.load(Ordering::Relaxed))
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }
}

static PROCESS: LazyLock<u64> = LazyLock::new(random);

fn random() -> u64 {
    // This half has two fixed bits; the other half has four.
    Uuid::new_v4().as_u64_pair().1
}

/// Whether `text` has the form of an owner string.
pub(crate) fn is_owner(text: &str) -> bool {
    without_limit(text).rsplit_once('/').is_some_and(|(name, id)| {
        is_name(name)
            && id.len() == Simple::LENGTH
            && id.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

/// Whether an instance may have this name. `shared+<limit>/<id>` is reserved: in Redis it marks a
/// lock with several owners.
pub(crate) fn is_name(name: &str) -> bool {
    let limit = name.strip_prefix("shared+");
    !name.is_empty() && !limit.is_some_and(has_only_digits)
}

fn has_only_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// The name of the instance that made an owner string.
pub(crate) fn instance_of(owner: &str) -> Option<&str> {
    let (name, _) = without_limit(owner).rsplit_once('/')?;
    is_owner(owner).then_some(name)
}

/// The maximum number of holders that `owner` asked for: zero for unlimited, `None` for an
/// exclusive lock.
pub(crate) fn limit_of(owner: &str) -> Option<u32> {
    // Fast path: an exclusive owner string ends with its id.
    let id_begins = owner.len().checked_sub(Simple::LENGTH + 1);
    if id_begins.is_some_and(|at| owner.as_bytes()[at] == b'/') {
        return None;
    }
    split_limit(owner).map(|(_, limit)| limit)
}

fn without_limit(owner: &str) -> &str {
    split_limit(owner).map_or(owner, |(owner, _)| owner)
}

/// The parts of `<instance>/<id>+<limit>`.
fn split_limit(owner: &str) -> Option<(&str, u32)> {
    let (owner, limit) = owner.rsplit_once('+')?;
    let is_limit = !limit.is_empty() && has_only_digits(limit);
    let id_begins = owner.len().checked_sub(Simple::LENGTH + 1)?;
    if !is_limit || owner.as_bytes()[id_begins] != b'/' {
        return None;
    }
    Some((owner, limit.parse().ok()?))
}

impl fmt::Debug for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.name, f)
    }
}

#[cfg(unix)]
fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(not(unix))]
fn host_name() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_else(|_| "host".to_owned())
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn owners_are_never_the_same_on_one_instance_or_two_of_a_name() {
        let instances = [Instance::named("host:1"), Instance::named("host:1")];
        let clone = instances[0].clone();

        let owners: HashSet<_> = (0..1000)
            .flat_map(|_| instances.iter().chain([&clone]).map(Instance::new_owner))
            .collect();

        assert_eq!(owners.len(), 3000);
        assert!(owners.iter().all(|owner| is_owner(owner)));
    }

    #[cfg(feature = "page")]
    #[test]
    fn instance_knows_its_own_owners_from_those_of_another_one_of_its_name() {
        let [one, other] = [Instance::named("host:1"), Instance::named("host:1")];
        for owner in [one.new_owner(), one.new_owner_among(3)] {
            assert!(one.made_itself(&owner) && !other.made_itself(&owner), "{owner}");
            assert!(other.made(&owner), "{owner}");
        }
    }

    #[test]
    fn owner_says_how_many_may_hold_the_lock() {
        let instance = Instance::named("a+1/b+2");

        for limit in [0, 3, u32::MAX] {
            let owner = instance.new_owner_among(limit);
            assert_eq!(limit_of(&owner), Some(limit), "{owner}");
            assert!(is_owner(&owner) && instance.made(&owner), "{owner}");
        }
        assert_eq!(limit_of(&instance.new_owner()), None);
        assert_eq!(limit_of("another program+1"), None);
    }

    /// Models processes with the id 1 in two containers with the same host name.
    #[test]
    fn processes_of_one_name_know_their_own_owners() {
        let ours = Instance::named("host:1");
        let theirs = Instance { process: random(), ..Instance::named("host:1") };

        assert!(Instance::named("host:1").made(&ours.new_owner()));
        assert!(!theirs.made(&ours.new_owner()) && !ours.made(&theirs.new_owner()));
    }
}
