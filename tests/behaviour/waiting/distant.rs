//! A `wait` that ends before a healthy store could answer is a timeout, and no outage.

use std::time::Duration;

use distlock::{LockClient, LockErrorKind};
use testkit::{Proxy, StoreServer, patient, woken_within};

use crate::common::{LONG, LockText, literal, ms};

const LATENCY: Duration = ms(50);

/// Longer than any test here. On a busy machine, a renewal can queue for seconds behind the requests for
/// other keys.
const LEASE: Duration = Duration::from_mins(5);

/// A connected client, whose replies take at least `LATENCY`.
async fn distant(server: &StoreServer) -> (LockClient, Vec<Proxy>) {
    let proxies: Vec<_> = server.addresses().into_iter().map(Proxy::blind).collect();
    let addresses: Vec<_> = proxies.iter().map(Proxy::address).collect();
    let mut url = server.url_by(&addresses);
    // On ZooKeeper, the session timeout takes the place of the lease.
    if matches!(server, StoreServer::Zookeeper(_)) {
        url += &format!("?session={}s", LEASE.as_secs());
    }
    let client = patient(url).wait(LONG).lease(LEASE).connect().await.unwrap();
    client.migrate().await.unwrap();
    client.on("warm").run(|_| async {}).await.unwrap();
    proxies.iter().for_each(|proxy| proxy.delay_replies(LATENCY));
    (client, proxies)
}

/// One by one, they would need longer than the `wait`. The latency is high so that the `wait` can be long:
/// on a busy machine, the servers alone need many seconds for 200 keys.
async fn many_free_keys_are_acquired_together(store: &str) {
    let server = StoreServer::start(store).unwrap();
    let (client, proxies) = distant(&server).await;
    let latency = ms(500);
    proxies.iter().for_each(|proxy| proxy.delay_replies(latency));
    let keys = (0..200).map(|number| literal(&format!("item:{number}")));

    client.lock_all(keys).wait(latency * 190).run(|_| async {}).await.unwrap();
}

macro_rules! on {
    ($($store:ident)*) => {$(
        testkit::on_store! { $store:
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $store() {
                super::many_free_keys_are_acquired_together(stringify!($store)).await;
            }
        }
    )*};
}

mod many_free_keys_are_acquired_together {
    on!(redis quorum postgres mysql etcd zookeeper);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_whose_wait_ends_between_its_keys_says_how_far_it_came() {
    let server = StoreServer::start("redis").unwrap();
    let (client, proxies) = distant(&server).await;
    proxies[0].delay_replies(ms(3_000));
    let call = client.lock_all(["a", "b", "c"].map(literal)).lease(LONG).wait(ms(5_000));

    let error = call.acquire().await.unwrap_err();

    assert_eq!((error.kind(), error.key()), (LockErrorKind::Timeout, Some("b")), "{error}");
    assert!(error.to_string().contains("got 1 of its 3 keys"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn release_of_many_keys_waits_for_a_silent_store_once() {
    let server = StoreServer::start("redis").unwrap();
    let proxy = Proxy::blind(server.addresses()[0]);
    let client = LockClient::connect(&server.url_by(&[proxy.address()])).await.unwrap();
    let keys = (0..5_000).map(|number| literal(&format!("item:{number}")));
    let guard = client.lock_all(keys).wait(LONG).lease(LONG * 3).acquire().await.unwrap();

    proxy.blackhole();

    woken_within(ms(10_000), guard.release()).await.unwrap().unwrap();
}
