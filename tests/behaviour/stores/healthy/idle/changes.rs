//! The changes that several stores have in common.

use std::net::SocketAddr;

use testkit::{Proxy, StoreServer};

use super::case::Case;

/// What has become of a server that is no longer in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Former {
    /// Its connections stay open, and new ones are accepted, but it answers nothing.
    Frozen,
    Stopped,
}

impl Former {
    pub(super) const ALL: [Self; 2] = [Self::Frozen, Self::Stopped];

    /// Makes the server behind `front` look so.
    pub(super) fn imitate(self, front: &Proxy) {
        match self {
            Self::Frozen => front.blackhole(),
            Self::Stopped => {
                front.refuse();
                front.cut();
            }
        }
    }
}

pub(super) const DROPPED: &str = "all connections were silently dropped";

/// A restart, and silently dropped connections, for one of [`StoreServer::NAMES`].
pub(super) fn of_any_store(name: &'static str) -> impl Iterator<Item = Case> {
    let server = start(name);
    let url = server.url_by(&server.addresses());
    let (restart, dropped) = (Case::new("a restart", url, move || server.restart()), dropped(name));
    [restart, if name == "zookeeper" { dropped.needs_retry_errors() } else { dropped }].into_iter()
}

pub(super) fn dropped(name: &str) -> Case {
    let server = start(name);
    let fronts: Vec<_> = server.addresses().into_iter().map(Proxy::blind).collect();
    Case::new(DROPPED, server.url_by(&addresses(&fronts)), move || {
        let _keep = &server;
        fronts.iter().for_each(drop_connections);
    })
}

/// The failovers of a store whose one address moves to the new primary.
pub(super) fn behind_one_address(
    name: &'static str,
    make_read_only: fn(&StoreServer),
) -> impl Iterator<Item = Case> {
    // `None` stands for a former primary that is read-only.
    [Some(Former::Frozen), Some(Former::Stopped), None].into_iter().map(move |former| {
        let (old, new) = (start(name), start(name));
        let front = Proxy::blind(old.addresses()[0]);
        let state = former.map_or_else(|| "ReadOnly".to_owned(), |former| format!("{former:?}"));
        let title = format!("the address has moved, the former primary is {state}");
        Case::new(title, old.url_by(&[front.address()]), move || {
            match former {
                Some(former) => former.imitate(&front),
                None => make_read_only(&old),
            }
            front.heal();
            front.lead_to(new.addresses()[0]);
        })
    })
}

/// Makes the open connections pass nothing any more, as when a firewall has forgotten them.
pub(super) fn drop_connections(front: &Proxy) {
    front.blackhole();
    front.heal();
}

pub(super) fn addresses(fronts: &[Proxy]) -> Vec<SocketAddr> {
    fronts.iter().map(Proxy::address).collect()
}

pub(super) fn start(name: &str) -> StoreServer {
    StoreServer::start(name).expect("the name of a store")
}
