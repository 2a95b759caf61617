//! Encrypted connections, asked for in the ways that providers and other drivers write it.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use distlock::LockError;
use distlock::settings::LockClientBuilder;
use tempfile::TempDir;
use testkit::{MariadbServer, free_port, mysql_query as query, patient, server_folder};

use super::{as_app, shop};
use crate::access::tls::{Authority, Identity, with_byte_order_mark};
use crate::common::{LONG, LockText};

/// A server for `localhost` that refuses connections without TLS, but on its socket.
pub(crate) struct TlsServer {
    server: MariadbServer,
    pub(super) port: u16,
    pub(super) authority: Authority,
    files: TempDir,
}

impl TlsServer {
    pub(crate) async fn start() -> Self {
        let (authority, files, port) = (Authority::new("ours"), server_folder(), free_port());
        let identity = authority.issue(&["localhost"]);
        let pems = [("ca", authority.pem()), ("cert", identity.certificate), ("key", identity.key)];
        let settings = pems.map(|(name, pem)| {
            let file = files.path().join(name);
            fs::write(&file, pem).unwrap();
            format!("--ssl-{name}={}", file.display())
        });
        let [ca, cert, key] = settings.each_ref().map(String::as_str);
        let server = MariadbServer::start_with(
            Some(port),
            &[ca, cert, key, "--require-secure-transport=ON"],
        );
        as_app(&shop(&server, "shop").await, "app");
        Self { server, port, authority, files }
    }

    /// A URL with these parameters, in which `FILES` stands for the folder of the certificates.
    pub(crate) fn url(&self, host: &str, parameters: &str) -> String {
        let parameters = parameters.replace("FILES", self.files.path().to_str().unwrap());
        format!("mysql://app:sesame@{host}:{}/shop?{parameters}", self.port)
    }

    fn client(&self, host: &str, parameters: &str) -> LockClientBuilder {
        patient(self.url(host, parameters))
    }

    fn trusting(&self, parameters: &str) -> LockClientBuilder {
        self.client("localhost", parameters).tls_root_cert(self.authority.pem())
    }
}

async fn lock_once(client: LockClientBuilder) -> Result<(), LockError> {
    let client = client.wait(LONG).connect().await?;
    client.migrate().await?;
    client.on("k").fencing().run(|_| async {}).await
}

#[track_caller]
fn assert_says(outcome: Result<(), LockError>, words: &str) {
    let error = outcome.expect_err(words).to_string();
    assert!(error.contains(words) && !error.contains("sesame"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_way_to_ask_for_tls_gets_it() {
    let server = TlsServer::start().await;
    for parameters in [
        "ssl-mode=REQUIRED",
        "ssl-mode=PREFERRED",
        "ssl-mode=VERIFY_CA",
        "sslMode=VERIFY_IDENTITY",
        "sslmode=require",
        "sslaccept=strict",
        r#"ssl={"rejectUnauthorized":true}"#,
        "ssl=true",
        "tls=true&interpolateParams=true",
        "useSSL=true&requireSSL=false",
        "useSSL=true&verifyServerCertificate=false",
        "require_ssl=true",
    ] {
        lock_once(server.trusting(parameters)).await.expect(parameters);
    }
    for parameters in [
        "ssl-mode=VERIFY_IDENTITY&ssl-ca=FILES/ca",
        "ssl_ca=FILES/ca&ssl_verify_cert=true&ssl_verify_identity=true",
        "sslcert=FILES/ca&sslaccept=strict&connection_limit=5",
    ] {
        lock_once(server.client("localhost", parameters)).await.expect(parameters);
    }

    // The certificate is checked however little the URL asks for.
    for parameters in ["ssl-mode=PREFERRED", "ssl-mode=REQUIRED", "tls=skip-verify"] {
        let strange =
            server.client("localhost", parameters).tls_root_cert(Authority::new("x").pem());
        assert_says(lock_once(strange).await, "tls_root_cert");
    }
    let by_address = server.client("127.0.0.1", "ssl-ca=FILES/ca");
    assert_says(lock_once(by_address).await, "is for another host");
    assert_says(lock_once(server.client("localhost", "")).await, "ssl-mode=REQUIRED");

    query(&server.server.url("mysql"), "ALTER USER app@localhost REQUIRE X509");
    assert_says(lock_once(server.trusting("ssl=true")).await, "client certificate");
    lock_once(server.trusting("ssl-cert=FILES/cert&ssl-key=FILES/key")).await.unwrap();
    let ours = server.authority.issue(&["app"]);
    let given = server.trusting("ssl=true").tls_client_cert(&ours.certificate, &ours.key);
    lock_once(given).await.unwrap();
    let old = server.authority.issue_version_1();
    let old = server.trusting("ssl=true").tls_client_cert(old.certificate, old.key);
    assert_says(lock_once(old).await, "the client certificate is of X.509 version 1");
    let asked = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&asked);
    let ask = move || {
        count.fetch_add(1, Ordering::Relaxed);
        Ok((ours.certificate.clone().into_bytes(), ours.key.clone().into_bytes()))
    };
    lock_once(server.trusting("ssl=true").tls_client_cert_from(ask)).await.unwrap();
    assert!(asked.load(Ordering::Relaxed) >= 2, "it is asked for each connection");

    let save = |identity: Identity| {
        fs::write(server.files.path().join("app.crt"), identity.certificate).unwrap();
        fs::write(server.files.path().join("app.key"), identity.key).unwrap();
    };
    save(Authority::new("former").issue(&["app"]));
    let renewed = server.trusting("ssl-cert=FILES/app.crt&ssl-key=FILES/app.key").build().unwrap();
    let next = server.authority.issue(&["app"]);
    fs::write(server.files.path().join("app.crt"), &next.certificate).unwrap();
    let half_renewed = renewed.on("k").try_acquire().await.unwrap_err();
    assert!(half_renewed.is_retryable(), "{half_renewed}");
    save(next);
    renewed.on("k").run(|_| async {}).await.expect("the files are read for each connection");
}

#[tokio::test(flavor = "multi_thread")]
async fn server_without_tls_is_used_only_if_tls_is_merely_preferred() {
    let port = free_port();
    let server = MariadbServer::start_on(Some(port));
    as_app(&shop(&server, "shop").await, "app");
    let client = |mode: &str| {
        let url = format!("mysql://localhost:{port}/shop?user=app&password=sesame&ssl-mode={mode}");
        patient(url).tls_root_cert(Authority::new("ours").pem())
    };

    lock_once(client("PREFERRED")).await.unwrap();
    assert_says(lock_once(client("REQUIRED")).await, "does not support TLS");
}

/// On this store the driver parses the PEM again.
#[tokio::test(flavor = "multi_thread")]
async fn pem_with_a_byte_order_mark_is_read_whole() {
    let server = TlsServer::start().await;
    query(&server.server.url("mysql"), "ALTER USER app@localhost REQUIRE X509");
    let Identity { certificate, key } = server.authority.issue(&["app"]);
    let bundle = server.authority.pem() + &Authority::new("theirs").pem();
    for (name, pem) in [("bundle", bundle), ("app.crt", certificate), ("app.key", key)] {
        fs::write(server.files.path().join(name), with_byte_order_mark(&pem)).unwrap();
    }

    let files = "ssl-ca=FILES/bundle&ssl-cert=FILES/app.crt&ssl-key=FILES/app.key";
    lock_once(server.client("localhost", files)).await.unwrap();
}
