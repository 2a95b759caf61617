//! Stores that are built in by a feature.

use crate::kit::{Place, output, text};

/// Runs a command under a lock in this store, and another one beside it.
#[cfg(any(feature = "mysql", feature = "etcd", feature = "zookeeper"))]
#[track_caller]
fn runs_one_at_a_time(place: &Place, url: &str) {
    // Without `DISTLOCK_OWNER`, the inner run does not join the outer hold.
    let script = "env -u DISTLOCK_OWNER distlock run -n $K -- true; echo $?";
    let output = output(place.run("", script).env("DISTLOCK_URL", url));
    assert_eq!((text(&output.stdout).as_str(), output.status.code()), ("124\n", Some(0)));
}

#[cfg(feature = "mysql")]
#[test]
fn mariadb() {
    let place = Place::shared();
    let server = testkit::MariadbServer::start();
    testkit::mysql_query(&server.url("mysql"), "CREATE DATABASE shop");
    let url = server.url("shop");
    let migrated = output(place.distlock("migrate").env("DISTLOCK_URL", &url));
    assert_eq!(migrated.status.code(), Some(0), "{}", text(&migrated.stderr));
    runs_one_at_a_time(&place, &url);
}

#[cfg(feature = "etcd")]
#[test]
fn etcd() {
    let server = testkit::Etcd::shared();
    runs_one_at_a_time(&Place::shared(), &server.url());
}

#[cfg(feature = "zookeeper")]
#[test]
fn zookeeper() {
    let server = testkit::ZookeeperServer::start();
    runs_one_at_a_time(&Place::shared(), &format!("zookeeper://{}/locks", server.address()));
}

#[cfg(not(all(feature = "etcd", feature = "tls")))]
#[test]
fn missing_feature_is_named() {
    let place = Place::shared();
    let url = format!("etcds://{}/", place.server.address());
    let output = output(place.distlock("ls").env("DISTLOCK_URL", url));
    let said = text(&output.stderr);
    let missing = if cfg!(feature = "etcd") { "--features tls" } else { "--features etcd" };
    assert!(said.contains(missing) && output.status.code() == Some(125), "{said}");
}
