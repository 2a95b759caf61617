//! `zookeepers://` URLs.

use std::fs;
use std::net::Ipv4Addr;

use distlock::settings::LockClientBuilder;
use testkit::{Proxy, ZookeeperServer, eventually, free_port, patient, server_folder};

use super::{SOON, key, nodes, wait_for_lock};
use crate::access::tls::Authority;

async fn failure(builder: LockClientBuilder) -> (String, bool) {
    let error = builder.build().unwrap().lock(key()).try_acquire().await.unwrap_err();
    (error.to_string(), error.is_retryable())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_passes_on_over_tls_and_each_wrong_certificate_is_named() {
    let (authority, other) = (Authority::new("ours"), Authority::new("theirs"));
    let (identity, app) = (authority.issue(&["127.0.0.1"]), authority.issue(&["app"]));
    let (folder, port) = (server_folder(), free_port());
    let (keys, trusted) = (folder.path().join("keys.pem"), folder.path().join("trusted.pem"));
    fs::write(&keys, identity.key + &identity.certificate).unwrap();
    fs::write(&trusted, authority.pem()).unwrap();
    let settings = format!(
        "secureClientPort={port}\nsecureClientPortAddress=127.0.0.1\n\
         serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n\
         ssl.keyStore.location={}\nssl.trustStore.location={}\n",
        keys.display(),
        trusted.display()
    );
    let server = ZookeeperServer::start_with(&settings, &[]);
    let network = Proxy::blind((Ipv4Addr::LOCALHOST, port).into());
    let at = |host: &str| patient(format!("zookeepers://app:secret@{host}/locks?session=60s"));
    let address = network.address().to_string();
    let trusting = |host: &str| at(host).tls_root_cert(authority.pem());
    let known = |host: &str| trusting(host).tls_client_cert(&*app.certificate, &*app.key);

    let holder = known(&address).wait(SOON).connect().await.unwrap();
    let held = holder.lock(key()).acquire().await.unwrap();
    let waiting = wait_for_lock(&known(&address).build().unwrap());
    nodes(&server, 2).await;
    network.cut();
    eventually("the holder is answered", SOON, async || holder.holder(key()).await.is_ok()).await;
    assert!(!held.is_lost() && !waiting.is_finished());
    held.release().await.unwrap();
    waiting.await.unwrap().0.release().await.unwrap();

    for (builder, remedy) in [
        (at(&address).tls_root_cert(other.pem()), "tls_root_cert"),
        (trusting(&address), "tls_client_cert"),
        (known(&format!("localhost:{port}")), "for another host"),
    ] {
        let (text, is_retryable) = failure(builder).await;
        assert!(text.contains(remedy) && !is_retryable, "{remedy}: {text}");
    }
    // Each connection begins with the next server, so the one that cannot be trusted has its turn.
    let mixed = known(&format!("localhost:{port},{address}")).wait(SOON);
    mixed.connect().await.unwrap().lock(key()).run(|_| async {}).await.unwrap();
    let (text, _) = failure(known(&server.address())).await;
    assert!(text.contains("TLS"), "{text}");
    let (text, _) = failure(patient(format!("zookeeper://{address}"))).await;
    assert!(text.contains("zookeepers://"), "{text}");
}
