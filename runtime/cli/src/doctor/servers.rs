//! Finds the Redis servers of a store and connects to them.

use std::error::Error;
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, Cmd, Value, cmd};
use tokio::time::timeout;

type Found<T> = Result<T, Box<dyn Error>>;

pub(super) struct Server {
    /// Host and port, for the report. `None` if the URL is for a single server.
    pub(super) name: Option<String>,
    /// The URL, with the plain scheme even if `has_tls` is set.
    url: String,
    has_tls: bool,
}

/// Finds the masters for a URL that the library has accepted. Empty if the store is not Redis.
pub(super) async fn find(url: &str) -> Found<Vec<Server>> {
    let url = url.strip_prefix("redisson+").unwrap_or(url);
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let has_tls = scheme.starts_with("rediss");
    let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, path) = place.split_once('/').unwrap_or((place, ""));
    let (login, hosts) = authority.split_at(authority.rfind('@').map_or(0, |at| at + 1));
    let at = |login: &str, host: &str, database: &str| Server {
        name: Some(host.to_owned()),
        url: format!("redis://{login}{host}/{database}"),
        has_tls,
    };
    let hosts = hosts.split(',').map(str::trim);
    Ok(match scheme {
        "unix" | "redis+unix" => vec![Server { name: None, url: url.to_owned(), has_tls }],
        "redis" | "rediss" => vec![Server { name: None, url: format!("redis://{rest}"), has_tls }],
        "redlock" => hosts.map(|host| at(login, host, path)).collect(),
        "redis-cluster" | "rediss-cluster" => {
            let seeds = hosts.map(|host| at(login, host, ""));
            let (seed, ranges) = first_answer(seeds, cmd("CLUSTER").arg("SLOTS")).await?;
            let primary = |range: &Value| address(range.as_sequence()?.get(2)?, &seed);
            let mut primaries: Vec<_> =
                ranges.as_sequence().unwrap_or_default().iter().filter_map(primary).collect();
            primaries.sort_unstable();
            primaries.dedup();
            primaries.iter().map(|host| at(login, host, "")).collect()
        }
        "redis-sentinel" | "rediss-sentinel" => {
            let setting = |name| query.split('&').find_map(|pair| pair.strip_prefix(name));
            let user = setting("sentinel_user=").unwrap_or_default();
            let theirs =
                setting("sentinel_password=").map(|password| format!("{user}:{password}@"));
            let has_tls = setting("sentinel_tls=").map_or(has_tls, |value| value == "yes");
            let sentinels = hosts.map(|host| {
                let port = if host.ends_with(']') || !host.contains(':') { ":26379" } else { "" };
                Server {
                    has_tls,
                    ..at(theirs.as_deref().unwrap_or_default(), &format!("{host}{port}"), "")
                }
            });
            let (service, database) = path.split_once('/').unwrap_or((path, ""));
            let words = ["GET-MASTER-ADDR-BY-NAME", service];
            let (sentinel, master) = first_answer(sentinels, cmd("SENTINEL").arg(&words)).await?;
            vec![at(
                login,
                &address(&master, &sentinel).ok_or("the sentinels know no such service")?,
                database,
            )]
        }
        _ => Vec::new(),
    })
}

impl Server {
    pub(super) async fn connect(&self) -> Found<MultiplexedConnection> {
        let client = Client::open(&*self.url)?;
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(None)
            .set_response_timeout(Some(PATIENCE));
        let connecting = async {
            if self.has_tls {
                // Without the feature the library has refused the URL.
                #[cfg(feature = "tls")]
                return connect_by_tls(&client, config).await;
            }
            Ok(client.get_multiplexed_async_connection_with_config(&config).await?)
        };
        timeout(PATIENCE, connecting).await?
    }
}

/// Connects with TLS, trusting the system's root certificates as the library does.
#[cfg(feature = "tls")]
async fn connect_by_tls(
    client: &Client,
    config: AsyncConnectionConfig,
) -> Found<MultiplexedConnection> {
    use std::sync::Arc;

    use tokio_rustls::TlsConnector;
    use tokio_rustls::rustls::crypto::ring::default_provider;
    use tokio_rustls::rustls::{ClientConfig, RootCertStore};

    let info = client.get_connection_info();
    let redis::ConnectionAddr::Tcp(host, port) = info.addr() else {
        return Err("TLS needs a host".into());
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let tls = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let stream = tokio::net::TcpStream::connect((&**host, *port)).await?;
    let stream =
        TlsConnector::from(Arc::new(tls)).connect(host.clone().try_into()?, stream).await?;
    let (connection, io) =
        MultiplexedConnection::new_with_config(info.redis_settings(), stream, config).await?;
    tokio::spawn(io);
    Ok(connection)
}

/// Asks the servers in turn. Returns the first whose reply is not nil, with that reply.
async fn first_answer(
    servers: impl Iterator<Item = Server>,
    question: &Cmd,
) -> Found<(Server, Value)> {
    let mut outcome = Err("the URL names no host".into());
    for server in servers {
        outcome = async {
            let answer = question.query_async(&mut server.connect().await?).await?;
            Ok((server, answer))
        }
        .await;
        if outcome.as_ref().is_ok_and(|(_, answer)| *answer != Value::Nil) {
            break;
        }
    }
    outcome
}

/// Reads `host:port` from the start of a reply. An empty host means the host of `asked`.
fn address(reply: &Value, asked: &Server) -> Option<String> {
    let [host, port, ..] = reply.as_sequence()? else { return None };
    let mut host: String = redis::from_redis_value_ref(host).unwrap_or_default();
    if host.is_empty() {
        host = redis::parse_redis_url(&asked.url)?.host_str()?.trim_matches(['[', ']']).to_owned();
    }
    let port: u16 = redis::from_redis_value_ref(port).ok()?;
    Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}

const PATIENCE: Duration = Duration::from_secs(3);
