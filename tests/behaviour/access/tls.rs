//! TLS connections: with a private CA, with a client certificate, and with errors in either.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use distlock::settings::LockClientBuilder;
use distlock::{LockClient, LockErrorKind};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, SigningKey, date_time_ymd,
};
use tempfile::TempDir;
use testkit::{RedisServer, eventually, free_port, patient, server_folder, unique_key};

use crate::common::{LONG, LockText, queued_at};

/// A certificate authority.
pub(crate) struct Authority(CertifiedIssuer<'static, KeyPair>);

/// A certificate and its key, in PEM.
pub(crate) struct Identity {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

impl Authority {
    pub(crate) fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    pub(crate) fn pem(&self) -> String {
        self.0.pem()
    }

    /// The authority's own certificate, which no server should present.
    fn identity(&self) -> Identity {
        Identity { certificate: self.pem(), key: self.0.key().serialize_pem() }
    }

    /// A certificate for these names and addresses.
    pub(crate) fn issue(&self, names: &[&str]) -> Identity {
        let names: Vec<_> = names.iter().map(ToString::to_string).collect();
        self.sign(CertificateParams::new(names).unwrap())
    }

    /// A certificate for 127.0.0.1 that is valid only in `year`.
    fn issue_for_year(&self, year: i32) -> Identity {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.not_before = date_time_ymd(year, 1, 1);
        params.not_after = date_time_ymd(year, 12, 31);
        self.sign(params)
    }

    fn sign(&self, mut params: CertificateParams) -> Identity {
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.0).unwrap().pem();
        Identity { certificate, key: key.serialize_pem() }
    }

    /// A certificate of X.509 version 1, as `openssl x509 -req` made them before OpenSSL 3.2.
    pub(crate) fn issue_version_1(&self) -> Identity {
        let key = KeyPair::generate().unwrap();
        let modern = CertificateParams::default().signed_by(&key, &self.0).unwrap();
        let parts = der_parts(modern.der());
        // Without the version, which comes first, and whatever follows the public key.
        let signed = der(0x30, &der_parts(parts[0])[1..7].concat());
        let signature = der(0x03, &[&[0], &*self.0.key().sign(&signed).unwrap()].concat());
        let certificate = der(0x30, &[&signed, parts[1], &signature].concat());
        let certificate = pem::encode(&pem::Pem::new("CERTIFICATE", certificate));
        Identity { certificate, key: key.serialize_pem() }
    }
}

fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, low @ ..0x80] => vec![low],
        [0, low] => vec![0x81, low],
        [high, low] => vec![0x82, high, low],
    };
    [&[tag], &*length, content].concat()
}

/// The elements of a sequence in DER, each with its header.
fn der_parts(sequence: &[u8]) -> Vec<&[u8]> {
    let sizes = |bytes: &[u8]| match *bytes {
        [_, 0x81, low, ..] => (3, usize::from(low)),
        [_, 0x82, high, low, ..] => (4, usize::from(u16::from_be_bytes([high, low]))),
        _ => (2, usize::from(bytes[1])),
    };
    let (mut rest, mut parts) = (&sequence[sizes(sequence).0..], Vec::new());
    while !rest.is_empty() {
        let (header, content) = sizes(rest);
        parts.push(rest.split_off(..header + content).unwrap());
    }
    parts
}

/// A server with TLS on `port`, and a plaintext port for the test itself.
pub(crate) struct TlsServer {
    pub(crate) server: Arc<RedisServer>,
    pub(crate) port: u16,
    /// The `redis-server` arguments for its certificates.
    settings: Vec<String>,
    _files: TempDir,
}

impl TlsServer {
    /// Starts a server. `clients` says whether clients must present a certificate.
    pub(crate) fn start(authority: &Authority, identity: &Identity, clients: &str) -> Self {
        Self::start_with(authority, identity, clients, &[])
    }

