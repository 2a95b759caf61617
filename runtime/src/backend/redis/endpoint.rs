//! Where the server is: at a fixed address, or wherever the sentinels say.

use redis::ConnectionInfo;

#[cfg(feature = "sentinel")]
use super::sentinel::Sentinels;

#[derive(Clone, Debug)]
pub(crate) enum Endpoint {
    Fixed(ConnectionInfo),
    /// Looked up anew for each connection.
    #[cfg(feature = "sentinel")]
    Sentinels(Sentinels),
}

impl Endpoint {
    /// Names the endpoint in error messages until the server's address is known.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Fixed(info) => info.addr().to_string(),
            #[cfg(feature = "sentinel")]
            Self::Sentinels(sentinels) => sentinels.to_string(),
        }
    }

    /// How to authenticate at the server, and where it is if that is fixed.
    pub(crate) fn info(&self) -> &ConnectionInfo {
        match self {
            Self::Fixed(info) => info,
            #[cfg(feature = "sentinel")]
            Self::Sentinels(sentinels) => sentinels.server(),
        }
    }

    /// Every configured server, once each.
    #[cfg_attr(not(any(test, feature = "rustls")), expect(dead_code))]
    pub(crate) fn infos(&self) -> impl Iterator<Item = &ConnectionInfo> {
        match self {
            Self::Fixed(info) => std::slice::from_ref(info).iter().chain(&[]),
            #[cfg(feature = "sentinel")]
            Self::Sentinels(sentinels) => sentinels.infos(),
        }
    }
}
