//! Settings as people type and paste them.

use distlock::{LockClient, LockErrorKind, LockKey};
use testkit::ran_in_own_process;

use crate::logged;

/// What building a client for `url` logs as a warning or an error. Building does not connect.
fn logged_for(url: &str) -> Vec<String> {
    logged::take();
    LockClient::builder().url(url).build().expect(url);
    logged::warnings()
}

/// Why no client can be built for `url`. The text must not show the password `PW`.
#[track_caller]
fn refusal_of(url: &str) -> String {
    let error = LockClient::builder().url(url).build().expect_err(url);
    assert_eq!(error.kind(), LockErrorKind::Config, "{url}");
    assert!(!format!("{error} {error:?}").contains("PW"), "{error}");
    error.to_string()
}

#[track_caller]
fn assert_odd_paths_are_refused(start: &str) {
    logged::listen();
    for (path, cause) in [
        ("/locks\r/a", "invisible"),
        ("/lo\u{200b}cks", "invisible"),
        ("/\u{feff}locks", "invisible"),
        ("/locks ?connect_timeout=5", "white space"),
        ("/locks /", "white space"),
        ("/\"locks\"", "quotes"),
        ("/'locks'", "quotes"),
        ("/${APP_ENV}/locks", "variable"),
        ("/locks # live", "#"),
    ] {
        let error = refusal_of(&format!("{start}{path}"));
        let is_explained = error.contains(cause) || error.contains("ZooKeeper forbids");
        assert!(is_explained, "{path:?}: {error}");
    }
    let error = refusal_of(&format!("{start}/$APP_ENV"));
    assert!(error.contains("stop all instances") && error.contains("percent-encoded"), "{error}");
    for path in ["/locks \r\n", "/my%20locks", "/my locks", "/locks%20%23", "/a%E2%80%8B", "/锁"] {
        assert_eq!(logged_for(&format!("{start}{path}")), [""; 0], "{path:?}");
    }
}

mod path_with_leftovers_of_an_environment_file_is_refused {
    use super::*;

    #[tokio::test]
    #[cfg(target_os = "linux")]
    async fn file() {
        if ran_in_own_process() {
            return;
        }
        let folder = testkit::server_folder();
        let start = format!("file://{}", folder.path().display());
        assert_odd_paths_are_refused(&start);

        // Encoded, a path keeps its locks where they were.
        let locks = LockClient::builder().url(format!("{start}/%24{{APP_ENV}}")).build().unwrap();
        let _guard = locks.lock(LockKey::literal("k")).acquire().await.unwrap();
        assert!(folder.path().join("${APP_ENV}").is_dir());
    }

    #[test]
    #[cfg_attr(not(feature = "etcd"), ignore = "needs --features etcd")]
    fn etcd() {
        if !ran_in_own_process() {
            assert_odd_paths_are_refused("etcd://app:PW@h");
        }
    }

    #[test]
    #[cfg_attr(not(feature = "zookeeper"), ignore = "needs --features zookeeper")]
    fn zookeeper() {
        if !ran_in_own_process() {
            assert_odd_paths_are_refused("zookeeper://app:PW@h");
            assert!(refusal_of("zookeeper://h/locks # live").contains("a # comment"));
            assert_eq!(logged_for("zookeeper://h/locks#1"), [""; 0]);
        }
    }
}

#[test]
fn namespace_with_leftovers_of_an_environment_file_is_refused() {
    let without_width = "\u{200c}\u{200d}\u{200e}\u{200f}\u{2060}\u{ad}\u{61c}".chars();
    let without_width: Vec<_> = without_width.map(|sign| format!("sh{sign}op")).collect();
    let typed = [
        ("shop\r", "invisible"),
        ("shop\r:eu", "invisible"),
        ("\u{feff}shop", "invisible"),
        ("sh\top", "invisible"),
        (" shop", "white space"),
        ("shop\u{a0}", "white space"),
        ("\"shop\"", "quotes"),
        ("'shop'", "quotes"),
        ("shop-\"eu\"", "quotes"),
        ("shop # live", "comment"),
        ("shop #live", "comment"),
        ("shop-${APP_ENV}", "variable"),
        ("$APP_ENV", "variable"),
        ("$(APP_ENV)", "variable"),
    ];
    for (namespace, cause) in without_width.iter().map(|it| (&**it, "invisible")).chain(typed) {
        let error = LockClient::builder().url("memory:").namespace(namespace).build().unwrap_err();

        assert_eq!(error.kind(), LockErrorKind::Config);
        let said = error.to_string();
        assert!(said.contains(cause) && said.contains("stop all instances"), "{said}");
    }
}

#[tokio::test]
async fn unusual_namespace_is_used_exactly_as_written() {
    let persian = "کتاب\u{200c}ها";
    for namespace in
        ["shop%20", "shop #12", "my shop", "{shop}", "bob's", "c#", "US$", "दुकान", persian]
    {
        let locks = LockClient::builder().url("memory:").namespace(namespace).build().unwrap();

        let guard = locks.lock(LockKey::literal("k")).acquire().await.unwrap();

        assert_eq!(guard.key(), format!("{namespace}:k"));
    }
}

#[test]
#[cfg_attr(not(feature = "full"), ignore = "needs every driver: --features full")]
fn hosts_after_the_path_are_refused() {
    for start in ["zookeeper://app:PW@", "etcd://app:PW@"] {
        for hosts in ["a:2181/shop,b:2181/shop", "a/shop;b/shop", "a:2181/,b:2181/"] {
            let error = refusal_of(&format!("{start}{hosts}"));
            assert!(error.contains("list all hosts first"), "{error}");
        }
        for hosts in ["a:2181,b:2181/shop", "a:2181/shop%2Cb:2181/shop"] {
            LockClient::builder().url(format!("{start}{hosts}")).build().unwrap();
        }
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
