//! Settings as people type and paste them.

use distlock::LockClient;
use testkit::ran_in_own_process;

use crate::logged;

/// What building a client for `url` logs as a warning or an error. Building does not connect.
fn logged_for(url: &str) -> Vec<String> {
    logged::take();
    LockClient::builder().url(url).build().expect(url);
    logged::warnings()
}

#[track_caller]
fn assert_odd_paths_are_logged(start: &str, odd: &[&str]) {
    logged::listen();
    for path in ["/locks ?connect_timeout=5", "/locks /", "/lo\u{200b}cks"].iter().chain(odd) {
        let told = logged_for(&format!("{start}{path}"));
        let is_told = |line: &str| line.starts_with("ERROR") && line.contains("stop all instances");
        assert!(matches!(&told[..], [line] if is_told(line)), "{path:?}: {told:?}");
    }
    for path in ["/locks \r\n", "/my%20locks", "/my locks", "/locks%20%23", "/a%E2%80%8B", "/锁"] {
        assert_eq!(logged_for(&format!("{start}{path}")), [""; 0], "{path:?}");
    }
}

mod odd_path_is_logged_as_an_error {
    use super::*;

    #[tokio::test]
    #[cfg(target_os = "linux")]
    async fn file() {
        if ran_in_own_process() {
            return;
        }
        let folder = testkit::server_folder();
        let start = format!("file://{}", folder.path().display());
        assert_odd_paths_are_logged(&start, &[]);

        // The locks stay where they were, which is also where the encoded path has them.
        let [odd, encoded, clean] = ["a\u{200b}", "a%E2%80%8B", "a"]
            .map(|name| LockClient::builder().url(format!("{start}/{name}")).build().unwrap());
        let key = distlock::LockKey::literal("k");
        let _guard = odd.lock(&key).acquire().await.unwrap();
        assert!(encoded.lock(&key).try_acquire().await.unwrap().is_none());
        assert!(clean.lock(&key).try_acquire().await.unwrap().is_some());
    }

    #[test]
    #[cfg_attr(not(feature = "etcd"), ignore = "needs --features etcd")]
    fn etcd() {
        if !ran_in_own_process() {
            assert_odd_paths_are_logged("etcd://h", &[]);
        }
    }

    #[test]
    #[cfg_attr(not(feature = "zookeeper"), ignore = "needs --features zookeeper")]
    fn zookeeper() {
        if !ran_in_own_process() {
            assert_odd_paths_are_logged("zookeeper://h", &["/locks # live", "/locks ?session=5s"]);
            assert_eq!(logged_for("zookeeper://h/locks#1"), [""; 0]);
        }
    }
}

#[test]
fn namespace_with_a_character_of_no_width_is_logged_as_an_error() {
    if ran_in_own_process() {
        return;
    }
    logged::listen();
    for sign in "\u{200c}\u{200d}\u{200e}\u{200f}\u{2060}\u{ad}\u{61c}".chars() {
        LockClient::builder().url("memory:").namespace(format!("sh{sign}op")).build().unwrap();
        let told = logged::about(&format!("sh{}op", sign.escape_unicode()));
        assert!(matches!(&told[..], [line] if line.starts_with("ERROR")), "{sign:?}: {told:?}");
    }
}

#[test]
fn what_precedes_the_scheme_is_named() {
    for (url, cause) in [
        ("\"redis://:PW@db\"", "begins with a quote"),
        (" 'redis://:PW@db'", "begins with a quote"),
        ("“redis://:PW@db”", "begins with a quote"),
        ("\u{feff}redis://:PW@db", "byte order mark"),
        ("\u{200b}redis://:PW@db", "invisible character"),
    ] {
        let error = LockClient::builder().url(url).build().unwrap_err().to_string();
        assert!(error.contains(cause) && !error.contains("PW"), "{url}: {error}");
    }
}

#[test]
fn bare_path_is_refused_with_the_urls_for_a_socket_and_a_folder() {
    for path in ["/run/PW.sock", " /run/redis.sock?password=a:PW", "./PW.sock", "~/PW"] {
        let error = LockClient::builder().url(path).build().unwrap_err().to_string();
        assert!(error.contains("unix:///") && error.contains("file:///"), "{path}: {error}");
        assert!(!error.contains("PW"), "{error}");
    }
}

const NO_DURATION: &str = "connect_timeout is not a duration such as 5s";

#[test]
fn connect_timeout_that_is_no_duration_is_a_warning_without_the_value() {
    if ran_in_own_process() {
        return;
    }
    logged::listen();
    for url in [
        "redis://db/?connect_timeout=5S",
        "redis://db/?password=PW&connect_timeout=5S",
        "redlock://a,b,c/?connect_timeout=5;password=PW",
    ] {
        let told = logged_for(url);
        assert!(matches!(&told[..], [line] if line.starts_with("WARN")), "{url}: {told:?}");
        assert!(told[0].contains(NO_DURATION), "{told:?}");
        assert!(!told[0].contains("5S") && !told[0].contains("PW"), "{told:?}");
    }
}

#[test]
#[cfg_attr(not(feature = "full"), ignore = "needs every driver: --features full")]
fn stores_that_refuse_unused_parameters_say_what_is_wrong_with_connect_timeout() {
    for start in ["etcd://h", "zookeeper://h"] {
        let builder = LockClient::builder().url(format!("{start}/locks?connect_timeout=5S"));
        let error = builder.build().unwrap_err().to_string();
        assert!(error.contains(NO_DURATION) && !error.contains("5S"), "{error}");
    }
}

const NEEDS_A_UNIT: &str = "response_timeout is not a duration with a unit";

/// In the URLs of other programs, a bare number may mean milliseconds.
#[test]
fn response_timeout_without_a_unit_is_a_warning_that_asks_for_one() {
    if ran_in_own_process() {
        return;
    }
    logged::listen();
    for url in [
        "redis://db/?response_timeout=3000",
        "redis://db/?password=PW&response_timeout=0s",
        "redlock://a,b,c/?response_timeout=3;password=PW",
    ] {
        let told = logged_for(url);
        assert!(matches!(&told[..], [line] if line.starts_with("WARN")), "{url}: {told:?}");
        assert!(told[0].contains(NEEDS_A_UNIT) && !told[0].contains("PW"), "{told:?}");
    }
}

#[test]
#[cfg_attr(not(feature = "full"), ignore = "needs every driver: --features full")]
fn every_store_takes_a_response_timeout_only_with_a_unit() {
    if ran_in_own_process() {
        return;
    }
    logged::listen();
    let warning =
        ["redis-cluster://h/", "redis-sentinel://h/main", "postgres://h/db", "mysql://h/db"];
    let refusing = ["etcd://h/locks", "zookeeper://h/locks"];
    for start in warning.iter().chain(&refusing) {
        assert_eq!(logged_for(&format!("{start}?response_timeout=3s")), [""; 0], "{start}");
    }
    for start in warning {
        let told = logged_for(&format!("{start}?response_timeout=3"));
        assert!(matches!(&told[..], [line] if line.contains(NEEDS_A_UNIT)), "{start}: {told:?}");
    }
    for start in refusing {
        let builder = LockClient::builder().url(format!("{start}?response_timeout=3"));
        let error = builder.build().unwrap_err().to_string();
        assert!(error.contains(NEEDS_A_UNIT), "{error}");
    }
}
