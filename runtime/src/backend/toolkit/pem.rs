//! Reads certificates and keys from PEM.
//!
//! No message repeats an error of the PEM parser. Such an error quotes the line that it could not read,
//! and a key that has lost its line breaks is one line. A file of certificates may hold a key too.

use std::fmt;

use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::backend::{StoreError, StoreResult};

pub(super) fn root_store(certificates: Vec<CertificateDer<'_>>) -> StoreResult<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        roots.add(certificate).map_err(|error| {
            unusable("tls_root_cert has a certificate that cannot be used as a root", &error)
        })?;
    }
    Ok(roots)
}

pub(crate) fn private_key(pem: &[u8]) -> StoreResult<PrivateKeyDer<'static>> {
    PrivateKeyDer::from_pem_slice(&without_byte_order_marks(pem)).map_err(|_| {
        StoreError::permanent(format!(
            "tls_client_cert has no PEM-encoded private key: the key must be unencrypted, and \
             {LINE_BREAKS}"
        ))
    })
}

pub(crate) fn certificates(pem: &[u8], setting: &str) -> StoreResult<Vec<CertificateDer<'static>>> {
    let pem = without_byte_order_marks(pem);
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    let parsed = parsed
        .map_err(|_| StoreError::permanent(format!("{setting} is not valid PEM: {LINE_BREAKS}")))?;
    if parsed.is_empty() {
        let text = format!("{setting} has no certificate: -----BEGIN CERTIFICATE----- is expected");
        return Err(StoreError::permanent(text));
    }
    Ok(parsed)
}

/// Some editors begin a file with a byte order mark, and the PEM parser silently skips a section whose
/// first line has one. A bundle of concatenated files can have a mark before each section.
pub(crate) fn without_byte_order_marks(pem: &[u8]) -> Vec<u8> {
    let lines = pem.split_inclusive(|byte| *byte == b'\n');
    let lines = lines.map(|line| line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line));
    lines.flatten().copied().collect()
}

pub(super) fn unusable(what: &str, error: &dyn fmt::Display) -> StoreError {
    StoreError::permanent(format!("{what}: {error}"))
}

pub(super) const LINE_BREAKS: &str =
    "PEM needs its line breaks, which an environment variable may have turned into \\n or spaces";
