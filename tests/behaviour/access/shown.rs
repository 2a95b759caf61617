//! What `Debug`, errors, logs and the page show: no secret, and no text that forges a line.

use std::fs;

use axum::body::Body;
use distlock::layer::LockLayer;
use distlock::page::LocksPage;
use distlock::settings::{Credentials, LockClientBuilder};
use distlock::{LockClient, LockKey};
use futures_util::future::join_all;
use http_body_util::BodyExt;
use testkit::{
    MariadbServer, PostgresServer, RedisServer, SentinelOptions, SentinelSetup, ZookeeperServer,
    eventually, patient, postgres_query, ran_in_own_process, server_folder,
};
use tower::ServiceExt;

use crate::access::accounts::{as_app, shop, with_users};
use crate::access::tls::{Authority, TlsServer};
use crate::common::{LONG, LockText, literal, ms};
use crate::logged;

/// In each password and token of these tests.
const MARKER: &str = "sesame";

/// Uses a client that its store `accepts`, and some that it may refuse. Searches all that they show
/// for the marker and for `further` secrets.
async fn assert_nothing_shows(accepts: LockClientBuilder, others: &[String], further: &[&str]) {
    logged::listen();
    let mut shown = vec![format!("{accepts:?}")];
    let locks = accepts.wait(LONG).build().unwrap();
    let guard = locks.on("k").acquire().await.unwrap();
    shown.push(format!("{guard:?}"));
    shown.extend(use_all(&locks).await);
    guard.release().await.unwrap();
    let use_other = async |url: &String| match patient(url).wait(ms(2_000)).build() {
        Ok(locks) => use_all(&locks).await.to_vec(),
        Err(error) => vec![format!("{error} {error:?}")],
    };
    shown.extend(join_all(others.iter().map(use_other)).await.concat());
    assert!(!logged::about("distlock.key").is_empty());
    shown.extend(logged::about(""));
    shown.retain(|text| text.contains(MARKER) || further.iter().any(|it| text.contains(it)));
    assert!(shown.is_empty(), "{shown:#?}");
}

async fn use_all(locks: &LockClient) -> [String; 5] {
    let tried = locks.on("k").try_acquire().await;
    let page = LocksPage::behind_authorisation(locks);
    let request = http::Request::get("/?file=locks.json").body(Body::empty()).unwrap();
    let data = page.clone().oneshot(request).await.unwrap().into_body().collect().await.unwrap();
    let (job, leader) = (locks.job(literal("k")), locks.leader(literal("k")));
    [
        format!("{tried:?} {:?}", tried.as_ref().map_err(ToString::to_string)),
        format!("{:?} {:?}", locks.check().await, locks.inspect(literal("k")).await),
        format!("{locks:?} {:?} {job:?} {leader:?} {:?}", locks.on("k"), locks.stats()),
        format!("{page:?} {:?} {}", LockLayer::new(locks, "k"), locks.address()),
        String::from_utf8(data.to_bytes().into()).unwrap(),
    ]
}

