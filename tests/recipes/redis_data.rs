//! A Redis that keeps the stock. Its writes pass the gates of the database, and are recorded there.

use std::io;
use std::net::SocketAddr;

use sqlx::postgres::PgConnectOptions;
use sqlx::{Connection, Executor, PgConnection};
use testkit::{Proxy, RedisServer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::database::Database;

/// Another server than that of the locks, with one item of SKU 2.
pub(crate) fn start() -> RedisServer {
    let server = RedisServer::start();
    server.run::<()>(&["SET", "stock:{2}", "1"]);
    server
}

/// The way of the process `name` to the server. A write that was sent still runs after a cut.
pub(crate) async fn way_to(server: &RedisServer, database: &Database, name: &str) -> Proxy {
    let (server, books) = (server.address(), database.options(name));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = Proxy::start(listener.local_addr().unwrap());
    tokio::spawn(async move {
        loop {
            // Ends with an error if the client is killed.
            tokio::spawn(relay(listener.accept().await.unwrap().0, server, books.clone()));
        }
    });
    proxy
}

/// A client has one short request under way at a time, so one read has a whole request or reply.
async fn relay(
    mut client: TcpStream,
    server: SocketAddr,
    books: PgConnectOptions,
) -> io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    loop {
        let (mut request, mut reply) = (Vec::with_capacity(4096), Vec::with_capacity(4096));
        let length = tokio::select! {
            length = client.read_buf(&mut request) => length?,
            length = server.read_buf(&mut reply) => length?,
        };
        if length == 0 {
            return Ok(());
        }
        if request.windows(4).any(|word| word == b"EVAL") {
            let mut books = PgConnection::connect_with(&books).await.unwrap();
            books.execute("BEGIN; SELECT pass('Write')").await.unwrap();
            server.write_all(&request).await?;
            server.read_buf(&mut reply).await?;
            let sale = if reply == b":1\r\n" { "INSERT INTO sold VALUES (2);" } else { "" };
            books.execute(sqlx::AssertSqlSafe(format!("{sale} COMMIT"))).await.unwrap();
        } else {
            server.write_all(&request).await?;
        }
        client.write_all(&reply).await?;
    }
}
