//! A message that hides a secret still names the cause and the remedy, and unusual URLs still work.

use distlock::{LockClient, LockKey};
use testkit::damage::PASSWORD;
use testkit::{MariadbServer, PostgresServer, free_port, mysql_query, patient, postgres_query};

use crate::sweep::{Identity, assert_works};

/// Building does not connect.
fn refusal(url: &str) -> String {
    LockClient::builder().url(url).build().expect_err(url).to_string()
}

/// The schemes of the stores with a server that this build has.
fn schemes() -> impl Iterator<Item = &'static str> {
    let optional = [
        ("etcd", cfg!(feature = "etcd")),
        ("mysql", cfg!(feature = "mysql")),
        ("postgres", cfg!(feature = "postgres")),
        ("zookeeper", cfg!(feature = "zookeeper")),
    ];
    let optional = optional.into_iter().filter_map(|(scheme, is_on)| is_on.then_some(scheme));
    ["redis", "redis-cluster", "redis-sentinel", "redlock"].into_iter().chain(optional)
}

fn assert_lost_at_is_named() {
    for scheme in schemes() {
        for address in ["app:PW%40db:1", "app:PW%40db", "app:PWdb:1", ":PW=%40db:1", "PW%40db"] {
            let error = refusal(&format!("{scheme}://{address}/0"));
            assert!(error.contains("the @ before the host is missing or encoded"), "{error}");
            assert!(!error.contains("%40") && !error.contains("PW"), "{error}");
        }
        let error = refusal(&format!("{scheme}://app:PWdb/0"));
        assert!(error.contains("or the @ before the host is missing"), "{error}");
    }
}

fn assert_unusual_hosts_are_accepted() {
    for scheme in schemes() {
        for host in ["[fe80::1%12]", "[::1%01]:7", "[fe80::1%40]", "[fe80::1%25eth0]", "redis_1"] {
            let hosts = if scheme == "redlock" { &format!("{host},b,c") } else { host };
            let url = format!("{scheme}://user%40server:PW@{hosts}/0");
            let locks = LockClient::builder().url(&url).build().expect(&url);
            assert_eq!(locks.address(), format!("{scheme}://{hosts}/0"));
        }
    }
}

#[test]
fn lost_at_is_refused_without_the_advice_to_encode_it() {
    assert_lost_at_is_named();
}

#[test]
fn zone_and_underscore_in_a_host_are_accepted() {
    assert_unusual_hosts_are_accepted();
}

#[test]
#[cfg_attr(not(feature = "full"), ignore = "needs every driver: --features full")]
fn stores_with_a_driver_judge_hosts_as_redis_does() {
    assert_eq!(schemes().count(), 8);
    assert_lost_at_is_named();
    assert_unusual_hosts_are_accepted();
    for url in [
        "postgres://app:PW@%2Fcloudsql%2Fp%3Ar%3Ai/shop",
        "postgres://app:PW@%3A%3A1/shop",
        // A parameter replaces these hosts.
        "postgres://app:PW@p:r:i:5432/shop?host=/cloudsql/p:r:i",
        "mysql://app:PW@p:r:i/shop?socket=/cloudsql/p:r:i",
        "postgres:///shop?host=/cloudsql/p:r:i&user=user@server",
    ] {
        LockClient::builder().url(url).build().expect(url);
    }
}

#[test]
fn parameter_is_named_only_if_it_has_the_form_of_one() {
    let hidden = "*** (its name may hold a password)";
    for (parameter, named) in [
        ("allowPublicKeyRetrieval=true", "allowPublicKeyRetrieval"),
        ("sentinel.password=PW", "sentinel.password"),
        ("options[statement_timeout]=5s", "options[statement_timeout]"),
        ("options%5Bsearch_path%5D=shop", "options[search_path]"),
        ("allowNativePasswords=true", hidden),
        ("password[PW]=PW", hidden),
        ("options[password]PW=PW", hidden),
        ("password:PW", hidden),
        ("password%3DPW==", hidden),
        ("passwordPW=PW", hidden),
        ("PW", hidden),
    ] {
        let locks = LockClient::builder().url(format!("redis://db/?{parameter}")).build().unwrap();
        assert_eq!(locks.__ignored_parameters(), [named]);
    }
}

/// The password may be `a&b=2&c=3`, with its `&` not encoded.
#[test]
fn no_parameter_after_a_password_is_named() {
    let url = "redis://db/?before=1&password=a&b=2&c=3";

    let locks = LockClient::builder().url(url).build().unwrap();

    assert_eq!(locks.__ignored_parameters(), ["***", "before"]);
}

