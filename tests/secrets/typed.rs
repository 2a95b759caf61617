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
    for namespace in [
        "shop%20",
        "shop #12",
        "my shop",
        "{shop}",
        "bob's",
        "c#",
        "US$",
        "Outer$Inner",
        "दुकान",
        persian,
    ] {
        let locks = LockClient::builder().url("memory:").namespace(namespace).build().unwrap();

        let guard = locks.lock(LockKey::literal("k")).acquire().await.unwrap();

        assert_eq!(guard.key(), format!("{namespace}:k"));
    }
}

#[test]
#[cfg_attr(not(feature = "full"), ignore = "needs every driver: --features full")]
fn hosts_after_the_path_are_refused() {
    for start in ["zookeeper://app:PW@", "etcd://app:PW@"] {
        for hosts in [
            "a:2181/shop,b:2181/shop",
            "a/shop;b/shop",
            "a:2181/,b:2181/",
            "a:2181/shop b:2181/shop",
        ] {
            let error = refusal_of(&format!("{start}{hosts}"));
            assert!(error.contains("list all hosts first"), "{error}");
        }
        for hosts in ["a:2181,b:2181/shop", "a:2181/shop%2Cb:2181/shop"] {
            LockClient::builder().url(format!("{start}{hosts}")).build().unwrap();
        }
    }
}

/// Otherwise tests and production would share their locks, and the ticks of their jobs.
#[test]
fn prefix_for_keys_in_a_url_is_refused_unless_the_builder_has_a_namespace() {
    for name in ["namespace", "keyPrefix", "key_prefix", "key-prefix", "global_keyprefix", "prefix"]
    {
        let url = format!("redis://:PW@db/?{name}=prod");
        let error = refusal_of(&url);
        assert!(error.contains(name) && error.contains("on the builder"), "{error}");
        LockClient::builder().url(url).namespace("prod").build().unwrap();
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

const REDIS: [&str; 2] = ["redis://:PW@db/", "redlock://:PW@a,b,c/"];
const LENIENT: [&str; 4] =
    ["redis-cluster://h/", "redis-sentinel://h/main", "postgres://h/db", "mysql://h/db"];
const STRICT: [&str; 2] = ["etcd://h/locks", "zookeeper://h/locks"];

#[track_caller]
fn assert_unusable_parameters_are_refused(start: &str) {
    for (parameters, cause) in [
        ("connect_timeout=5S", "connect_timeout is not a duration"),
        ("password=PW&connect_timeout=5S", "connect_timeout is not a duration"),
        ("connect_timeout=5;password=PW", "connect_timeout is not a duration"),
        // In the URLs of other programs, a bare number may mean milliseconds.
        ("response_timeout=3", "response_timeout is not a duration"),
        ("password=PW&response_timeout=0s", "response_timeout is not a duration"),
        ("response_timeout=3;password=PW", "response_timeout is not a duration"),
        ("min_replicas=1", "set it on the builder"),
        ("minReplicas=1", "set it on the builder"),
        ("min-replicas=1", "set it on the builder"),
    ] {
        let error = refusal_of(&format!("{start}?{parameters}"));
        assert!(error.contains(cause) && !error.contains("5S"), "{start}?{parameters}: {error}");
    }
}

#[test]
fn redis_refuses_our_parameters_that_would_have_no_effect() {
    for start in REDIS {
        assert_unusable_parameters_are_refused(start);
    }
    let nodes = ["redis://a/", "redis://b/?min_replicas=1", "redis://c/"];
    let error = LockClient::builder().quorum(nodes).build().unwrap_err();
    assert!(error.to_string().contains("set it on the builder"), "{error}");
}

#[test]
#[cfg_attr(not(feature = "full"), ignore = "needs every driver: --features full")]
fn every_store_refuses_our_parameters_that_would_have_no_effect() {
    if ran_in_own_process() {
        return;
    }
    logged::listen();
    for start in LENIENT.iter().chain(&STRICT) {
        assert_unusable_parameters_are_refused(start);
        assert_eq!(logged_for(&format!("{start}?response_timeout=3s")), [""; 0], "{start}");
        assert_eq!(logged_for(&format!("{start}?response_timeout=")), [""; 0], "{start}");
    }
}

#[test]
#[cfg_attr(not(feature = "full"), ignore = "needs every driver: --features full")]
fn parameters_of_other_drivers_are_accepted() {
    if ran_in_own_process() {
        return;
    }
    logged::listen();
    for start in REDIS.iter().chain(&LENIENT) {
        for parameter in ["connect_timeout=0", "connect_timeout=2.5", "pool_size=5"] {
            let told = logged_for(&format!("{start}?{parameter}"));
            assert!(matches!(&told[..], [line] if line.contains("ignored")), "{start}: {told:?}");
        }
    }
}
