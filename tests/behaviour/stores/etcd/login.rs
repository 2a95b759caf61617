//! Logins that lapse while a client runs, and logins by a certificate.

use std::process::Command;
use std::{env, fs};

use testkit::{Etcd, coded, eventually, patient, server_folder};
use tokio::time::sleep;

use super::{assert_release_wakes, client, with_users};
use crate::access::tls::Authority;
use crate::common::{LONG, LockText, PAST_ONE_LEASE, RENEWED, literal, ms, unpolled};

/// The stream of watches keeps the token with which it was opened.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiter_that_comes_after_its_first_login_has_lapsed_is_woken() {
    let etcd = with_users(&["--auth-token-ttl", "1"]).await;
    let url = format!("etcd://app:p%40ss@{}", etcd.address(0));
    let (holder, other) = (unpolled(patient(&url)), unpolled(patient(&url)));
    other.listen();
    let watches = async || etcd.metric("etcd_debugging_mvcc_watcher_total").await == 1.0;
    eventually("it listens", LONG, watches).await;
    // No request extends the login meanwhile, so it expires.
    sleep(ms(4_000)).await;

    let guard = holder.on("k").acquire().await.unwrap();
    let waiting = tokio::spawn(other.on("k").wait(LONG).acquire());
    let waits = async || holder.inspect(literal("k")).await.unwrap().waiting_total() == Some(1);
    eventually("it waits", LONG, waits).await;
    assert_release_wakes(guard, waiting).await;
}

/// Any change of users or roles ends all JSON web tokens, and newer servers check the token of a
/// keep-alive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_outlasts_a_change_of_the_users() {
    let folder = server_folder();
    let key = folder.path().join("key");
    fs::write(&key, "a key that signs tokens").unwrap();
    let tokens = format!("jwt,sign-method=HS256,priv-key={}", key.display());
    let etcd = with_users(&["--auth-token", &tokens]).await;
    let holder = client(format!("etcd://app:p%40ss@{}", etcd.address(0)));
    let guard = holder.on("k").lease(RENEWED).wait(LONG).acquire().await.unwrap();
    let watches = async || etcd.metric("etcd_debugging_mvcc_watcher_total").await == 2.0;
    eventually("it watches its lock", LONG, watches).await;

    etcd.request_as("root", "r", "auth/role/add", r#"{"name":"another"}"#).await;
    sleep(PAST_ONE_LEASE).await;

    assert!(!guard.is_lost());
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_of_the_manual_allow_locks_and_harm_no_other_user() {
    let page = include_str!("../../../../runtime/docs/etcd-and-zookeeper.md");
    let page = testkit::section(page, "etcd");
    let printed = |beginning| page.split('`').find(|code| code.starts_with(beginning)).unwrap();
    let etcd = Etcd::start(&["--bcrypt-cost", "4"]).await;
    let existing = "for user in root app billing; do
            etcdctl user add $user:secret
            etcdctl role add $user
            etcdctl role grant-permission $user readwrite --prefix=true $user/
            etcdctl user grant-role $user $user
            etcdctl put $user/total 1
        done
        etcdctl auth enable";
    run_script(&etcd, None, existing).unwrap();

    run_script(&etcd, Some("root"), printed("sh\n").trim_start_matches("sh\n")).unwrap();
    etcd.begin_restart(0);
    let serves = async || run_script(&etcd, Some("root"), "etcdctl get root/total").is_ok();
    eventually("etcd serves again", LONG, serves).await;

    let url = printed("text\n").trim_start_matches("text\n").trim_end();
    let locks = client(url.replace("e1,e2,e3", &etcd.address(0).to_string()));
    let guard = locks.on("k").lease(LONG).wait(LONG).acquire().await.unwrap();
    let holders = run_script(&etcd, Some("app"), printed("etcdctl get")).unwrap();
    assert!(holders.contains(guard.owner()), "{holders}");
    guard.release().await.unwrap();
    for user in ["app", "billing"] {
        let work =
            format!("etcdctl get --print-value-only {user}/total; etcdctl put {user}/total 2");
        assert_eq!(run_script(&etcd, Some(user), &work).unwrap(), "1\nOK\n");
    }
}

/// Runs a shell script whose `etcdctl` reaches `etcd` as `user`. Returns its output, or its errors.
fn run_script(etcd: &Etcd, user: Option<&str>, script: &str) -> Result<String, String> {
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).env_clear().env("PATH", env::var_os("PATH").unwrap());
    shell.env("ETCDCTL_ENDPOINTS", etcd.address(0).to_string());
    shell.env("ETCDCTL_DIAL_TIMEOUT", "20s").env("ETCDCTL_COMMAND_TIMEOUT", "20s");
    shell.envs(user.map(|user| ("ETCDCTL_USER", format!("{user}:secret"))));
    let output = shell.output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inspecting_a_lock_needs_no_write_permission() {
    let etcd = with_users(&[]).await;
    let range = format!(r#""key":"{}","range_end":"{}""#, coded("distlock/"), coded("distlock0"));
    for (path, body) in [
        ("role/add", r#"{"name":"views"}"#.to_owned()),
        ("role/grant", format!(r#"{{"name":"views","perm":{{"permType":"READ",{range}}}}}"#)),
        ("user/grant", r#"{"user":"guest","role":"views"}"#.to_owned()),
    ] {
        etcd.request_as("root", "r", &format!("auth/{path}"), &body).await;
    }
    let holder = client(format!("etcd://app:p%40ss@{}", etcd.address(0)));
    let guard = holder.on("k").lease(LONG).wait(LONG).acquire().await.unwrap();

    let viewer = patient(format!("etcd://guest:g@{}", etcd.address(0))).read_only().wait(LONG);
    let (owner, _) = viewer.connect().await.unwrap().holder(literal("k")).await.unwrap().unwrap();

    assert_eq!(owner, guard.owner());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_that_asks_for_a_client_certificate_gets_it_or_names_the_setting() {
    let (authority, folder) = (Authority::new("ours"), server_folder());
    let (server, app) = (authority.issue(&["127.0.0.1"]), authority.issue(&["app"]));
    let file = |name: &str, pem: &str| {
        let path = folder.path().join(name);
        fs::write(&path, pem).unwrap();
        format!("--{name}={}", path.display())
    };
    let (_etcd, port) = Etcd::with_tls(&[
        &file("cert-file", &server.certificate),
        &file("key-file", &server.key),
        &file("trusted-ca-file", &authority.pem()),
        "--client-cert-auth",
    ])
    .await;
    let builder = || patient(format!("etcds://127.0.0.1:{port}")).tls_root_cert(authority.pem());

    let known = builder().tls_client_cert(app.certificate, app.key).build().unwrap();
    known.on("k").wait(LONG).acquire().await.unwrap().release().await.unwrap();

    let error = builder().build().unwrap().on("k").acquire().await.unwrap_err();
    assert!(error.to_string().contains("tls_client_cert") && !error.is_retryable(), "{error}");

    let error = client(format!("etcd://127.0.0.1:{port}")).on("k").try_acquire().await.unwrap_err();
    assert!(error.to_string().contains("etcds://"), "{error}");
}