#[test]
fn key_without_line_breaks_is_explained() {
    let Identity { certificate, key, .. } = Identity::new();
    let builder = LockClient::builder().url("rediss://db").tls_root_cert(&certificate);

    let error = builder.tls_client_cert(&certificate, key.replace('\n', " ")).build().unwrap_err();

    let error = error.to_string();
    assert!(error.contains("line breaks") && error.contains("unencrypted"), "{error}");
}

async fn failure(url: &str) -> String {
    patient(url)
        .build()
        .unwrap()
        .lock(LockKey::literal("k"))
        .try_acquire()
        .await
        .unwrap_err()
        .to_string()
}

mod postgres {
    use super::*;

    #[tokio::test]
    #[cfg_attr(not(feature = "postgres"), ignore = "needs --features postgres")]
    async fn refusal_keeps_the_text_of_the_server_and_a_user_that_has_a_password() {
        let rules = [("hba.conf", "local postgres all trust\n")];
        let server =
            PostgresServer::start_with(&["listen_addresses=", "hba_file=hba.conf"], &rules);
        let (admin, host) = (server.url("postgres"), server.host());

        for (login, database, text) in [
            (PASSWORD, "/postgres", r#"role "***" does not exist"#),
            (
                PASSWORD,
                "",
                r#"no pg_hba.conf entry for host "[local]", user "***", database "***""#,
            ),
            ("o", "/postgres", r#"role "***" does not exist"#),
            ("app:PW", "/postgres", r#"role "app" does not exist"#),
        ] {
            let error = failure(&format!("postgres://{login}@{host}{database}")).await;
            assert!(error.contains(text), "{error}");
        }

        patient(&admin).build().unwrap().migrate().await.unwrap();
        postgres_query(&admin, r#"CREATE ROLE "user@server" LOGIN SUPERUSER"#);
        for login in ["user@server", "user@server:PW", "user%40server:PW"] {
            assert_works(patient(format!("postgres://{login}@{host}/postgres"))).await;
        }
    }
}

mod mysql {
    use super::*;

    #[tokio::test]
    #[cfg_attr(not(feature = "mysql"), ignore = "needs --features mysql")]
    async fn refusal_keeps_the_text_of_the_server_and_a_user_that_has_a_password() {
        let server = MariadbServer::start();
        let admin = server.url("mysql");
        // For an unknown user, MySQL picks an authentication plugin at random, and its error varies.
        for user in ["app:PW", "app"] {
            mysql_query(&admin, &format!("CREATE USER '{user}'@localhost IDENTIFIED BY 'other'"));
        }

        for (login, user) in [("app%3APW", "***"), ("app:PW", "app")] {
            let error = failure(&admin.replacen("root", login, 1)).await;
            assert!(error.contains(&format!("Access denied for user '{user}'@")), "{error}");
        }

        patient(&admin).build().unwrap().migrate().await.unwrap();
        let user = "'user@server'@localhost";
        let create = format!("CREATE USER {user} IDENTIFIED BY 'PW'; GRANT ALL ON *.* TO {user}");
        mysql_query(&admin, &create);
        assert_works(patient(admin.replacen("root", "user@server:PW", 1))).await;
    }

    #[tokio::test]
    #[cfg_attr(not(feature = "mysql"), ignore = "needs --features mysql")]
    async fn damaged_key_from_a_closure_is_retried_and_der_is_passed_on() {
        let (identity, port) = (Identity::new(), free_port());
        let [certificate, key, _] = identity.files();
        let tls = ["--ssl-ca", &certificate, "--ssl-cert", &certificate, "--ssl-key", &key];
        let server = MariadbServer::start_with(Some(port), &tls);
        patient(server.url("mysql")).build().unwrap().migrate().await.unwrap();
        let with = |chain: Vec<u8>, key: String| {
            patient(format!("mysql://root@127.0.0.1:{port}/mysql?ssl-mode=REQUIRED"))
                .tls_root_cert(&identity.certificate)
                .tls_client_cert_from(move || Ok((chain.clone(), key.clone().into())))
        };
        let Identity { certificate, key, .. } = &identity;
        let der = pem::parse(certificate).unwrap().into_contents();

        let damaged = with(certificate.clone().into(), key.replace('\n', "\\n")).build().unwrap();
        let error = damaged.lock(LockKey::literal("k")).try_acquire().await.unwrap_err();

        assert!(error.is_retryable() && error.to_string().contains("line breaks"), "{error}");
        assert_works(with(der, key.clone())).await;
    }
}
