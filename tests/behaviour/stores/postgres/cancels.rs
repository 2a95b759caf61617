//! An operator cancels a statement of the `LockClient`, with `pg_cancel_backend`.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use testkit::{PostgresServer, eventually, free_port, postgres_query, woken_within};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::{TcpListener, TcpStream};

use super::{begin, client, value};
use crate::common::{LONG, LockText, RENEWED, WOKEN, calls_wait};

/// Beside a locked row, renewals are tried in transactions that are rolled back. A cancel between their
/// `BEGIN` and `ROLLBACK` leaves the session in an aborted transaction.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiter_gets_its_lock_after_a_cancel_inside_a_transaction() {
    let port = free_port();
    let settings = ["listen_addresses=127.0.0.1", &format!("port={port}")];
    let server = PostgresServer::start_with(&settings, &[]);
    let url = server.url_at(port, "postgres");
    postgres_query(&url, CANCEL_ITSELF);
    let cancels = Arc::new(AtomicBool::new(true));
    let ours = client(&url_through_proxy(port, Arc::clone(&cancels)).await).await;
    let other = client(&url).await;
    let in_the_way = other.on("awaited").lease(LONG).acquire().await.unwrap();
    let request = |key: &str| ours.on(key).lease(2 * RENEWED).wait(LONG).acquire();
    let _holds = tokio::try_join!(request("locked"), request("free")).unwrap();
    renewed_together(&url).await;
    let _somebody = begin(&url, "SELECT FROM distlock.locks WHERE key = 'locked' FOR UPDATE").await;
    let is_cancelled = async || value(&url, "SELECT is_called FROM cancels") == "t";
    eventually("a statement is cancelled", LONG, is_cancelled).await;
    cancels.store(false, Ordering::SeqCst);

    let waiting = tokio::spawn(request("awaited"));
    calls_wait(&ours, "awaited", 1).await;
    in_the_way.release().await.unwrap();

    drop(woken_within(WOKEN, waiting).await.expect("it is stuck").unwrap().unwrap());
}

/// Waits until one transaction has renewed both holds, which are due together from then on. A hold whose
/// grant was slow is first renewed by itself, and a single renewal needs no transaction that is rolled back.
async fn renewed_together(url: &str) {
    let writers = "SELECT string_agg(DISTINCT xmin::text, ' ') FROM distlock.locks \
                   WHERE key IN ('locked', 'free')";
    let first = value(url, writers);
    let is_renewed = async || {
        let last = value(url, writers);
        last != first && !last.contains(' ')
    };
    eventually("both holds are renewed together", LONG, is_renewed).await;
}

/// Starts a proxy to the server at `port`. While `cancels` is set, it puts a cancel in the place of each
/// `ROLLBACK`: no other session could hit that moment.
async fn url_through_proxy(port: u16, cancels: Arc<AtomicBool>) -> String {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let url = format!("postgres://postgres@{}/postgres", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(carry(client, port, Arc::clone(&cancels)));
        }
    });
    url
}

async fn carry(mut client: TcpStream, port: u16, cancels: Arc<AtomicBool>) -> io::Result<()> {
    let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (client.split(), server.split());
    let requests = async {
        let mut buffer = vec![0; 65_536];
        while let count @ 1.. = from_client.read(&mut buffer).await? {
            for at in (0..count).filter(|_| cancels.load(Ordering::SeqCst)) {
                if buffer[at..count].starts_with(ROLLED_BACK) {
                    buffer[at..][..CANCELLED.len()].copy_from_slice(CANCELLED);
                }
            }
            to_server.write_all(&buffer[..count]).await?;
        }
        Ok(())
    };
    tokio::select! {
        ended = requests => ended,
        ended = copy(&mut from_server, &mut to_client) => ended.map(drop),
    }
}

// Both have the same length, which the message states.
const ROLLED_BACK: &[u8; 17] = b"; BEGIN; ROLLBACK";
const CANCELLED: &[u8; 17] = b";BEGIN;SELECT c()";

/// The function `c`. It counts its calls in a sequence, which an abort does not set back.
const CANCEL_ITSELF: &str = "CREATE SEQUENCE public.cancels; \
    CREATE FUNCTION pg_catalog.c() RETURNS void LANGUAGE sql AS $$ \
    SELECT nextval('public.cancels'); SELECT pg_cancel_backend(pg_backend_pid()); SELECT pg_sleep(10) $$";
