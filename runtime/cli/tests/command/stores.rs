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
fn mysql() {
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

#[cfg(all(
    feature = "cluster",
    feature = "etcd",
    feature = "mysql",
    feature = "sentinel",
    feature = "zookeeper"
))]
mod healthy {
    use std::process::Stdio;

    use testkit::Deployment;

    use crate::kit::{Place, code, text};

    macro_rules! tests {
        ($($name:ident)+) => {$(
            #[test]
            fn $name() {
                long_lease_runs_its_command_and_says_nothing(stringify!($name));
            }
        )+};
    }

    tests!(cluster etcd file mysql postgres quorum redis redisson sentinel zookeeper);

    /// The commands contend for one key, and each outlasts a renewal on ZooKeeper.
    fn long_lease_runs_its_command_and_says_nothing(name: &str) {
        let (place, deployment) = (Place::shared(), Deployment::start(name));
        let urls = deployment.urls();
        if matches!(name, "mysql" | "postgres") {
            assert_eq!(code(place.distlock("migrate").env("DISTLOCK_URL", &urls[0])), 0);
        }

        let start = |url| {
            let mut run = place.run("--lease 1h", "sleep 2");
            run.env("DISTLOCK_URL", url).stderr(Stdio::piped()).spawn().unwrap()
        };
        let runs: Vec<_> = urls.iter().chain(urls.first()).map(start).collect();

        for run in runs {
            let output = run.wait_with_output().unwrap();
            assert_eq!((output.status.code(), &*text(&output.stderr)), (Some(0), ""));
        }
    }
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
