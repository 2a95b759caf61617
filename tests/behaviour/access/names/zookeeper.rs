//! One host name for several ZooKeeper servers.

use std::env;
use std::net::SocketAddr;

use testkit::{Proxy, ZookeeperServer, eventually, patient, unique_key};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

use super::{URL, run_with_resolver};
use crate::common::{LONG, LockText, literal};

/// A server that is cut off from the others still claims to be in service, as both addresses do here.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_whose_connection_fails_asks_another_address() {
    let Ok(server) = env::var(URL) else {
        let test = "access::names::zookeeper::holder_whose_connection_fails_asks_another_address";
        return run_with_resolver(test, &ZookeeperServer::shared().address());
    };
    let mut proxies = [(); 2].map(|()| Proxy::blind(server.parse().unwrap()));
    let port = proxies[0].address().port();
    let listener = TcpListener::bind(("127.0.0.2", port)).await.unwrap();
    tokio::spawn(forward(listener, proxies[1].address()));
    let url = format!("zookeeper://two.test:{port}/names?session=300s");
    let locks = patient(url).wait(LONG).connect().await.unwrap();
    let key = unique_key("moves");
    let guard = locks.on(&key).acquire().await.unwrap();
    proxies.sort_by_key(Proxy::connections);
    let [other, used] = &proxies;
    let before = other.connections();

    used.cut();

    eventually("the other address is asked", LONG, async || other.connections() > before).await;
    let is_answered = async || locks.holder(literal(&key)).await.is_ok();
    eventually("the session is back", LONG, is_answered).await;
    assert!(!guard.is_lost());
    guard.release().await.unwrap();
}

/// Gives a proxy a second address.
async fn forward(listener: TcpListener, proxy: SocketAddr) {
    loop {
        let (mut client, _) = listener.accept().await.unwrap();
        let mut proxy = TcpStream::connect(proxy).await.unwrap();
        tokio::spawn(async move { copy_bidirectional(&mut client, &mut proxy).await });
    }
}
