//! A load balancer, for which a test decides what happens to each connection.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

/// What happens to a new connection.
#[derive(Clone, Copy, Debug)]
pub(super) enum Route {
    Closed,
    /// Its first request gets this reply, and then it is closed.
    Refused(&'static str),
    Silent,
    To(SocketAddr),
}

/// Starts a load balancer on the test's runtime, and returns its URL. For each new connection,
/// `route` gets the number of open connections to servers.
pub(super) async fn start(mut route: impl FnMut(usize) -> Route + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let open = Arc::new(());
        loop {
            let (client, _) = listener.accept().await.unwrap();
            let route = route(Arc::strong_count(&open) - 1);
            let counted = matches!(route, Route::To(_)).then(|| Arc::clone(&open));
            // An error means that one side has gone.
            tokio::spawn(async move { drop((carry(client, route).await, counted)) });
        }
    });
    url
}

async fn carry(mut client: TcpStream, route: Route) -> io::Result<()> {
    match route {
        Route::Closed => Ok(()),
        Route::Refused(reply) => {
            client.read_buf(&mut Vec::with_capacity(1024)).await?;
            client.write_all(reply.as_bytes()).await
        }
        Route::Silent => client.read_to_end(&mut Vec::new()).await.map(drop),
        Route::To(address) => {
            copy_bidirectional(&mut client, &mut TcpStream::connect(address).await?).await.map(drop)
        }
    }
}
