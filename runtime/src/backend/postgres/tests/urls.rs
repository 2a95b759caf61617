//! Tests of what a URL means. `tests/behaviour/stores/postgres/urls.rs` connects with such URLs.

use tokio_postgres::config::SslMode;

use super::*;
use crate::backend::toolkit::settings::ConnectionSettings;

fn names(url: &str) -> Vec<String> {
    let config = parsed(url).unwrap();
    config.servers.into_iter().chain(config.direct).map(|server| server.name).collect()
}

fn ignored(url: &str) -> Vec<String> {
    let mut url = StoreUrl::parse(url).unwrap();
    PostgresConfig::from_url(&mut url, &ConnectionSettings::default()).unwrap();
    url.ignored()
}

#[test]
fn a_url_names_hosts_and_database() {
    let config = parsed(" PostgreSQL://app:s%40c?ret%FF@db.example/shop\n").unwrap();
    assert_eq!(config.name, "db.example/shop");
    assert_eq!(config.servers[0].config.get_password(), Some(&b"s@c?ret\xff"[..]));
    for (url, expected) in [
        ("postgres://app@one:1,[::1]:2/shop", &["one:1/shop", "::1:2/shop"][..]),
        ("postgres://app:secret@one", &["one/app"]),
        ("postgres://secret@one", &["one/***"]),
        ("postgres://%2Frun/shop", &["/run/shop"]),
        ("postgres:///shop?host=/run/postgresql", &["/run/postgresql/shop"]),
        ("postgres://app@:7/shop?host=/run/postgresql", &["/run/postgresql:7/shop"]),
        ("postgres://:1,:2/shop?hostaddr=127.0.0.1,::1", &["127.0.0.1:1/shop", "::1:2/shop"]),
        ("postgres://localhost:7/shop?host=/cloudsql/a:b:c", &["/cloudsql/a:b:c:7/shop"]),
        ("postgres:///shop?host=one,two&port=1,2", &["one:1/shop", "two:2/shop"]),
        ("postgres://one,two/shop?port=7&dbname=other", &["one:7/other", "two:7/other"]),
        ("postgres:///shop?hostaddr=127.0.0.1", &["127.0.0.1/shop"]),
    ] {
        assert_eq!(names(url), expected, "{url}");
    }
}

#[test]
fn a_url_names_the_servers_behind_a_pooler() {
    for url in [
        "postgres://pooler:6432/shop?direct=db",
        "postgres://pooler:6432/shop?direct=db&connect_timeout=3",
        "postgres://pooler:6432/shop?connect_timeout=3&direct=db:5432",
    ] {
        assert_eq!(names(url), ["pooler:6432/shop", "db/shop"], "{url}");
    }
    assert_eq!(names("postgres://p/shop?direct=one,two:2"), ["p/shop", "one/shop", "two:2/shop"]);
    let encoded = "postgres://p/shop?direct=one%3A1%2C%5B%3A%3A1%5D%3A2,%2Frun,%2Fsql%2Fa%3Ab";
    assert_eq!(names(encoded)[1..], ["one:1/shop", "::1:2/shop", "/run/shop", "/sql/a:b/shop"]);
}

#[test]
fn a_url_says_clearly_whether_connections_are_encrypted() {
    let mode = |url: &str| parsed(url).map(|config| config.servers[0].config.get_ssl_mode());
    for parameters in ["", "sslmode=disable", "ssl=false", "sslrootcert=", "channel_binding=prefer"]
    {
        assert_eq!(mode(&format!("postgres://db/shop?{parameters}")), Ok(SslMode::Disable));
    }
    if cfg!(all(feature = "rustls", unix)) {
        assert_eq!(mode("postgres://%2Frun/shop?sslmode=require"), Ok(SslMode::Disable));
    }
    for (parameters, expected) in [
        ("sslmode=allow", SslMode::Prefer),
        ("sslmode=prefer", SslMode::Prefer),
        ("sslmode=require", SslMode::Require),
        ("sslmode=verify-full", SslMode::Require),
        ("sslmode=prefer&ssl=true", SslMode::Require),
        ("requiressl=1", SslMode::Require),
        ("sslaccept=strict", SslMode::Require),
        ("sslrootcert=system", SslMode::Require),
        ("sslnegotiation=direct", SslMode::Require),
        ("channel_binding=require", SslMode::Require),
    ] {
        let mode = mode(&format!("postgres://db/shop?{parameters}"));
        if cfg!(feature = "rustls") {
            assert_eq!(mode, Ok(expected), "{parameters}");
        } else {
            assert!(mode.unwrap_err().contains("feature"));
        }
    }
}

