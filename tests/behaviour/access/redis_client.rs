//! A client of the crate `redis` as the address of the store.

use distlock::{LockClient, LockErrorKind};
use redis::ConnectionAddr;
use testkit::RedisServer;

use super::tls::Authority;
use crate::common::{LONG, LockText};

/// A client with TLS settings of its own. Certificates would need a TLS feature of `redis`.
fn insecure_client(server: &RedisServer) -> redis::Client {
    let (host, port) = ("127.0.0.1".to_owned(), server.port());
    let address = ConnectionAddr::TcpTls { host, port, insecure: true, tls_params: None };
    redis::Client::open(address).unwrap()
}

fn names_the_remedy(text: &str) -> bool {
    text.contains("url(") && text.contains("tls_root_cert")
}

#[tokio::test]
async fn own_tls_settings_fail_a_call_with_the_remedy() {
    let servers = [(); 3].map(|()| RedisServer::start());
    let single = LockClient::builder().redis_client(insecure_client(&servers[0]));
    let quorum = LockClient::builder().quorum(servers.iter().map(insecure_client));

    for builder in [single, quorum] {
        let error = builder.wait(LONG).build().unwrap().on("stock").acquire().await.unwrap_err();

        assert!(names_the_remedy(&error.to_string()) && !error.is_retryable(), "{error}");
    }
}

#[test]
fn own_tls_settings_beside_a_root_certificate_are_refused_with_the_remedy() {
    let builder = LockClient::builder().redis_client(insecure_client(&RedisServer::shared()));

    let error = builder.tls_root_cert(Authority::new("own").pem()).build().unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::Config);
    assert!(names_the_remedy(&error.to_string()), "{error}");
}
