//! The paths at the crate's root that 0.1.3 had, and that rustdoc now hides.
//!
//! The released programs use them all, but allow warnings. This file does not.

#![deny(warnings)]

use std::any::TypeId;
use std::future::Ready;

use distlock::{blocking, inspect, jobs, settings, tasks, testing};

#[test]
fn types_at_the_root_are_those_of_the_modules() {
    macro_rules! same {
        ($module:ident: $($name:ident $(<$($argument:tt),+>)?),+) => {$(
            assert_eq!(
                TypeId::of::<distlock::$name $(<$($argument),+>)?>(),
                TypeId::of::<$module::$name $(<$($argument),+>)?>(),
            );
        )+};
    }
    type Work = Ready<()>;

    same!(blocking: BlockingClient, BlockingGuard, BlockingRequest);
    same!(inspect: ClientStats, ForcedUnlock, LocalLocks, LocalWait, LockHolder, LockKind);
    same!(inspect: LockOwner, LockPages, LockStats, LockStatus, UnlockTarget);
    same!(jobs: Job, Leader, LeaderState, LeaderWatch, Term, Tick, TickOutcome);
    same!(settings: ClientSettings, Credentials, LockClientBuilder, LockFormat, LockOptions);
    same!(settings: OnLost, QuorumNode, Release);
    same!(tasks: DetachedLock, Finish<Work>, GuardScope<'static, Work>, Instrumented<Work>, LockScope);
    same!(testing: MemoryStore);
}

#[tokio::test]
async fn function_trait_and_pages_are_at_the_root() {
    #[expect(unused_imports, reason = "a page has no items")]
    use distlock::{cluster, costs, guide::choosing, servers, stores, topologies};

    fn output(work: impl distlock::WorkOutput) -> impl jobs::WorkOutput {
        work
    }

    output(());
    assert_eq!(distlock::finish(async { 7 }).await, 7);
}

/// A program's own modules and imports win over the modules that a glob now brings.
#[test]
fn glob_import_has_the_old_names_and_yields_to_the_programs_own() {
    use distlock::*;
    use std::convert as settings;

    mod jobs {
        pub(super) const KEY: &str = "jobs:nightly";
    }

    let locks = LockClient::builder().memory_store(MemoryStore::new()).build().unwrap();
    let key = LockKey::literal(settings::identity(jobs::KEY));
    let guard: BlockingGuard = locks.blocking().lock(key).acquire().unwrap();
    assert!(!guard.is_lost());
}
