//! Hands the client's certificates to the driver, which does the encrypting itself.

use std::sync::Arc;

use mysql_async::{ClientIdentity, Opts, OptsBuilder, SslOpts};
use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::crypto::CryptoProvider;

use super::url::TlsRequest;
use crate::backend::toolkit::pem::{certificates, private_key, without_byte_order_marks};
use crate::backend::toolkit::root_file::RootFile;
use crate::backend::toolkit::tls::{AskClientCert, ClientPem, Pem, Tls, ask_client, provider};
use crate::backend::{StoreError, StoreResult};

/// The settings of all encrypted connections of a client.
pub(super) struct Encryption {
    /// Whether a server that offers no TLS is used without it.
    pub(super) is_optional: bool,
    settings: SslOpts,
    root_file: Option<Arc<RootFile>>,
    ask_client: Option<AskClientCert>,
}

impl Encryption {
    /// Joins what the URL asks for and what the builder was `given`.
    pub(super) fn new(request: Option<TlsRequest>, given: &Pem) -> Result<Option<Self>, String> {
        let Some(TlsRequest { is_optional, files }) = request else {
            let text =
                "certificates are set, but the URL does not enable TLS: add ?ssl-mode=REQUIRED";
            return if given.is_empty() { Ok(None) } else { Err(text.to_owned()) };
        };
        let pem = files.added_to(given.clone())?;
        // The driver would report a bad certificate only when it connects.
        Tls::new(&pem).map_err(|error| error.to_string())?;
        let roots =
            pem.root.map_or_else(machine_roots, |root| vec![without_byte_order_marks(&root)]);
        let settings = SslOpts::default()
            .with_disable_built_in_roots(true)
            .with_root_certs(roots.into_iter().map(Into::into).collect())
            .with_client_identity(pem.client.as_ref().map(identity));
        Ok(Some(Self {
            is_optional,
            settings,
            root_file: pem.root_file,
            ask_client: pem.ask_client,
        }))
    }

    /// The options for one encrypted connection to `server`.
    pub(super) async fn applied_to(&self, server: &Opts) -> StoreResult<Opts> {
        // The driver takes the process's provider, and panics if rustls cannot choose one.
        if CryptoProvider::get_default().is_none() {
            // This fails only if another thread has installed one meanwhile.
            let _ = CryptoProvider::clone(&*provider()?).install_default();
        }
        let mut settings = self.settings.clone();
        if let Some(file) = &self.root_file {
            let roots = file.roots().await;
            settings =
                settings.with_root_certs(roots.iter().map(|it| it.to_vec().into()).collect());
        }
        if let Some(ask) = &self.ask_client {
            let client = ask_client(ask).await.map_err(StoreError::transient)?;
            // Transient, since the closure may have read a file that was being replaced.
            check(&client).map_err(|error| StoreError::transient(error.message))?;
            settings = settings.with_client_identity(Some(identity(&client)));
        }
        // Authentication by PAM, LDAP or a cloud's token sends the password as it is, so only inside TLS.
        let server = OptsBuilder::from_opts(server.clone()).enable_cleartext_plugin(true);
        Ok(server.ssl_opts(settings).into())
    }
}

/// Parses the PEM before the driver does, whose error would quote the key. The driver takes whatever
/// is not UTF-8 for DER, and does not quote that.
fn check(ClientPem { chain, key }: &ClientPem) -> StoreResult<()> {
    if str::from_utf8(chain).is_ok() {
        certificates(chain, "tls_client_cert")?;
    }
    if str::from_utf8(key).is_ok() {
        private_key(key)?;
    }
    Ok(())
}

fn identity(client: &ClientPem) -> ClientIdentity {
    let chain = without_byte_order_marks(&client.chain);
    let key = without_byte_order_marks(&client.key);
    ClientIdentity::new(chain.into(), key.into())
}

/// The authorities that this machine trusts, in DER. The driver fails on one that it cannot use.
fn machine_roots() -> Vec<Vec<u8>> {
    let found = rustls_native_certs::load_native_certs().certs.into_iter();
    let usable = found.filter(|root| RootCertStore::empty().add(root.clone()).is_ok());
    usable.map(|root| root.to_vec()).collect()
}
