//! `min_replicas` on one server, with a proxy that answers `WAIT`.

use futures_util::FutureExt;

use super::*;
use crate::backend::Replaced;

pub(super) const WAIT: &str = "WAIT 1";
const TOO_FEW: &str = "0 of the 1 replicas";

pub(super) fn with_one_replica(backend: impl Fn() -> Arc<dyn Backend>) -> ReplicatedBackend {
    ReplicatedBackend::new(backend(), backend(), 1, PATIENCE)
}

/// A server whose replica seems to acknowledge everything.
async fn start(format: LockFormat) -> (RedisServer, Proxy, Arc<dyn Channel>) {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    proxy.answer_all(WAIT, ":1");
    let channel = with_one_replica(|| in_format(&proxy.url(), format)).open().await.unwrap();
    (server, proxy, channel)
}

#[tokio::test]
async fn grant_and_change_of_owner_need_the_replica_in_either_format() {
    for format in [LockFormat::Distlock, LockFormat::Redisson] {
        let (_server, proxy, channel) = start(format).await;
        let admin = channel.into_admin().unwrap();
        let [first, second] = ["first", "second"].map(|owner| lock("k", owner));
        let replace = || admin.replace(Some(&first.owner), &second, LEASE);

        proxy.answer_next(WAIT, ":0");
        assert_fails_for_now(admin.acquire(&first, LEASE).await, TOO_FEW);
        // The second request is a retry, which finds the new owner already on the primary.
        for _ in 0..2 {
            proxy.answer_next(WAIT, ":0");
            assert_fails_for_now(replace().await, TOO_FEW);
        }

        assert!(matches!(replace().await.unwrap(), Replaced::Done { .. }));
        assert_eq!(admin.look(&first.key, 1).await.unwrap().holders[0].owner, second.owner);
    }
}

#[tokio::test]
async fn readers_that_enter_together_need_the_replica() {
    let (_server, proxy, channel) = start(LockFormat::Distlock).await;
    let [first, others @ ..] = [1, 2, 3].map(|number| Renewal::new(reader("k", number), LEASE));
    hold(&*channel, &first.lock).await;
    proxy.answer_next(WAIT, ":0");

    assert_fails_for_now(channel.bring_along(&first, &others).await, TOO_FEW);
    assert_eq!(channel.bring_along(&first, &others).await.unwrap(), (Renewed::Renewed, 2));
}

#[tokio::test]
async fn node_of_a_quorum_needs_the_replica_for_a_token_but_not_for_a_release() {
    let (_server, proxy, channel) = start(LockFormat::Distlock).await;
    let node = channel.into_node().unwrap();
    let locks = releases::held(&*node, "stock", 2).await;
    proxy.heal();
    proxy.answer_all(WAIT, ":0");

    assert_fails_for_now(node.raise(&locks[0], 7).await, TOO_FEW);
    assert_eq!(node.free(&locks[0]).await.unwrap().released, Released::Freed);
    assert_eq!(node.free_in_order(&locks[1]).await.unwrap().released, Released::Freed);
}

#[tokio::test]
async fn unreplicated_renewal_extends_no_lock_but_still_reports_locks_that_are_gone() {
    let (_server, proxy, channel) = start(LockFormat::Distlock).await;
    let batch = ["held", "lost"].map(|key| Renewal::new(lock(key, "ours"), LEASE));
    hold(&*channel, &batch[0].lock).await;
    proxy.answer_next(WAIT, ":0");

    assert_eq!(channel.renew(&batch).await.unwrap(), [Renewed::Unanswered, Renewed::Gone]);
}

/// A round is one `WAIT` that several locks share. It runs on the driver's runtime if the driver has
/// begun it, even on a caller's channel.
#[tokio::test]
async fn round_whose_runtime_ends_fails_and_blocks_no_later_round() {
    let (_server, _proxy, channel) = start(LockFormat::Distlock).await;
    let batch = [Renewal::new(lock("k", "ours"), LEASE)];
    hold(&*channel, &batch[0].lock).await;
    let other = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let mut renewing = channel.renew(&batch);
    let entered = other.enter();
    assert!(renewing.as_mut().now_or_never().is_none());
    drop(entered);

    other.shutdown_background();

    assert_fails_for_now(renewing.now_or_never().unwrap(), "the runtime shut down");
    assert_eq!(channel.renew(&batch).await.unwrap(), [Renewed::Renewed]);
}
