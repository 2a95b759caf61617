//! Hashing and accessors of `Waiters` for the model checker.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use super::Waiters;
use super::contention::Contention;
use super::key_state::KeyState;
use crate::backend::Lock;

impl<E> Waiters<E> {
    pub(crate) fn environment(&self) -> &E {
        &self.context.environment
    }

    pub(crate) fn environment_mut(&mut self) -> &mut E {
        &mut self.context.environment
    }

    /// The owners under which this process contends for `key`, has it on offer, holds it, or is
    /// about to give it back.
    pub(crate) fn owners(&self, key: &str) -> Vec<Arc<str>> {
        let given_back = self.context.commands.iter().map(|command| &command.lock().owner);
        self.keys
            .get(key)
            .into_iter()
            .flat_map(KeyState::owners)
            .chain(given_back)
            .cloned()
            .collect()
    }

    /// Whether the owner of `lock` is a contender, and so has not won the lock yet.
    pub(crate) fn contends_as(&self, lock: &Lock) -> bool {
        let contention = self.keys.get(&lock.key).and_then(|state| state.contention.as_deref());
        let contender = contention.and_then(|it| it.contender.as_ref());
        contender.is_some_and(|it| it.lock().owner == lock.owner)
    }

    /// Whether the queue has a record of this hold.
    pub(crate) fn knows_hold(&self, lock: &Lock) -> bool {
        let state = self.keys.get(&lock.key);
        state.is_some_and(|state| state.turn_of(&lock.owner).is_some())
    }
}

impl<E: Hash> Hash for Waiters<E> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let context = &self.context;
        (&context.environment, &context.due, self.next_ticket, &context.commands).hash(hasher);
        let mut keys: Vec<_> = self.keys.iter().collect();
        keys.sort_unstable_by_key(|(key, _)| *key);
        keys.hash(hasher);
    }
}

impl KeyState {
    fn owners(&self) -> impl Iterator<Item = &Arc<str>> {
        let contention = self.contention.as_deref();
        let contender = contention.and_then(|it| it.contender.as_ref()).map(|it| &it.lock().owner);
        let offered = contention.into_iter().flat_map(Contention::offered_owners);
        contender.into_iter().chain(offered).chain(self.held_by())
    }
}
