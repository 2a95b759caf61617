//! Damages a working URL and a working key in every way, and searches all that a client shows.
//!
//! Nothing is random, so each run tries the same cases.

use std::error::Error;
use std::fs;
use std::iter::successors;
use std::time::Duration;

use axum::body::Body;
use distlock::page::LocksPage;
use distlock::settings::{ClientSettings, LockClientBuilder};
use distlock::{LockClient, LockError, LockKey};
use futures_util::future::join_all;
use http_body_util::BodyExt;
use tempfile::TempDir;
use testkit::damage::{PASSWORD, damaged_pems, damaged_urls, leads_to, pieces_of_key, shows};
use testkit::{patient, server_folder, unique_key};
use tower::ServiceExt;

use crate::logged;

/// The cases that a test has tried. The test must have a process of its own.
pub(crate) struct Sweep {
    cases: usize,
    leaks: Vec<String>,
    /// Whether the library's events have reached the log that is searched.
    has_heard_log: bool,
}

/// A self-signed certificate for 127.0.0.1 and its key, in PEM and in files.
pub(crate) struct Identity {
    pub(crate) certificate: String,
    pub(crate) key: String,
    folder: TempDir,
}

impl Sweep {
    pub(crate) fn begin() -> Self {
        logged::listen();
        log::set_logger(&Drivers).unwrap();
        log::set_max_level(log::LevelFilter::Trace);
        Self { cases: 0, leaks: Vec::new(), has_heard_log: false }
    }

    /// Damages `url`, which works, and leads to the test's own servers at `place`.
    pub(crate) async fn urls(&mut self, url: &str, place: &str) {
        assert!(url.contains(PASSWORD) && leads_to(url, place), "{url}");
        assert_works(patient(url)).await;
        // A password in Base64 ends in `=`, which is a delimiter too.
        for url in [url.to_owned(), url.replace(PASSWORD, &format!("{PASSWORD}="))] {
            for damaged in damaged_urls(&url).into_iter().filter(|it| !it.is_exempt) {
                self.url(&damaged.text, place).await;
            }
        }
    }

    /// Tries one URL. It connects only if the URL leads to `place`.
    pub(crate) async fn url(&mut self, url: &str, place: &str) {
        let mut shown = use_client(patient(url), leads_to(url, place)).await;
        shown.push(format!("{:?}", ClientSettings::new(url)));
        self.search(url, shown, &[PASSWORD]);
    }

    /// Damages the key of a client of `url`, whose server has the same `identity`.
    pub(crate) async fn keys(&mut self, url: &str, identity: &Identity) {
        let Identity { certificate, key, .. } = identity;
        let trusting = || patient(url).tls_root_cert(certificate);
        let asking = |chain: &str, key: &str| {
            let (chain, key) = (chain.as_bytes().to_vec(), key.as_bytes().to_vec());
            trusting().tls_client_cert_from(move || Ok((chain.clone(), key.clone())))
        };
        assert_works(asking(certificate, key)).await;
        let mut cases = Vec::new();
        for damaged in damaged_pems(key) {
            // Some tools keep a certificate and its key in one file.
            let both = format!("{certificate}{damaged}");
            for (setting, builder, connects) in [
                ("the key", trusting().tls_client_cert(certificate, &damaged), false),
                ("the chain", trusting().tls_client_cert(&both, key), false),
                ("the root", patient(url).tls_root_cert(&both), false),
                ("the closure's key", asking(certificate, &damaged), true),
                ("the closure's chain", asking(&both, key), true),
            ] {
                let case = format!("{setting} {damaged:?}");
                cases.push(async move { (case, use_client(builder, connects).await) });
            }
        }
        // Concurrently, since a client spends seconds in backoff after such a failure.
        for (case, shown) in join_all(cases).await {
            self.search(&case, shown, &pieces_of_key(key));
        }
    }

    #[track_caller]
    pub(crate) fn assert_no_leak(self) {
        let Self { cases, leaks, has_heard_log } = self;
        assert!(has_heard_log);
        assert!(leaks.is_empty(), "{} of {cases} cases leak:\n{}", leaks.len(), leaks.join("\n"));
    }

    fn search(&mut self, case: &str, mut shown: Vec<String>, secrets: &[&str]) {
        let lines = logged::take();
        self.has_heard_log |= lines.iter().any(|line| line.contains("distlock.key"));
        shown.extend(lines);
        self.cases += 1;
        let leak = shown.iter().find(|text| secrets.iter().any(|secret| shows(text, secret)));
        self.leaks.extend(leak.map(|text| format!("{case}: {text:.300}")));
    }
}

impl Identity {
    pub(crate) fn new() -> Self {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let (certificate, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        Self { certificate, key, folder: server_folder() }
    }

    /// The paths of the certificate, of the key, and of a file with both.
    pub(crate) fn files(&self) -> [String; 3] {
        let both = format!("{}{}", self.key, self.certificate);
        [("cert", &self.certificate), ("key", &self.key), ("both", &both)].map(|(name, pem)| {
            let path = self.folder.path().join(format!("{name}.pem"));
            fs::write(&path, pem).unwrap();
            path.display().to_string()
        })
    }
}

pub(crate) async fn assert_works(builder: LockClientBuilder) {
    let locks = builder.wait(Duration::from_mins(1)).connect().await.unwrap();
    locks.lock(new_key()).acquire().await.unwrap().release().await.unwrap();
}

async fn use_client(builder: LockClientBuilder, connects: bool) -> Vec<String> {
    let mut shown = vec![format!("{builder:?}")];
    match builder.build() {
        Err(error) => shown.push(with_sources(&error)),
        Ok(locks) => {
            shown.push(format!("{locks:?} {}", locks.address()));
            if connects {
                shown.extend(ask_store(&locks).await);
            }
        }
    }
    shown
}

async fn ask_store(locks: &LockClient) -> [String; 3] {
    let tried = match locks.lock(new_key()).try_acquire().await {
        Ok(guard) => {
            let guard = guard.expect("nobody else has this key");
            format!("{guard:?}") + &format!("{:?}", guard.release().await)
        }
        Err(error) => with_sources(&error),
    };
    let request = http::Request::get("/?file=locks.json").body(Body::empty()).unwrap();
    let page = LocksPage::behind_authorisation(locks).oneshot(request).await.unwrap();
    let data = page.into_body().collect().await.unwrap().to_bytes();
    [tried, format!("{:?}", locks.check().await), String::from_utf8(data.into()).unwrap()]
}

fn new_key() -> LockKey {
    LockKey::literal(unique_key("sweep"))
}

fn with_sources(error: &LockError) -> String {
    let chain = successors(Some(error as &dyn Error), |&error| error.source());
    chain.map(|error| format!("{error} {error:?} ")).collect()
}

/// Passes on what drivers write through the crate `log`.
struct Drivers;

impl log::Log for Drivers {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        tracing::trace!("{}", record.args());
    }

    fn flush(&self) {}
}
