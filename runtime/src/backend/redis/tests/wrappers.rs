//! `leave_free` and Redisson's format wrap a channel, and must pass on what they do not change.

use tokio::time::timeout;

use super::*;

/// A backend whose pauses outlast the test.
fn leaving_free(url: &str) -> Arc<dyn Backend> {
    Arc::new(LeaveFreeBackend::new(Arc::new(backend_at(url)), LEASE))
}

#[tokio::test]
async fn leave_free_renews_read_locks_and_hands_them_over_without_a_pause() {
    let server = RedisServer::start();
    let contender = Contender::on(leaving_free(&server.url())).await;
    let (channel, writer) = (contender.channel(), lock("k", "writer"));
    let readers = [1, 2].map(|number| Renewal::new(reader("k", number), LEASE));
    hold(channel, &readers[0].lock).await;
    assert!(matches!(contender.contend(&writer).await, Contended::Queued { .. }));

    let brought = channel.bring_along(&readers[0], &readers[1..]).await.unwrap();
    assert_eq!(brought, (Renewed::Renewed, 1));
    assert_eq!(channel.renew(&readers).await.unwrap(), [Renewed::Renewed; 2]);
    assert!(channel.wake(&writer.key, CLAIM).await.unwrap());
    for reader in &readers {
        channel.release(&reader.lock, CLAIM).await.unwrap();
    }

    assert_eq!(contender.contend(&writer).await, Contended::Mine);
    assert_eq!(channel.inspect(&writer.key).await.unwrap().unwrap().owner, writer.owner);
}

#[tokio::test]
async fn waiter_that_gives_up_does_not_end_the_pause_of_leave_free() {
    let server = RedisServer::start();
    let channel = leaving_free(&server.url()).open().await.unwrap();
    let [holder, waiter, next] = ["holder", "waiter", "next"].map(|owner| lock("k", owner));
    hold(&*channel, &holder).await;
    channel.release(&holder, CLAIM).await.unwrap();

    channel.release(&waiter, CLAIM).await.unwrap();

    assert_eq!(channel.acquire(&next, LEASE).await.unwrap(), Acquired::HeldBy(holder.owner));
}

#[tokio::test]
async fn silent_connection_can_be_closed_before_its_timeout() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    for backend in [leaving_free(&proxy.url()), in_format(&proxy.url(), LockFormat::Redisson)] {
        let channel = backend.open().await.unwrap();
        assert!(channel.silent_for("k") < LEASE);
        proxy.blackhole();

        testkit::eventually("it is closed", 3 * SLACK, async || {
            // A connection counts as silent only after a request was given up on it.
            timeout(Duration::from_millis(50), channel.inspect(&"k".into())).await.unwrap_err();
            channel.retire("k");
            !channel.is_open()
        })
        .await;
        proxy.heal();
    }
}
