//! The part of the sweep that runs with the quick tests. It has long timeouts, for busy machines.

use super::calls::Kind;
use super::redis::Redis;
use super::round::Load;
use super::sweep::Sweep;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_calls_on_a_redis_cluster_succeed() {
    let cluster = Redis::cluster();
    let sweep = Sweep::patient(&cluster);

    for kind in [Kind::Exclusive, Kind::Read] {
        sweep.new_clients(2, kind, 300).await;
    }

    sweep.assert_no_faults();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_try_locks_succeed_after_a_redis_script_flush() {
    for redis in [Redis::one_server(), Redis::no_script_load()] {
        let sweep = Sweep::patient(&redis);

        for load in [Load::Burst(Kind::Read, 300), Load::Steady(Kind::Read)] {
            sweep.round("SCRIPT FLUSH", load, async |round| redis.script_flush(round).await).await;
        }

        sweep.assert_no_faults();
    }
}
