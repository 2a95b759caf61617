//! Looks up the addresses of a host.
//!
//! If a lookup fails, do not fall back to the address of an earlier connection. A failover may have
//! moved the name since then, and the former primary would grant locks that the new one grants too.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::lookup_host;

use crate::util::mutex::Mutex;
use crate::util::slow_step::SlowStep;

/// The addresses of `host`. The lookup is a [`SlowStep`], with the connect timeout `limit`.
pub(crate) async fn lookup(host: &str, port: u16, limit: Duration) -> io::Result<Vec<SocketAddr>> {
    // For the whole process, as the resolver is.
    static LOOKUPS: Mutex<BTreeMap<(String, u16), Lookup>> = Mutex::new(BTreeMap::new());

    if let Ok(address) = host.parse() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    let name = (host.to_owned(), port);
    let step = LOOKUPS.lock().entry(name.clone()).or_default().clone();
    let found = async { Ok(lookup_host(name).await.map_err(|error| error.to_string())?.collect()) };
    let found = step.run(limit, found).await;
    found.map_err(|reason| io::Error::other(format!("looking up its name in DNS failed: {reason}")))
}

type Lookup = SlowStep<Vec<SocketAddr>>;
