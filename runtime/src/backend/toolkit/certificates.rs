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
    read_client(&mut pem, ("tls_client_cert", chain), ("tls_client_key", key))?;
    Ok(pem)
}

/// Takes the client's certificate from two files, each given by its parameter and its path. They
/// are read now, and again for each connection: such files are replaced before they expire.
pub(crate) fn read_client(
    pem: &mut Pem,
    chain: (&'static str, String),
    key: (&'static str, String),
) -> Result<(), String> {
    let client = move || -> Result<_, String> {
        Ok(ClientPem { chain: read_pem(chain.0, &chain.1)?, key: read_pem(key.0, &key.1)? })
    };
    pem.client = Some(client()?);
    pem.ask_client = Some(Arc::new(move || Ok(client()?)));
    Ok(())
}

/// Reads the file that `parameter` of a URL names. The error does not quote `path`: somebody may
/// have pasted the key itself.
pub(crate) fn read_pem(parameter: &str, path: &str) -> Result<Arc<[u8]>, String> {
    let read = fs::read(path).map(Into::into);
    read.map_err(|error| format!("cannot read {parameter} in the URL: {error}"))
}
