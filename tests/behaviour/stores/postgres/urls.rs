//! URLs as providers and frameworks print them, against a server with TLS and passwords.

use std::net::Ipv4Addr;

use testkit::{PostgresServer, Proxy, free_port, patient, postgres_query};

use super::{client, start_with_tls, value};
use crate::access::tls::Authority;
use crate::common::{LONG, LockText};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn urls_that_psql_and_frameworks_take_work() {
    let (authority, stranger) = (Authority::new("ours"), Authority::new("theirs"));
    let (us, other) = (authority.issue(&["us"]), stranger.pem());
    let rules = "local all all trust\nhostssl all app all scram-sha-256\nhostssl all trusted all trust\n\
                 hostssl all known all trust clientcert=verify-ca\nhostnossl all plain all scram-sha-256\n";
    let files = [
        ("client.crt", &*us.certificate),
        ("client.key", &*us.key),
        ("other.crt", &*other),
        ("hba.conf", rules),
    ];
    let (server, port) = start_with_tls(&authority, &files);
    let admin = server.url_at(port, "postgres");
    client(&admin).await;
    postgres_query(
        &admin,
        "CREATE ROLE app LOGIN PASSWORD 's@cret'; CREATE ROLE plain LOGIN PASSWORD 'secret'; \
         CREATE ROLE known LOGIN; CREATE ROLE trusted LOGIN; GRANT USAGE ON SCHEMA distlock TO PUBLIC",
    );
    let folder = server.folder().display().to_string();
    let url = |form: &str| {
        let form = form.replace("APP", "app:s%40cret@localhost:PORT/postgres");
        let form = form.replace("CA", "sslrootcert=FOLDER/ca.crt");
        format!(
            "postgresql://{}",
            form.replace("PORT", &port.to_string()).replace("FOLDER", &folder)
        )
    };

    let mut failures = Vec::new();
    for form in [
        // Neon
        "APP?sslmode=require&channel_binding=require&CA",
        // RDS, Azure
        "APP?sslmode=verify-full&CA",
        // Supabase, Vercel, Prisma
        "APP?sslmode=require&CA&supa=base-pooler.x&pgbouncer=true&connection_limit=1&schema=shop",
        "APP?sslmode=require&sslnegotiation=direct&CA",
        "APP?sslmode=prefer&CA",
        "APP?CA&connect_timeout=60&gssencmode=disable&keepalives_count=3&target_session_attrs=primary",
        // JDBC, sqlx
        "localhost:PORT/postgres?user=app&password=s%40cret&ssl=true&CA",
        "APP?ssl-mode=require&ssl-root-cert=FOLDER/ca.crt&statement-cache-capacity=0",
        "app:s%40cret@/postgres?host=localhost&hostaddr=127.0.0.1&port=PORT&sslmode=verify-full&CA",
        // Cloud SQL: by an address that the certificate does not name, and through its proxy's socket
        "known@127.0.0.1:PORT/postgres?sslmode=verify-ca&CA&sslcert=FOLDER/client.crt&sslkey=FOLDER/client.key",
        "app@localhost:PORT/postgres?host=FOLDER&sslmode=require&CA",
        // SQLAlchemy, and whatever encodes the values of parameters
        "app@:PORT/postgres?host=FOLDER",
        "APP?CA&direct=localhost%3APORT",
        "plain:secret@127.0.0.1:PORT/postgres?sslmode=disable&CA&sslrootcert=",
    ] {
        let locked = async {
            let guard = patient(url(form)).build()?.on("k").try_acquire().await?.unwrap();
            // Whatever `schema` says, there is one place for locks.
            assert_eq!(value(&admin, "SELECT owner FROM distlock.inspect('k')"), guard.owner());
            guard.release().await
        };
        failures.extend(locked.await.err().map(|error| format!("{form}: {error}")));
    }
    for (form, remedy) in [
        ("APP?sslmode=prefer&sslrootcert=FOLDER/other.crt", "untrusted issuer"),
        ("APP?sslmode=verify-ca&sslrootcert=FOLDER/other.crt", "untrusted issuer"),
        (
            "app@127.0.0.1:PORT/postgres?sslmode=verify-ca&sslrootcert=FOLDER/other.crt",
            "untrusted issuer",
        ),
        ("app@127.0.0.1:PORT/postgres?sslmode=verify-full&CA", "for another host"),
        ("APP?sslmode=require&sslrootcert=FOLDER/none.crt", "cannot read sslrootcert"),
        (
            "APP?CA&sslcert=FOLDER/client.crt&sslkey=pasted",
            "cannot read sslkey in the URL: No such",
        ),
        ("APP?sslmode=require&sslrootcert=FOLDER/hba.conf", "sslrootcert"),
        ("trusted@localhost:PORT/postgres?channel_binding=require&CA", "scram-sha-256"),
        ("app@localhost:PORT/postgres?CA", "asks for a password"),
        ("known@localhost:PORT/postgres?CA", "sslcert"),
    ] {
        let outcome = async { patient(url(form)).build()?.migrate().await }.await;
        let is_right = outcome
            .as_ref()
            .is_err_and(|error| !error.is_retryable() && error.to_string().contains(remedy));
        failures.extend((!is_right).then(|| format!("{form}: {outcome:?}")));
    }
    assert!(failures.is_empty(), "{failures:#?}");

    // A server before version 17 hangs up on a direct handshake, and is asked in the usual way.
    let proxy = Proxy::blind((Ipv4Addr::LOCALHOST, port).into());
    let at = proxy.address().port();
    client(&url(&format!("trusted@localhost:{at}/postgres?sslnegotiation=direct&CA"))).await;
    let version: u32 = value(&admin, "SHOW server_version_num").parse().unwrap();
    assert_eq!(proxy.connections(), if version >= 170_000 { 1 } else { 2 });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prefer_does_without_tls_where_the_server_has_none() {
    let port = free_port();
    let settings = ["listen_addresses=127.0.0.1", &format!("port={port}")];
    let _server = PostgresServer::start_with(&settings, &[]);
    let builder = |parameters: &str| {
        let url = format!("postgres://postgres@127.0.0.1:{port}/postgres?{parameters}");
        patient(url).tls_root_cert(Authority::new("ours").pem())
    };

    let locks = builder("sslmode=prefer").build().unwrap();
    locks.migrate().await.unwrap();
    locks.on("k").wait(LONG).acquire().await.unwrap().release().await.unwrap();

    for demand in ["ssl=true", "sslmode=prefer&channel_binding=require", "sslnegotiation=direct"] {
        let error = builder(demand).build().unwrap().migrate().await.unwrap_err();
        assert!(error.to_string().contains("does not support TLS"), "{demand}: {error}");
    }
}
