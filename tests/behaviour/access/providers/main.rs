//! Takes a lock at the URL in its argument, and then sets TLS up for itself.

use std::time::Duration;

use distlock::{LockClient, LockError, LockKey};
use rustls::{ClientConfig, RootCertStore};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), LockError> {
    let (url, long) = (std::env::args().nth(1).unwrap(), Duration::from_mins(1));
    let client = || LockClient::builder().url(&url).connect_timeout(long).response_timeout(long);
    #[cfg(feature = "installed")]
    {
        let error = client().build().unwrap_err();
        assert!(error.to_string().contains("install_default"), "{error}");
        rustls::crypto::ring::default_provider().install_default().unwrap();
    }

    client().build()?.lock(LockKey::literal("k")).wait(long).run(|_| async {}).await?;

    // This panics if distlock has given rustls a second provider.
    ClientConfig::builder().with_root_certificates(RootCertStore::empty()).with_no_client_auth();
    Ok(())
}
