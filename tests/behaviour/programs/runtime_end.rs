//! A release that is sent while a runtime ends must not touch that runtime's timers, which would panic.

use std::process::exit;
use std::{panic, thread};

use distlock::settings::LockOptions;
use testkit::{
    Cluster, Orders, Process, Store, on_every_store_without_a_runtime, patient, unique_key,
};
use tokio::runtime::{Builder, Runtime};

use crate::common::{LONG, LockText, literal, ms, poll_once};

on_every_store_without_a_runtime! {
    call_that_is_dropped_in_an_ended_runtime_leaves_no_lock,
}

fn runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

/// The release follows the acquire on its connection, which is still open. A guard's release meets the
/// same state if its runtime ends just after the release has found the connection open.
fn call_that_is_dropped_in_an_ended_runtime_leaves_no_lock(store: &Store) {
    let (key, client) = (unique_key("ended"), store.client());
    let request = || client.on(&key).lease(LONG).wait(LONG / 2);
    let (living, ended) = (runtime(), runtime().handle().clone());
    living.block_on(request().run(|_| async {})).unwrap();
    let mut call = Box::pin(request().acquire());
    let polled = living.block_on(poll_once(call.as_mut()));

    let context = ended.enter();
    drop((call, polled));
    drop(context);

    living.block_on(request().run(|_| async {})).unwrap();
}

#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
fn runtime_ends_without_a_panic_while_releases_wait_for_a_cluster_node() {
    let cluster = Cluster::start();
    for kind in ["exclusive", "min_hold", "shared", "redisson"] {
        let format = if kind == "redisson" { "redisson+" } else { "" };
        let orders = [
            ("url", format!("{format}{}", cluster.url())),
            ("kind", kind.to_owned()),
            ("keys", [0, 1, 2].map(|node| cluster.key_at(node, kind)).join(" ")),
        ];
        let mut child = Process::start("programs::runtime_end::child", &orders);
        child.wait_until_frozen();
        for node in cluster.primaries() {
            node.run::<()>(&["CLIENT", "PAUSE", "2000"]);
        }

        child.resume();
        child.tell("continue");

        assert!(child.wait(LONG), "{kind}");
    }
}

/// The `main` of a child process, since the panic would abort it. In a normal test run it returns
/// immediately.
#[test]
fn child() {
    let Some(orders) = Orders::given() else { return };
    panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}");
        exit(1);
    }));
    let runtime = runtime();
    let client = patient(orders.text("url")).wait(LONG).lease(LONG).build().unwrap();
    let options = match orders.text("kind").as_str() {
        "min_hold" => LockOptions::new().min_hold(LONG),
        "shared" => LockOptions::new().shared(),
        _ => LockOptions::new(),
    };
    let request = client.lock_all(orders.text("keys").split(' ').map(literal)).options(options);
    let guard = runtime.block_on(request.acquire()).unwrap();
    orders.freeze();
    let mut call = Box::pin(client.on(&unique_key("call")).acquire());
    let polled = runtime.block_on(poll_once(call.as_mut()));
    // Dropped in this order. The connections end during the first pause. During the second, the driver
    // starts to reconnect, for the call's release. The guard's release then waits for that attempt.
    let owned = (SlowDrop, call, polled, SlowDrop, guard);
    runtime.spawn(async move {
        let _owned = owned;
        std::future::pending::<()>().await;
    });

    drop(runtime);
}

struct SlowDrop;

impl Drop for SlowDrop {
    fn drop(&mut self) {
        thread::sleep(ms(400));
    }
}
