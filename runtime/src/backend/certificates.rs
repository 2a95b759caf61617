//! Certificates that a URL names by their files, for programs that have only a URL.

use std::fs;
use std::sync::Arc;

use super::tls::{ClientPem, Pem};
use super::url::StoreUrl;

/// Takes `tls_root_cert`, `tls_client_cert` and `tls_client_key` from `url`. Returns `pem` with the
/// contents of their files.
pub(crate) fn of_url(url: &mut StoreUrl, mut pem: Pem) -> Result<Pem, String> {
    if let Some(path) = url.take("tls_root_cert")? {
        pem.root = Some(read_pem("tls_root_cert", &path)?);
    }
    let (chain, key) = match (url.take("tls_client_cert")?, url.take("tls_client_key")?) {
        (None, None) => return Ok(pem),
        (Some(chain), Some(key)) => (chain, key),
        _ => {
            return Err(
                "the URL has only one of tls_client_cert and tls_client_key: set both".to_owned()
            );
        }
    };
    let client = move || -> Result<_, String> {
        Ok(ClientPem {
            chain: read_pem("tls_client_cert", &chain)?,
            key: read_pem("tls_client_key", &key)?,
        })
    };
    pem.client = Some(client()?);
    // Again for each connection: such files are replaced before they expire.
    pem.ask_client = Some(Arc::new(move || Ok(client()?)));
    Ok(pem)
}

/// Reads the file that `parameter` of a URL names. The error does not quote `path`: somebody may
/// have pasted the key itself.
pub(super) fn read_pem(parameter: &str, path: &str) -> Result<Arc<[u8]>, String> {
    let read = fs::read(path).map(Into::into);
    read.map_err(|error| format!("cannot read {parameter} in the URL: {error}"))
}
