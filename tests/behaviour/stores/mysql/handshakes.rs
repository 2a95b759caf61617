//! Handshakes that distlock breaks off. After too many, the server blocks every program on our host.
//!
//! The server exempts loopback from that, so these tests count the connections at a proxy.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Instant;

use distlock::LockClient;
use distlock::settings::{Credentials, LockClientBuilder};
use testkit::{MariadbServer, Proxy, eventually, free_port, patient};

use super::shop;
use super::tls::TlsServer;
use crate::access::tls::Authority;
use crate::common::{LONG, LockText};

fn address(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

fn with_tls(proxy: &Proxy) -> LockClientBuilder {
    let port = proxy.address().port();
    patient(format!("mysql://app:sesame@localhost:{port}/shop?ssl-mode=REQUIRED"))
}

/// Makes as many calls as would get a host blocked. Each must fail for this `reason`.
async fn assert_backs_off(locks: &LockClient, proxy: &Proxy, reason: &str) {
    let (start, before) = (Instant::now(), proxy.connections());
    for _ in 0..100 {
        let error = locks.on("k").try_acquire().await.unwrap_err();
        let text = error.to_string();
        assert!(text.contains(reason) && !text.contains("closure"), "{text}");
        assert!(!error.is_retryable(), "{text}");
    }
    let handshakes = proxy.connections() - before;
    let seconds = usize::try_from(start.elapsed().as_secs()).unwrap();
    assert!(handshakes <= seconds + 3, "{handshakes} handshakes in {seconds} s");
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_certificate_is_retried_after_a_pause_until_it_is_replaced() {
    let (untrusted, trusted) = (TlsServer::start().await, TlsServer::start().await);
    let proxy = Proxy::blind(address(untrusted.port));
    let builder = || with_tls(&proxy).tls_root_cert(trusted.authority.pem());
    let with_closure = builder().credentials(|| async { Ok(Credentials::password("sesame")) });
    let clients = [builder(), with_closure].map(|builder| builder.build().unwrap());
    for locks in &clients {
        assert_backs_off(locks, &proxy, "the certificate of").await;
    }

    proxy.lead_to(address(trusted.port));

    for locks in &clients {
        let is_granted = async || locks.on("k").run(|_| async {}).await.is_ok();
        eventually("the new certificate is accepted", LONG, is_granted).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn server_that_lacks_tls_is_retried_after_a_pause() {
    let port = free_port();
    let _server = MariadbServer::start_on(Some(port));
    let proxy = Proxy::blind(address(port));
    let locks = with_tls(&proxy).tls_root_cert(Authority::new("ours").pem()).build().unwrap();

    assert_backs_off(&locks, &proxy, "does not support TLS").await;
}

/// The server does not count this refusal against the host.
#[tokio::test(flavor = "multi_thread")]
async fn missing_database_causes_no_pause() {
    let server = MariadbServer::shared();
    let locks = patient(server.url("created_late")).build().unwrap();
    let error = locks.on("k").try_acquire().await.unwrap_err().to_string();
    assert!(error.contains("Unknown database") && !error.contains("backs off"), "{error}");

    shop(server, "created_late").await;

    locks.on("k").run(|_| async {}).await.unwrap();
}
