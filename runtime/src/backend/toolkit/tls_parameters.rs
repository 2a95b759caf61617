//! Reads the TLS parameters that all stores have, and the certificate files that a URL names.
//!
//! Each store reads the names and the values that its other clients have, since these contradict
//! each other: a lone `sslcert` is the authority on MySQL, and a mistake on PostgreSQL.

#![cfg_attr(
    not(all(any(feature = "mysql", feature = "postgres"), feature = "rustls")),
    allow(dead_code, reason = "some parts are only for TLS on these stores")
)]

use std::fs;
use std::sync::Arc;

#[cfg(feature = "rustls")]
use super::root_file::RootFile;
#[cfg(feature = "rustls")]
use super::tls::{ClientPem, Pem};
#[cfg(feature = "rustls")]
use super::url::StoreUrl;

/// The certificates that a URL names in the spelling of its store.
#[derive(Clone, Default)]
#[cfg_attr(test, derive(Debug, PartialEq))]
pub(crate) struct CertificateFiles {
    pub(crate) root: Option<PemFile>,
    /// The client's certificate and its key.
    pub(crate) client: Option<(PemFile, PemFile)>,
}

/// A file that a URL names.
#[derive(Clone)]
#[cfg_attr(test, derive(Debug, PartialEq))]
pub(crate) struct PemFile {
    pub(crate) parameter: &'static str,
    /// No message shows it: somebody may have pasted the key itself.
    pub(crate) path: String,
}

/// Whether the author of a parameter with this lower-case name expects it to affect encryption.
pub(crate) fn is_about_tls(name: &str) -> bool {
    name.contains("ssl") || name.contains("tls")
}

/// Takes `tls_root_cert`, `tls_client_cert` and `tls_client_key` from `url`. Their files replace the
/// certificates in `pem`.
#[cfg(feature = "rustls")]
pub(super) fn take_certificates(url: &mut StoreUrl, mut pem: Pem) -> Result<Pem, String> {
    let mut file = |parameter| url.take(parameter).map(|path| PemFile::at(parameter, path));
    if let Some(root) = file("tls_root_cert")? {
        pem = with_root(pem, &root)?;
    }
    match (file("tls_client_cert")?, file("tls_client_key")?) {
        (None, None) => Ok(pem),
        (Some(chain), Some(key)) => with_client(pem, chain, key),
        _ => Err("the URL has only one of tls_client_cert and tls_client_key: set both".to_owned()),
    }
}

impl CertificateFiles {
    pub(crate) fn is_empty(&self) -> bool {
        self.root.is_none() && self.client.is_none()
    }

    /// The certificates in `pem`, and those in these files. Fails if one is given twice.
    #[cfg(feature = "rustls")]
    pub(crate) fn added_to(&self, mut pem: Pem) -> Result<Pem, String> {
        let twice = |file: &PemFile, setting: &str| {
            Err(format!("both {} in the URL and {setting} are set: remove one", file.parameter))
        };
        if let Some(root) = &self.root {
            if pem.root.is_some() {
                return twice(root, "tls_root_cert");
            }
            pem = with_root(pem, root)?;
        }
        let Some((chain, key)) = self.client.clone() else { return Ok(pem) };
        if pem.client.is_some() || pem.ask_client.is_some() {
            return twice(&chain, "tls_client_cert");
        }
        with_client(pem, chain, key)
    }
}

impl PemFile {
    pub(crate) fn at(parameter: &'static str, path: Option<String>) -> Option<Self> {
        Some(Self { parameter, path: path? })
    }

    fn read(&self) -> Result<Arc<[u8]>, String> {
        let read = fs::read(&self.path).map(Into::into);
        read.map_err(|error| format!("cannot read {} in the URL: {error}", self.parameter))
    }
}

/// Reads the file of roots now, and again for each connection.
#[cfg(feature = "rustls")]
fn with_root(pem: Pem, file: &PemFile) -> Result<Pem, String> {
    let root = file.read()?;
    // If the program changes its directory, another file of this name must not be trusted.
    let path = std::path::absolute(&file.path)
        .map_err(|error| format!("cannot read {} in the URL: {error}", file.parameter))?;
    Ok(Pem { root_file: Some(Arc::new(RootFile::new(path, &root))), root: Some(root), ..pem })
}

/// Reads the client's files now, and again for each connection: they are replaced before they expire.
#[cfg(feature = "rustls")]
fn with_client(pem: Pem, chain: PemFile, key: PemFile) -> Result<Pem, String> {
    let read = move || Ok::<_, String>(ClientPem { chain: chain.read()?, key: key.read()? });
    Ok(Pem { client: Some(read()?), ask_client: Some(Arc::new(move || Ok(read()?))), ..pem })
}

/// What a URL that asks for TLS needs. This text must come last in an error, because the `distlock`
/// command replaces it with its own advice.
pub const TLS_FEATURES: &str = "the feature \"tls-aws-lc-rs\" or \"tls-ring\" of distlock: \
    choose the provider that your program already has (see cargo tree), because a second one makes \
    rustls's ClientConfig::builder() panic";