/// `url` with a wrong password, and with a password after a mistyped `?`.
fn mistaken(url: &str) -> Vec<String> {
    let mut urls = vec![url.replace(MARKER, "wrong-sesame")];
    urls.extend(["&", ";", "%20"].map(|sign| format!("{url}{sign}password={MARKER}")));
    urls
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_shows_no_password_token_or_private_key() {
    if ran_in_own_process() {
        return;
    }
    let authority = Authority::new("ours");
    let (ours, theirs) = (authority.issue(&["us"]), authority.issue(&["127.0.0.1"]));
    let server = TlsServer::start_with(&authority, &theirs, "yes", &["--requirepass", MARKER]);
    let client = patient(server.url())
        .credentials(|| async { Ok(Credentials::password(MARKER)) })
        .tls_root_cert(authority.pem())
        .tls_client_cert(&ours.certificate, &ours.key);
    let address = server.server.address();
    let mut others = mistaken(&format!("redis://:{MARKER}@{address}/0"));
    others.push(format!("redis-cluster://:wrong-{MARKER}@{address}"));
    others.push(format!("redisson+redis://:wrong-{MARKER}@{address}"));
    others.push(format!("unix://{}/none&pass={MARKER}", server_folder().path().display()));
    // As PEM, and as the bytes that `Debug` of a slice lists.
    let bytes = format!("{:?}", &ours.key.as_bytes()[..20]).replace(']', "");
    assert_nothing_shows(client, &others, &[ours.key.lines().nth(2).unwrap(), &bytes]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quorum_shows_no_password() {
    if ran_in_own_process() {
        return;
    }
    let servers = [(); 3].map(|()| RedisServer::with_arguments(&["--requirepass", MARKER]));
    let hosts = servers.each_ref().map(|server| server.address().to_string()).join(",");
    let url = format!("redlock://:{MARKER}@{hosts}/0");
    assert_nothing_shows(patient(&url), &mistaken(&url), &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sentinel_shows_no_password() {
    if ran_in_own_process() {
        return;
    }
    let passwords = Some((format!("{MARKER}-1"), format!("{MARKER}-2")));
    let setup = SentinelSetup::with(SentinelOptions { passwords, ..SentinelOptions::default() });
    let url = setup.url();
    let others = [url.replace("me-1", "me"), url.replace("me-2", "me"), url.replace('?', "&")];
    assert_nothing_shows(patient(&url), &others, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "postgres"), ignore = "needs --features postgres")]
async fn postgres_shows_no_password() {
    if ran_in_own_process() {
        return;
    }
    let rules = [("hba.conf", "local all postgres trust\nlocal all all scram-sha-256\n")];
    let server = PostgresServer::start_with(&["listen_addresses=", "hba_file=hba.conf"], &rules);
    let admin = server.url("postgres");
    patient(&admin).build().unwrap().migrate().await.unwrap();
    postgres_query(&admin, &format!("CREATE ROLE app LOGIN SUPERUSER PASSWORD '{MARKER}'"));
    let url = admin.replace("postgres@", &format!("app:{MARKER}@"));
    let mut others = mistaken(&url);
    others.extend(["user", "dbname"].map(|name| format!("{url}?{name}=app;password={MARKER}")));
    others.push(admin.replace("postgres@", &format!("app;password={MARKER}@")));
    assert_nothing_shows(patient(&url), &others, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "mysql"), ignore = "needs --features mysql")]
async fn mysql_shows_no_password() {
    if ran_in_own_process() {
        return;
    }
    let server = MariadbServer::start();
    let url = as_app(&shop(&server, "shop").await, "app");
    let mut others = mistaken(&url);
    others.push(url.replace("/shop", &format!("/shop&password={MARKER}")));
    assert_nothing_shows(patient(&url), &others, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "etcd"), ignore = "needs --features etcd")]
async fn etcd_shows_no_password_or_token() {
    if ran_in_own_process() {
        return;
    }
    let folder = server_folder();
    let key = folder.path().join("key");
    fs::write(&key, "a key that signs tokens").unwrap();
    let tokens = format!("jwt,sign-method=HS256,priv-key={}", key.display());
    let etcd = with_users(&["--auth-token", &tokens]).await;
    let url = format!("etcd://app:p%40ss@{}/distlock", etcd.address(0));
    let mut others = mistaken(&url);
    others.push(url.replace("p%40ss", MARKER));
    // Each JSON web token of etcd begins with the last one.
    assert_nothing_shows(patient(&url), &others, &["p@ss", "p%40ss", "eyJhbGci"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "zookeeper"), ignore = "needs --features zookeeper")]
async fn zookeeper_shows_no_password() {
    if ran_in_own_process() {
        return;
    }
    let server = ZookeeperServer::start();
    let url = format!("zookeeper://app:{MARKER}@{}/locks", server.address());
    let wrong = url.replace(MARKER, "wrong-sesame");
    let others = [format!("{wrong}/more&password={MARKER}"), wrong];
    assert_nothing_shows(patient(&url), &others, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_forges_no_line_of_a_log() {
    if ran_in_own_process() {
        return;
    }
    logged::listen();
    let (locks, key) = (LockClient::in_memory(), "a\nERROR forged\u{1b}[2J\u{2028}");
    let leading = tokio::spawn(locks.leader(literal(key)).run(|_| std::future::pending::<()>()));
    eventually("it leads", LONG, async || !logged::about("leading").is_empty()).await;
    leading.abort();

    assert!(logged::about("leading")[0].contains(r"a\nERROR forged\u{1b}[2J\u{2028}"));
    for sign in ["\n", "\u{1b}", "\u{2028}"] {
        assert_eq!(logged::about(sign), [""; 0]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn huge_key_is_cut_wherever_it_is_shown() {
    if ran_in_own_process() {
        return;
    }
    logged::listen();
    let locks = LockClient::in_memory();
    let roomy = LockClient::builder().url("memory:").max_key_bytes(usize::MAX).build().unwrap();
    let huge = "é".repeat(100_000);
    let _guard = roomy.on(&huge).acquire().await.unwrap();
    let mut errors = vec![roomy.on(&huge).wait(ms(1)).acquire().await.unwrap_err()];
    let mut shown = Vec::new();
    for key in [huge.clone(), format!("<{huge}>")].map(LockKey::literal) {
        shown.push(format!("{key:?} {:?}", locks.lock(&key)));
        errors.push(locks.lock(&key).acquire().await.unwrap_err());
        errors.push(locks.leader(&key).run(|_| async {}).await.unwrap_err());
    }

    assert_eq!(errors[0].key(), Some(&*huge));
    shown.extend(errors.iter().flat_map(|error| [error.to_string(), format!("{error:?}")]));
    shown.extend(logged::about("ERROR"));
    for text in shown {
        assert!(text.contains("éé") && text.len() < 20_000, "{} bytes", text.len());
    }
}
