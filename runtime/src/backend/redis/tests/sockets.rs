//! What happens at the level of TCP: a server that cannot be reached, and the end of a silent socket.

use tokio::io::{AsyncReadExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use super::*;

#[tokio::test]
async fn silent_socket_is_closed_in_order_and_reset_only_once_its_server_is_reached_again() {
    let server = RedisServer::start();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    let backend = impatient(patient(config_from_url(&url).unwrap()), PATIENCE);
    let (channel, mut far_end) = open_and_silence(&backend, &listener, &server).await;

    assert_fails_for_now(channel.acquire(&lock("k", "ours"), LEASE).await, "did not answer");
    drop(channel);

    // A reset now could be lost in the outage, and would discard a release that is still unsent.
    far_end.read_to_end(&mut Vec::new()).await.expect("an orderly end, without a reset");
    // A stalled server accepts connections too. A reset would make it drop its unread releases.
    let accept_and_stall = async {
        let mut stalled = listener.accept().await.unwrap().0;
        stalled.read_u8().await.unwrap();
        stalled
    };
    let _stalled = tokio::select! {
        stalled = accept_and_stall => stalled,
        opened = backend.open() => panic!("nobody has answered: {opened:?}"),
    };
    assert!(far_end.take_error().unwrap().is_none(), "it was reset too early");
    let _next = open_and_silence(&backend, &listener, &server).await;
    eventually("the old socket is reset", || far_end.take_error().unwrap().is_some()).await;
}

#[tokio::test]
async fn silent_socket_that_outlives_the_outage_is_reset_and_a_healthy_socket_is_not() {
    let server = RedisServer::start();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    let backend = impatient(patient(config_from_url(&url).unwrap()), PATIENCE);
    let (silent, mut silent_end) = open_and_silence(&backend, &listener, &server).await;
    let (healthy, mut healthy_end) = open_and_silence(&backend, &listener, &server).await;
    assert_fails_for_now(silent.acquire(&lock("k", "ours"), LEASE).await, "did not answer");
    let _next = open_and_silence(&backend, &listener, &server).await;

    drop((silent, healthy));

    healthy_end.read_to_end(&mut Vec::new()).await.expect("an orderly end");
    silent_end.read_to_end(&mut Vec::new()).await.expect_err("a reset");
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn timeout_before_tcp_has_connected_does_not_blame_tls() {
    // Linux drops the attempts to connect to a listener whose backlog is full.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(0).unwrap();
    let address = listener.local_addr().unwrap();
    let _fills_the_backlog = TcpStream::connect(address).await.unwrap();
    let locks = crate::LockClient::builder().url(format!("rediss://{address}"));

    let error = locks.wait(Duration::ZERO).connect().await.unwrap_err().to_string();

    assert!(error.contains("could not connect") && !error.contains("TLS"), "{error}");
}

#[test]
fn keepalive_probes_repeat_every_ten_seconds_for_over_ten_minutes() {
    use socket2::{Domain, Socket, Type};

    let config = config_from_url("redis://host.invalid").unwrap();
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();

    socket.set_tcp_keepalive(config.endpoint.info().tcp_settings().keepalive().unwrap()).unwrap();

    let times = [socket.tcp_keepalive_time(), socket.tcp_keepalive_interval()];
    assert_eq!(times.map(Result::unwrap), [Duration::from_secs(10); 2]);
    assert!(socket.tcp_keepalive_retries().unwrap() > 60);
}

/// Opens a channel through `listener`, which relays to `server` only until the channel is open.
/// Returns the channel, and the listener's end of its socket for requests.
async fn open_and_silence(
    backend: &RedisBackend,
    listener: &TcpListener,
    server: &RedisServer,
) -> (Arc<dyn Channel>, TcpStream) {
    let mut far_ends = Vec::new();
    let relay = async {
        // The socket for requests connects first, and the subscriber second.
        for _ in 0..2 {
            far_ends.push(listener.accept().await.unwrap().0);
        }
        let mut subscriber = far_ends.remove(1);
        let mut upstream = TcpStream::connect(server.address()).await.unwrap();
        tokio::spawn(async move { copy_bidirectional(&mut subscriber, &mut upstream).await });
        let mut upstream = TcpStream::connect(server.address()).await.unwrap();
        copy_bidirectional(&mut far_ends[0], &mut upstream).await
    };
    // No pool keeps a listening channel, so the test decides when its socket is dropped.
    let events = Arc::downgrade(&Contender::event_log());
    let channel = tokio::select! {
        channel = backend.open_listening(events) => channel.unwrap(),
        ended = relay => panic!("the relay has ended: {ended:?}"),
    };
    (channel, far_ends.remove(0))
}