#[cfg(feature = "rustls")]
#[test]
fn the_host_is_checked_unless_verify_ca_has_an_authority_of_its_own() {
    for (parameters, trusts_any_host) in [
        ("sslmode=verify-ca&sslrootcert=ca.pem", true),
        ("sslmode=verify-ca&sslrootcert=system", false),
        ("sslmode=verify-ca", false),
        ("sslmode=require&sslrootcert=ca.pem", false),
    ] {
        let config = parsed(&format!("postgres://db/shop?{parameters}")).unwrap();
        assert_eq!(config.encryption.trusts_any_host, trusts_any_host, "{parameters}");
    }
}

#[test]
fn what_changes_place_user_or_protection_is_refused_by_name_if_it_is_not_supported() {
    for parameter in [
        "service=shop",
        "database=other",
        "username=other",
        "Password=other",
        "passfile=/pgpass",
        "require_auth=scram-sha-256",
        "requirepeer=postgres",
        "oauth_issuer=x",
        "scram_client_key=x",
        "gssencmode=require",
        "sslMode=require",
        "sslmode=no-verify",
        "sslaccept=accept_invalid_certs",
        "sslcert=ca.pem",
        "sslcertmode=require",
        "sslcrl=crl.pem",
        "sslidentity=client.p12",
        "sslpassword=x",
        "ssl_min_protocol_version=TLSv1.3",
        "tls=true",
        "channel_binding=require&sslmode=disable",
        "ssl=true&sslmode=disable",
        "ssl-mode=require&sslmode=disable",
        "target_session_attrs=standby",
        "host=one&host=two",
        "port=1,2",
        "keepalives=yes",
    ] {
        let error = parsed(&format!("postgres://db/shop?{parameter}")).unwrap_err();
        assert!(error.contains(parameter.split('=').next().unwrap()), "{parameter}: {error}");
    }
}

#[test]
fn other_parameters_are_used_or_left_for_a_warning() {
    let used = "application_name=a%20b&fallback_application_name=c&options=-c%20x%3D1&keepalives=1\
                &keepalives_idle=1&keepalives_interval=1&keepalives_count=2&tcp_user_timeout=1";
    let url = format!("postgres://db/shop?{used}");
    let config = &parsed(&url).unwrap().servers[0].config;
    assert!(ignored(&url).is_empty());
    assert_eq!(config.get_application_name(), Some("a b"));
    assert_eq!(config.get_options(), Some("-c x=1"));
    assert_eq!(config.get_keepalives_retries(), Some(2));
    for parameter in [
        "wait=1s",
        "pgbouncer=true",
        "schema=shop",
        "connection_limit=5",
        "client_encoding=UTF8",
        "load_balance_hosts=random",
        "target_session_attrs=prefer-standby",
        "sslsni=0",
        "sslrootcert=ca.pem&sslmode=disable",
    ] {
        let name = parameter.split('=').next().unwrap();
        assert_eq!(ignored(&format!("postgres://db/shop?{parameter}")), [name]);
    }
}

#[test]
fn a_url_that_cannot_be_used_is_refused_without_its_password() {
    for url in [
        "postgres://",
        "postgres:///shop",
        "postgres://app:secret@:5432/shop",
        "postgres://app:secret@host:port/shop",
        "postgres://app:secret@host,/shop",
        "postgres://app:secret@host/shop?port=secret",
        "postgres://app:sec/ret@host/shop?direct=a:secret",
    ] {
        let error = parsed(url).unwrap_err();
        assert!(error.contains("postgres://user"), "{url}: {error}");
        assert!(!error.contains("secret"), "{url}: {error}");
    }
}

/// A name may stand for all servers of a cluster, as that of a headless service does.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn each_address_of_a_host_is_tried_until_one_is_the_primary() {
    let port = testkit::free_port();
    let addresses = ["127.0.0.2", "127.0.0.1"];
    let [standby, _primary] = addresses.map(|address| {
        let settings = [format!("listen_addresses={address}"), format!("port={port}")];
        PostgresServer::start_with(&settings.each_ref().map(String::as_str), &[])
    });
    standby.demote();
    let mut config = patient(&format!("postgres://postgres@localhost:{port}/postgres"));
    config.servers[0].addresses = addresses.map(|address| address.parse().unwrap()).into();

    PostgresBackend::new(config).migrate().await.unwrap();
}
