//! A healthy store fails no call, loses no lock and keeps no key.
//!
//! This sweep makes try-locks on free keys, because a call that waits hides a failure by retrying. It
//! tries each [kind of lock](calls::Kind) on each store, at the [moments](sweep::Sweep) at which a
//! `LockClient` has more to do than usual. [`idle`] tries the first call after the store has changed behind
//! an idle `LockClient`. Each test prints a table of its results.
//!
//! The sweep uses the default timeouts, which a busy machine can exceed. So only the tests in `quick`
//! run by default, and one of `idle` with the slow tests. `.ci/run all_servers` runs the others, which need
//! Linux, one at a time:
//!
//! ```sh
//! ./tests/run --all --test behaviour -- --ignored --test-threads=1 --nocapture healthy::
//! ```

/// Makes the module `$name`, with a test of `$store` for each of the moments in brackets.
macro_rules! sweep {
    ($name:ident: $store:expr, [$($moment:ident),+]) => {
        mod $name {
            use super::*;

            $(sweep! { @$moment $store })+
        }
    };
    (@first_calls $store:expr) => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        #[ignore = "needs an idle machine: .ci/run all_servers"]
        async fn first_calls_succeed() {
            let store = $store;
            let sweep = Sweep::new(&store);
            sweep.first_calls().await;
            sweep.assert_no_faults();
        }
    };
    (@closed_connections $store:expr) => {
        // With one thread, the test cannot run between a connection's closing its socket and its
        // telling the `LockClient`.
        #[tokio::test]
        #[ignore = "needs an idle machine: .ci/run all_servers"]
        async fn calls_succeed_after_idle_connections_were_closed() {
            let store = $store;
            let sweep = Sweep::new(&store);
            sweep.after_closing(&store).await;
            sweep.assert_no_faults();
        }
    };
    (@maintenance $store:expr) => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        #[ignore = "needs an idle machine: .ci/run all_servers"]
        async fn calls_succeed_across_maintenance() {
            let store = $store;
            let sweep = Sweep::new(&store);
            store.maintain(&sweep).await;
            sweep.assert_no_faults();
        }
    };
}

mod calls;
mod connections;
mod etcd;
mod idle;
mod local;
mod moving_slot;
mod mysql;
mod postgres;
mod quick;
mod redis;
mod round;
mod store;
mod sweep;
mod tally;
mod zookeeper;
