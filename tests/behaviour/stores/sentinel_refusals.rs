//! A sentinel that refuses a client is not down, so `run_unlocked` calls must not run beside the holders.

use distlock::{LockClient, LockError, distributed_lock};
use futures_util::future::join_all;
use testkit::{Data, RedisServer, eventually, free_port, patient};
use tokio::task::block_in_place;

use crate::common::LONG;

#[distributed_lock(key = "cache:<id>", client = locks, wait = "500ms", on_unavailable = "run_unlocked")]
async fn refill(locks: &LockClient, id: u64) -> Result<(), LockError> {
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_password_is_no_outage_although_one_sentinel_is_down() {
    let primary = RedisServer::start();
    let configuration =
        format!("requirepass right\nsentinel monitor orders 127.0.0.1 {} 2\n", primary.port());
    let sentinels = [(); 3].map(|()| RedisServer::sentinel(free_port(), &configuration, &[]));
    let hosts = sentinels.each_ref().map(|it| it.address().to_string()).join(",");
    let url = format!("redis-sentinel://{hosts}/orders?sentinel_password=wrong");
    let locks = patient(url).build().unwrap();
    // Two calls share each key, so that one of them waits in the local queue.
    let calls = async || join_all((0..10).map(|number| refill(&locks, number / 2))).await;
    let names_password = |outcome: &Result<(), LockError>| {
        outcome.as_ref().is_err_and(|error| error.to_string().contains("sentinel_password"))
    };
    block_in_place(|| sentinels[0].kill());

    // On a busy machine, connecting can use up the wait.
    eventually("a call names the password", LONG, async || {
        let outcomes = calls().await;
        assert!(outcomes.iter().all(Result::is_err), "{outcomes:?}");
        outcomes.iter().any(names_password)
    })
    .await;

    block_in_place(|| sentinels.iter().for_each(RedisServer::kill));
    eventually("calls run in a real outage", LONG, async || {
        calls().await.iter().all(Result::is_ok)
    })
    .await;

    block_in_place(|| sentinels[1].restart(Data::Kept));
    eventually("the refusal is noticed", LONG, async || calls().await.iter().any(names_password))
        .await;

    // A frozen sentinel keeps these calls from getting any answer. They must not go by the former outage.
    block_in_place(|| sentinels[0].restart(Data::Kept));
    sentinels[0].pause();
    let outcomes = calls().await;
    assert!(outcomes.iter().all(Result::is_err), "{outcomes:?}");
}
