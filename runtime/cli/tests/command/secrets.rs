//! The command's output shows no password from a damaged URL, and no damaged key.
//!
//! `tests/secrets` tries every damage on the library. A process for each would be slow, so these tests
//! take a fixed sample.

use distlock::LockClient;
use testkit::StoreServer;
use testkit::damage::{PASSWORD, damaged_urls, leads_to, shows};

use crate::kit::{Place, output, text};

#[track_caller]
fn assert_no_password_shows(store: &str, path: &str) {
    let (place, server) = (Place::shared(), StoreServer::start(store).unwrap());
    let hosts: Vec<_> = server.addresses().iter().map(ToString::to_string).collect();
    let (hosts, own) = (hosts.join(","), server.url_by(&server.addresses()));
    let scheme = own.split(':').next().unwrap();
    let mut urls = vec![
        format!("{scheme}://app:{PASSWORD}%40{hosts}{path}"),
        format!("{scheme}://app%3A{PASSWORD}@{hosts}{path}"),
        format!("{scheme}://{PASSWORD}@{hosts}"),
        format!("{scheme}://{hosts}{path}?password:{PASSWORD}"),
    ];
    for url in [
        format!("{scheme}://app:{PASSWORD}@{hosts}{path}"),
        format!("{scheme}://{hosts}{path}?password={PASSWORD}"),
    ] {
        let damaged = damaged_urls(&url).into_iter().filter(|it| !it.is_exempt);
        urls.extend(damaged.map(|it| it.text).step_by(5));
    }
    // The command connects to whatever the library accepts.
    urls.retain(|url| leads_to(url, &hosts) || LockClient::builder().url(url).build().is_err());

    let mut leaks = Vec::new();
    for url in &urls {
        for words in ["ls", "doctor", "run -n K true"] {
            let done = output(place.distlock(words).env("DISTLOCK_URL", url));
            let said = text(&done.stdout) + &text(&done.stderr);
            leaks.extend(shows(&said, PASSWORD).then(|| format!("{url}: {words}: {said:.300}")));
        }
    }
    assert!(urls.len() > 20, "{urls:?}");
    assert!(leaks.is_empty(), "{} of {} runs leak: {leaks:#?}", leaks.len(), 3 * urls.len());
}

#[test]
fn redis() {
    assert_no_password_shows("redis", "/0");
}

#[test]
fn quorum() {
    assert_no_password_shows("quorum", "/0");
}

#[test]
fn postgres() {
    assert_no_password_shows("postgres", "/postgres");
}

#[cfg(feature = "mysql")]
#[test]
fn mysql() {
    assert_no_password_shows("mysql", "/mysql");
}

#[cfg(feature = "etcd")]
#[test]
fn etcd() {
    assert_no_password_shows("etcd", "/locks");
}

#[cfg(feature = "zookeeper")]
#[test]
fn zookeeper() {
    assert_no_password_shows("zookeeper", "/locks");
}

#[cfg(feature = "tls")]
#[test]
fn damaged_key_in_a_file_of_certificates_is_not_shown() {
    let place = Place::shared();
    let key = rcgen::KeyPair::generate().unwrap().serialize_pem();
    let (file, url) =
        (place.folder.path().join("pem"), format!("rediss://{}/", place.server.address()));
    for damaged in testkit::damage::damaged_pems(&key) {
        std::fs::write(&file, &damaged).unwrap();
        // The file has no certificate, so the command does not connect.
        for url in [url.clone(), format!("{url}?tls_root_cert=pem")] {
            let mut ls = place.distlock("ls");
            ls.env("DISTLOCK_URL", url).env("SSL_CERT_FILE", &file).env_remove("SSL_CERT_DIR");
            let said = text(&output(&mut ls).stderr);
            let leaks = testkit::damage::pieces_of_key(&key).iter().any(|it| shows(&said, it));
            assert!(!leaks && (said.contains("PEM") || said.contains("no certificate")), "{said}");
        }
    }
}
