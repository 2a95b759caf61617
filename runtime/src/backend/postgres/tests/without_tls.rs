//! Tests of a server without TLS, and a URL without `sslmode`.

use super::*;
use crate::backend::StoreErrorKind;

/// This address leads to the test's own server on 127.0.0.1, but counts as another host.
const ELSEWHERE: &str = "0.0.0.0";

/// Starts a server that asks `plain` for its password, and `scram` for a proof of it.
fn start() -> (PostgresServer, u16) {
    let port = testkit::free_port();
    let settings = ["listen_addresses=127.0.0.1", &format!("port={port}"), "hba_file=hba.conf"];
    let rules =
        "local all all trust\nhost all plain all password\nhost all scram all scram-sha-256\n";
    let server = PostgresServer::start_with(&settings, &[("hba.conf", rules)]);
    query(
        &server.url_at(port, "postgres"),
        "CREATE ROLE plain LOGIN SUPERUSER PASSWORD 'secret'; \
         CREATE ROLE scram LOGIN SUPERUSER PASSWORD 'secret'",
    );
    (server, port)
}

/// The settings of a URL in a build without TLS, and in one with TLS. Settings that were not `secured`
/// are those of the former, whatever the features are.
const BUILDS: &[fn(&str) -> PostgresConfig] = &[
    patient,
    #[cfg(feature = "rustls")]
    |url| patient(url).secured().unwrap(),
];

#[tokio::test]
async fn plain_password_is_sent_only_to_this_host_or_with_sslmode_disable() {
    let (_server, port) = start();
    for build in BUILDS {
        let migrate = async |login: &str, host: &str, parameters: &str| {
            let url = format!("postgres://{login}@{host}:{port}/postgres{parameters}");
            PostgresBackend::new(build(&url)).migrate().await
        };

        // A wrong password gets the same error, so the server has seen neither.
        for login in ["plain:secret", "plain:wrong"] {
            let error = migrate(login, ELSEWHERE, "").await.unwrap_err();
            assert_eq!(error.kind, StoreErrorKind::Permanent);
            let said = error.to_string();
            assert!(said.contains("tls-ring") && said.contains("sslmode=disable"), "{said}");
            assert!(!said.contains("secret"), "{said}");
        }
        migrate("plain:secret", ELSEWHERE, "?sslmode=disable").await.unwrap();
        migrate("plain:secret", "127.0.0.1", "").await.unwrap();
        migrate("scram:secret", ELSEWHERE, "").await.unwrap();
    }
}

#[tokio::test]
async fn running_client_reconnects_after_the_server_has_changed_to_plain_passwords() {
    for build in BUILDS {
        let (server, port) = start();
        let url = format!("postgres://scram:secret@{ELSEWHERE}:{port}/postgres");
        let running = PostgresBackend::new(build(&url));
        running.migrate().await.unwrap();

        let rules = "local all all trust\nhost all all all password\n";
        std::fs::write(server.folder().join("hba.conf"), rules).unwrap();
        server.restart();

        running.migrate().await.unwrap();
        PostgresBackend::new(build(&url)).migrate().await.unwrap_err();
    }
}
