//! The nodes of a quorum, as a user names them.

use std::fmt;

use super::store::Store;
use crate::backend::memory::MemoryStore;
#[cfg(feature = "redis")]
use crate::backend::redis::RedisConfig;
use crate::backend::toolkit::url::StoreUrl;

/// One of the independent stores of a [quorum](crate::settings::LockClientBuilder::quorum): a URL,
/// a [`MemoryStore`], or a client of the crate `redis`.
///
/// ```
/// use distlock::LockClient;
/// use distlock::testing::MemoryStore;
///
/// # fn main() -> Result<(), distlock::LockError> {
/// let nodes = [MemoryStore::new(), MemoryStore::new(), MemoryStore::new()];
/// let locks = LockClient::builder().quorum(nodes).build()?;
/// # Ok(())
/// # }
/// ```
pub struct QuorumNode(pub(super) Store);

impl fmt::Debug for QuorumNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The store is left out: a URL may hold a password.
        f.debug_struct("QuorumNode").finish_non_exhaustive()
    }
}

impl From<&str> for QuorumNode {
    fn from(url: &str) -> Self {
        Self(Store::Url(url.to_owned()))
    }
}

impl From<String> for QuorumNode {
    fn from(url: String) -> Self {
        Self(Store::Url(url))
    }
}

impl From<MemoryStore> for QuorumNode {
    fn from(store: MemoryStore) -> Self {
        Self(Store::Memory(store))
    }
}

#[cfg(feature = "redis")]
impl From<redis::Client> for QuorumNode {
    fn from(client: redis::Client) -> Self {
        Self(Store::Redis(Box::new(client)))
    }
}

/// Checks that `nodes` form a valid quorum.
pub(super) fn check(nodes: &[Store]) -> Result<(), String> {
    if !(LEAST..=MOST).contains(&nodes.len()) {
        return Err(format!(
            "a quorum of {} nodes is not supported: use {LEAST} to {MOST}, preferably an odd \
             number",
            nodes.len()
        ));
    }
    for (index, node) in nodes.iter().enumerate() {
        let scheme =
            if matches!(node, Store::Quorum(_)) { "redlock".into() } else { node.scheme() };
        if let Some(unfit) = unfit(&scheme) {
            return Err(format!("a node of a quorum cannot be {unfit}"));
        }
        let same = |other: &Store| match (node, other) {
            (Store::Memory(one), Store::Memory(other)) => one.is_same(other),
            // Detects a repeated URL, but not two names for one server.
            (Store::Url(one), Store::Url(other)) => {
                let text = |url| StoreUrl::parse(url).map(|url| url.expose());
                text(one).is_some_and(|one| Some(one) == text(other)) && scheme != "memory"
            }
            _ => false,
        };
        if nodes[..index].iter().any(same) {
            return Err(format!(
                "node {} of the quorum is listed twice: nodes must be independent stores",
                index + 1
            ));
        }
        #[cfg(feature = "redis")]
        if let Some(server) = server_of(node)
            && let Some(earlier) =
                nodes[..index].iter().position(|it| server_of(it).as_ref() == Some(&server))
        {
            return Err(format!(
                "node {} of the quorum is on the same Redis server as node {}, so one restart can give a \
                 lock two holders: give each node its own server, or use that server without a quorum",
                index + 1,
                earlier + 1
            ));
        }
    }
    Ok(())
}

/// The host and port of a node that is a single Redis server, or the path of its socket. Sentinels do
/// not count, because the same ones may watch several independent services.
#[cfg(feature = "redis")]
fn server_of(node: &Store) -> Option<String> {
    let address = match node {
        Store::Redis(client) => client.get_connection_info().addr().to_string(),
        Store::Url(url) if node.is_one_redis() && !node.scheme().contains('-') => {
            let settings = Default::default();
            RedisConfig::read(&mut StoreUrl::parse(url)?, &settings).ok()?.endpoint.name()
        }
        _ => return None,
    };
    Some(address.to_ascii_lowercase())
}

/// Why a store with this scheme cannot be a node.
fn unfit(scheme: &str) -> Option<&'static str> {
    Some(match scheme {
        "redlock" => "a quorum itself: list all nodes in one quorum",
        "file" => "a folder: file locks work on one machine only, so use the file: URL alone",
        "postgres" | "postgresql" => {
            "a PostgreSQL database: use Redis servers, or PostgreSQL alone, and read about \
             failovers on its page of the manual"
        }
        "mysql" | "mariadb" => {
            "a MariaDB or MySQL database: use it alone, and read about failovers on its page of \
             the manual"
        }
        _ if scheme.starts_with("etcd") => "etcd, which is a quorum by itself: use its URL alone",
        _ if scheme.starts_with("zookeeper") => {
            "ZooKeeper, which is a quorum itself: use its URL alone"
        }
        _ => return None,
    })
}

/// The URLs of the nodes that a `redlock://` URL names. Each has its login, its database and its
/// parameters, which therefore count as taken.
pub(super) fn node_urls(url: &mut StoreUrl) -> Result<Vec<String>, String> {
    if !url.has_slashes() || url.encoded_hosts().is_empty() {
        return Err("a redlock: URL names no nodes: write redlock://h1,h2,h3/".to_owned());
    }
    let form = "redlock://[user:password@]h1[:port],h2,h3[/database], the hosts of redis:// URLs";
    let hosts = url.hosts(6379).map_err(|reason| url.unusable(&reason, form))?;
    let login = url.encoded_login().map(|login| format!("{login}@")).unwrap_or_default();
    let before_path = format!("redlock://{login}{}", url.encoded_hosts()).len();
    let rest = url.expose().split_off(before_path);
    let names: Vec<_> = url.untaken().map(|(name, _)| name.to_owned()).collect();
    for name in names {
        url.take_encoded(&name);
    }
    Ok(hosts.iter().map(|host| format!("redis://{login}{host}{rest}")).collect())
}

const LEAST: usize = 3;
const MOST: usize = 15;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_url_names_all_nodes_with_one_user_and_database() {
        let node_urls = |url| node_urls(&mut StoreUrl::parse(url).unwrap()).ok();
        assert_eq!(
            node_urls("redlock://app:p%2Css@a,b:7000,[::1]:7001/2?protocol=resp3").unwrap(),
            [
                "redis://app:p%2Css@a:6379/2?protocol=resp3",
                "redis://app:p%2Css@b:7000/2?protocol=resp3",
                "redis://app:p%2Css@[::1]:7001/2?protocol=resp3",
            ]
        );
        assert_eq!(node_urls("redlock://a,b,c/").unwrap()[1], "redis://b:6379/");
        assert_eq!(node_urls("redlock://a,,c"), None);
        assert_eq!(node_urls("redlock://"), None);
        assert_eq!(node_urls("redlock:a,b,c"), None);
    }
}
