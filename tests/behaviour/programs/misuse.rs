//! Settings and calls that cannot work are refused, with an error that names the mistake.

use std::fmt::Debug;

use distlock::settings::LockFormat;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockErrorKind};
use testkit::{patient, ran_in_own_process};

use crate::common::{LONG, LockText, literal, ms};

#[track_caller]
fn assert_refused<T: Debug>(outcome: Result<T, LockError>, mistake: &str) {
    let error = outcome.expect_err(mistake);
    assert_eq!(error.kind(), LockErrorKind::Config, "{error}");
    assert!(error.to_string().contains(mistake), "{error}");
}

#[test]
fn builder_refuses_values_that_cannot_work() {
    let builder = || LockClient::builder().memory_store(MemoryStore::new());
    for (builder, mistake) in [
        (builder().claim_lease(ms(49)), "use 50ms to 10s"),
        (builder().claim_lease(ms(10_001)), "use 50ms to 10s"),
        (builder().connect_timeout(ms(0)), "connect_timeout is zero"),
        (builder().response_timeout(ms(0)), "response_timeout is zero"),
        (builder().instance("shared+3"), "reserved for read locks"),
    ] {
        assert_refused(builder.build(), mistake);
    }
}

#[test]
fn redisson_format_is_refused_unless_the_store_is_one_redis() {
    let builder = || LockClient::builder().format(LockFormat::Redisson);
    let quorum = builder().url("redlock://a.invalid,b.invalid,c.invalid");
    for builder in [builder().memory_store(MemoryStore::new()), quorum] {
        assert_refused(builder.build(), "LockFormat::Redisson");
    }
    builder().redis_client(redis::Client::open("redis://a.invalid").unwrap()).build().unwrap();
}

#[test]
#[cfg_attr(not(feature = "postgres"), ignore = "needs --features postgres")]
fn min_replicas_is_refused_on_postgres() {
    let builder = patient("postgres://app@db.invalid/shop").min_replicas(1);
    assert_refused(builder.build(), "synchronous_standby_names");
}

#[tokio::test]
async fn second_default_client_is_refused_and_the_first_stays() {
    if ran_in_own_process() {
        return;
    }
    let first = LockClient::in_memory();
    let _guard = first.on("stock").acquire().await.unwrap();
    first.install_default().unwrap();

    assert_refused(LockClient::in_memory().install_default(), "installed already");

    first.install_default().unwrap();
    assert!(LockClient::installed().unwrap().holder(literal("stock")).await.unwrap().is_some());
}

#[tokio::test]
async fn detach_refuses_several_keys_or_too_short_a_time_and_releases() {
    let locks = LockClient::in_memory();
    let both = || locks.lock_all(["a", "b"].map(literal));
    for (request, time, mistake) in
        [(both(), LONG, "several keys"), (locks.on("a"), ms(99), "use 100 ms to 365 days")]
    {
        assert_refused(request.acquire().await.unwrap().detach(time).await, mistake);

        assert!(both().try_acquire().await.unwrap().is_some());
    }
}

#[tokio::test]
async fn read_only_client_refuses_a_call_with_several_keys() {
    let locks = patient("memory:").read_only().build().unwrap();
    assert_refused(locks.lock_all(["a", "b"].map(literal)).acquire().await, "read");
}