    pub(crate) fn start_with(
        authority: &Authority,
        identity: &Identity,
        clients: &str,
        further: &[&str],
    ) -> Self {
        let files = server_folder();
        let file = |name: &str, text: &str| {
            let path = files.path().join(name);
            fs::write(&path, text).unwrap();
            path.to_str().unwrap().to_owned()
        };
        let port = free_port();
        let settings = [
            "--tls-ca-cert-file".to_owned(),
            file("ca.crt", &authority.pem()),
            "--tls-cert-file".to_owned(),
            file("us.crt", &identity.certificate),
            "--tls-key-file".to_owned(),
            file("us.key", &identity.key),
            "--tls-auth-clients".to_owned(),
            clients.to_owned(),
        ];
        let own = ["--tls-port".to_owned(), port.to_string()];
        let arguments = own.iter().chain(&settings).map(String::as_str);
        let arguments: Vec<&str> = arguments.chain(further.iter().copied()).collect();
        let server = Arc::new(RedisServer::with_arguments(&arguments));
        Self { server, port, settings: settings.to_vec(), _files: files }
    }

    /// Starts a sentinel that watches over this server, with the server's certificate. Returns it
    /// and its TLS port.
    fn sentinel(&self) -> (RedisServer, u16) {
        let port = free_port();
        let text = format!("sentinel monitor orders 127.0.0.1 {} 1\n", self.port);
        let own =
            ["--tls-replication".to_owned(), "yes".into(), "--tls-port".into(), port.to_string()];
        let arguments: Vec<_> = own.iter().chain(&self.settings).map(String::as_str).collect();
        (RedisServer::sentinel(free_port(), &text, &arguments), port)
    }

    pub(crate) fn url(&self) -> String {
        format!("rediss://127.0.0.1:{}/", self.port)
    }
}

fn trusting(url: &str, authority: &Authority) -> LockClientBuilder {
    patient(url).tls_root_cert(authority.pem())
}

