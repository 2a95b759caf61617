//! Settings that earlier releases refused.

use std::time::Duration;

use distlock::{LockClient, LockError, distributed_lock, lock_template};

lock_template!(LEASED = "leased", lease = "1m");

#[distributed_lock(key = LEASED.key(), client = locks, max_hold = "5s")]
async fn lease(locks: &LockClient) -> Result<Duration, LockError> {
    Ok(locks.holder(LEASED.key()).await?.unwrap().1)
}

#[tokio::test(start_paused = true)]
async fn inherited_lease_is_cut_to_max_hold() {
    assert_eq!(lease(&LockClient::in_memory()).await.unwrap(), Duration::from_secs(5));
    LockClient::builder().url("memory:").max_hold(Duration::from_secs(5)).build().unwrap();
}

#[test]
fn postgres_url_may_have_a_port_without_a_host() {
    let url = "postgres://app@:5432/shop?host=/run/postgresql&direct=%2Frun%2Fprimary";
    LockClient::builder().url(url).build().unwrap();
}
