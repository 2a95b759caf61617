//! A TCP proxy, with which a test breaks its own connections to Redis and nobody else's.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::io::{self, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, MutexGuard};
use tokio::task::JoinSet;
use url::Url;

pub(crate) struct Proxy {
    url: Url,
    connections: Arc<Mutex<Connections>>,
}

impl Proxy {
    /// Forwards a free loopback port to the server of `redis`, until the runtime ends.
    pub(crate) async fn start(redis: &Url) -> Self {
        let server = redis.socket_addrs(|| Some(6379)).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut url = redis.clone();
        url.set_host(Some("127.0.0.1")).unwrap();
        url.set_port(Some(listener.local_addr().unwrap().port())).unwrap();

        let connections = Arc::new(Mutex::new(JoinSet::new()));
        let accepted = Arc::clone(&connections);
        tokio::spawn(async move {
            loop {
                let (socket, _) = listener.accept().await.unwrap();
                accepted.lock().await.spawn(forward(socket, server.clone()));
            }
        });
        Self { url, connections }
    }

    /// The URL of Redis, with the proxy's address in place of the server's.
    pub(crate) fn url(&self) -> &str {
        self.url.as_str()
    }

    /// Closes the open connections. New connections are still forwarded.
    pub(crate) async fn disconnect(&self) {
        drop(self.block().await);
    }

    /// Closes the open connections, and forwards no new one while the result lives. The port stays
    /// bound, since the proxy of another test could otherwise take it.
    pub(crate) async fn block(&self) -> MutexGuard<'_, Connections> {
        let mut connections = self.connections.lock().await;
        assert!(!connections.is_empty(), "nothing has connected through the proxy");
        connections.shutdown().await;
        connections
    }
}

type Connections = JoinSet<io::Result<()>>;

async fn forward(mut socket: TcpStream, server: Vec<SocketAddr>) -> io::Result<()> {
    let mut server = TcpStream::connect(server.as_slice()).await?;
    copy_bidirectional(&mut socket, &mut server).await?;
    Ok(())
}