async fn refused(builder: LockClientBuilder) -> String {
    let error = builder.connect().await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
    error.to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_passes_on_over_tls_with_a_private_authority() {
    let authority = Authority::new("ours");
    let server = TlsServer::start(&authority, &authority.issue(&["127.0.0.1"]), "no");
    let [first, second] = [(); 2].map(|()| trusting(&server.url(), &authority).build().unwrap());
    let key = unique_key("tls");
    let guard = first.on(&key).acquire().await.unwrap();
    let waiter = tokio::spawn({
        let key = key.clone();
        async move { second.on(&key).wait(Duration::from_secs(20)).acquire().await }
    });
    queued_at(&server.server, &key, 1).await;
    guard.release().await.unwrap();
    waiter.await.unwrap().unwrap().release().await.unwrap();

    // And again after the connection is gone.
    let mut administrator = server.server.connection().await;
    let mut kill = redis::cmd("CLIENT");
    kill.arg("KILL").arg("TYPE").arg("normal").exec_async(&mut administrator).await.unwrap();
    first.on(&key).acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificate_that_has_expired_or_is_not_valid_yet_is_refused() {
    let authority = Authority::new("ours");
    for year in [2001, 3001] {
        let server = TlsServer::start(&authority, &authority.issue_for_year(year), "no");

        let error = refused(trusting(&server.url(), &authority)).await;

        assert!(error.contains("has expired or is not valid yet"), "{year}: {error}");
        assert!(error.contains("renew it, or check this machine's clock"), "{year}: {error}");
    }
}

/// `pem` as some editors on Windows save it.
pub(crate) fn with_byte_order_mark(pem: &str) -> String {
    format!("\u{feff}{}", pem.replace('\n', "\r\n"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pem_with_a_byte_order_mark_is_read_whole() {
    let authority = Authority::new("ours");
    let server = TlsServer::start(&authority, &authority.issue(&["127.0.0.1"]), "yes");
    let Identity { certificate, key } = authority.issue(&["us"]);
    let pems = [authority.pem(), Authority::new("theirs").pem(), certificate, key];
    let [ours, theirs, certificate, key] = pems.map(|pem| with_byte_order_mark(&pem));

    // `cat` makes a bundle that has the mark of each file.
    for roots in [format!("{ours}{theirs}"), format!("{theirs}{ours}"), ours] {
        let builder = patient(server.url()).tls_root_cert(roots);
        builder.tls_client_cert(&certificate, &key).connect().await.unwrap();
    }
}

/// The URL's TLS setting applies to every node, including addresses that the cluster announces.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_of_a_cluster_are_spoken_to_over_tls() {
    let authority = Authority::new("ours");
    let identity = authority.issue(&["127.0.0.1"]);
    let server = TlsServer::start_with(
        &authority,
        &identity,
        "no",
        &["--cluster-enabled", "yes", "--tls-cluster", "yes"],
    );
    let mut administrator = server.server.connection().await;
    let mut give = redis::cmd("CLUSTER");
    // List every slot: Redis 6.2 has no `ADDSLOTSRANGE`.
    give.arg("ADDSLOTS")
        .arg(Vec::from_iter(0..16_384))
        .exec_async(&mut administrator)
        .await
        .unwrap();
    eventually("the cluster is ready", Duration::from_secs(20), async || {
        let mut ask = redis::cmd("CLUSTER");
        let info: String = ask.arg("INFO").query_async(&mut administrator).await.unwrap();
        info.contains("cluster_state:ok")
    })
    .await;
    let url = server.url().replace("rediss://", "rediss-cluster://");
    let [first, second] = [(); 2].map(|()| trusting(&url, &authority).build().unwrap());
    let key = unique_key("tls");
    let guard = first.on(&key).acquire().await.unwrap();
    let waiter = tokio::spawn({
        let key = key.clone();
        async move { second.on(&key).wait(Duration::from_secs(20)).acquire().await }
    });
    queued_at(&server.server, &key, 1).await;
    guard.release().await.unwrap();
    waiter.await.unwrap().unwrap().release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_proves_who_it_is_where_it_has_to() {
    let (authority, other) = (Authority::new("ours"), Authority::new("theirs"));
    let server = TlsServer::start(&authority, &authority.issue(&["127.0.0.1"]), "yes");
    let builder = || trusting(&server.url(), &authority);
    let ours = authority.issue(&["us"]);

    let locks = builder().tls_client_cert(&ours.certificate, &ours.key).connect().await.unwrap();
    locks.on(&unique_key("tls")).acquire().await.unwrap().release().await.unwrap();

    let text = refused(builder()).await;
    assert!(text.contains("asks for a client certificate"), "{text}");
    let theirs = other.issue(&["us"]);
    let text = refused(builder().tls_client_cert(&theirs.certificate, &theirs.key)).await;
    assert!(text.contains("rejected the client certificate"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificate_of_version_1_serves_a_client_and_is_explained_for_a_server() {
    let authority = Authority::new("ours");
    let (old, other) = (authority.issue_version_1(), authority.issue_version_1());
    let server = TlsServer::start(&authority, &authority.issue(&["127.0.0.1"]), "yes");
    let with_key = |key| trusting(&server.url(), &authority).tls_client_cert(&old.certificate, key);

    let locks = with_key(&old.key).connect().await.unwrap();
    locks.on(&unique_key("tls")).acquire().await.unwrap().release().await.unwrap();

    let error = with_key(&other.key).build().unwrap_err();
    assert!(error.to_string().contains("do not match"), "{error}");

    let text = refused(trusting(&TlsServer::start(&authority, &old, "no").url(), &authority)).await;
    assert!(text.contains("version 1") && text.contains("subjectAltName"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn untrusted_server_is_refused_with_the_remedy() {
    let (authority, other) = (Authority::new("ours"), Authority::new("theirs"));
    let server = TlsServer::start(&authority, &authority.issue(&["127.0.0.1"]), "no");
    let by_name = server.url().replace("127.0.0.1", "localhost");
    let in_clear = format!("rediss://127.0.0.1:{}/", server.server.port());
    let self_signed = TlsServer::start(&authority, &authority.identity(), "no");
    for (builder, told) in [
        (trusting(&self_signed.url(), &authority), "-addext basicConstraints=critical,CA:FALSE"),
        (LockClient::builder().url(server.url().replace("rediss", "redis")), "write rediss://"),
        (trusting(&server.url(), &other), "untrusted issuer"),
        (trusting(&by_name, &authority), "is for another host"),
        (
            trusting(&in_clear, &authority).connect_timeout(Duration::from_secs(1)),
            "check that the server uses TLS on this port",
        ),
    ] {
        let text = refused(builder).await;
        assert!(text.contains(told), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sentinels_and_servers_are_spoken_to_over_tls() {
    let (authority, other) = (Authority::new("ours"), Authority::new("theirs"));
    let server = TlsServer::start(&authority, &authority.issue(&["127.0.0.1"]), "no");
    let (_sentinel, port) = server.sentinel();
    let url = format!("rediss-sentinel://127.0.0.1:{port}/orders");
    let builder = || trusting(&url, &authority);
    eventually("the sentinel is up", Duration::from_secs(20), async || {
        builder().connect().await.is_ok()
    })
    .await;
    let locks = builder().build().unwrap();
    locks.on(&unique_key("tls")).acquire().await.unwrap().release().await.unwrap();

    let text = refused(trusting(&url, &other)).await;
    assert!(text.contains("(a sentinel) is signed by an untrusted issuer"), "{text}");
}

#[test]
fn certificates_that_cannot_be_used_are_refused_before_anything_is_connected() {
    let authority = Authority::new("ours");
    let [ours, others] = [(); 2].map(|()| authority.issue(&["us"]));
    let builder = || LockClient::builder().url("rediss://127.0.0.1/");
    for (builder, told) in [
        (builder().tls_root_cert("nothing"), "tls_root_cert has no certificate"),
        (builder().tls_root_cert(&ours.key), "tls_root_cert has no certificate"),
        (
            trusting("rediss://127.0.0.1/", &authority)
                .tls_client_cert(&ours.certificate, &ours.certificate),
            "tls_client_cert has no PEM-encoded private key",
        ),
        (
            trusting("rediss://127.0.0.1/", &authority)
                .tls_client_cert(&ours.certificate, &others.key),
            "do not match",
        ),
        (trusting("redis://127.0.0.1/", &authority), "write rediss://"),
    ] {
        let error = builder.build().unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Config);
        assert!(error.to_string().contains(told), "{error}");
        assert!(!format!("{error:?}").contains("PRIVATE KEY"), "{error:?}");
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "etcd"), ignore = "needs --features etcd")]
async fn etcd_is_reached_over_tls_by_those_who_trust_it() {
    use testkit::Etcd;

    let (authority, other) = (Authority::new("ours"), Authority::new("another"));
    let identity = authority.issue(&["127.0.0.1"]);
    let folder = server_folder();
    let [certificate, key] =
        [("cert", identity.certificate), ("key", identity.key)].map(|(name, pem)| {
            let path = folder.path().join(name);
            fs::write(&path, pem).unwrap();
            path.display().to_string()
        });
    let (_etcd, port) = Etcd::with_tls(&["--cert-file", &certificate, "--key-file", &key]).await;
    let secured =
        |pem: String| patient(format!("etcds://127.0.0.1:{port}")).wait(LONG).tls_root_cert(pem);

    let client = secured(authority.pem()).build().unwrap();
    client.on("k").acquire().await.unwrap().release().await.unwrap();

    let stranger = secured(other.pem()).build().unwrap();
    let error = stranger.on("k").acquire().await.unwrap_err();
    assert!(error.to_string().contains("tls_root_cert") && !error.is_retryable(), "{error}");
    let clear = LockClient::builder().url("etcd://h").tls_root_cert(authority.pem()).build();
    assert!(clear.unwrap_err().to_string().contains("etcds://"));
}
