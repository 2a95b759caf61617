//! Releases that are due at the same moment.

use std::future::poll_fn;
use std::task::Poll;

use futures_util::future::join_all;

use super::*;

#[tokio::test]
async fn releases_of_one_moment_share_a_command() {
    let server = RedisServer::start();
    let channel = server.backend().open().await.unwrap();
    let locks = held(&*channel, "stock", 20).await;
    server.run::<()>(&["CONFIG", "RESETSTAT"]);

    let answers = join_all(locks.iter().map(|lock| channel.release(lock, CLAIM))).await;

    assert!(answers.iter().all(|answer| matches!(answer, Ok(Released::Freed))), "{answers:?}");
    // The first release is sent alone, at once.
    assert_eq!(server.calls_of("evalsha"), 2);
    // The other keys are read by one `MGET`.
    assert_eq!((server.calls_of("get"), server.calls_of("mget")), (1, 1));
}

#[tokio::test]
async fn each_of_several_releases_gets_its_own_answer() {
    let server = RedisServer::start();
    let contender = Contender::on(Arc::new(server.backend())).await;
    let channel = contender.channel();
    let locks = held(channel, "stock", 6).await;
    let next = lock(&locks[3].key, "next");
    assert!(matches!(contender.contend(&next).await, Contended::Queued { .. }));
    server.run::<()>(&["DEL", &locks[2].key]);
    server.run::<()>(&["SET", &locks[4].key, "another"]);
    server.run::<()>(&["DEL", &locks[5].key]);
    server.run::<()>(&["LPUSH", &locks[5].key, "a list"]);

    let answers = release_at_once(channel, &locks).await;

    assert_eq!(
        answers,
        [
            Released::Freed,
            Released::Freed,
            Released::Gone,
            granted_to(&next),
            Released::Foreign,
            Released::Foreign
        ]
    );
}

#[tokio::test]
async fn writers_that_give_up_in_one_batch_let_in_the_readers_behind_them() {
    let server = RedisServer::start();
    let contender = Contender::on(Arc::new(server.backend())).await;
    // The first release is sent alone, and the other two share a batch.
    let writers = ["a", "b", "c"].map(|key| lock(key, "writer"));
    for writer in &writers {
        hold(contender.channel(), &reader(&writer.key, 1)).await;
        for waiter in [writer, &reader(&writer.key, 2)] {
            assert!(matches!(contender.contend(waiter).await, Contended::Queued { .. }));
        }
    }

    release_at_once(contender.channel(), &writers).await;

    for writer in &writers {
        contender.hears(Heard::granted(&reader(&writer.key, 2))).await;
    }
}

/// The script frees a batch of ordinary locks in one step. One unusual lock must disable that.
#[tokio::test]
async fn one_unusual_release_among_others_gets_its_own_answer() {
    let server = RedisServer::start();
    let contender = Contender::on(Arc::new(server.backend())).await;
    let channel = contender.channel();
    for what in ["contended", "gone", "list", "taken"] {
        let locks = held(channel, what, 4).await;
        let key = &*locks[2].key;
        let next = lock(key, "next");
        let expected = match what {
            "contended" => {
                assert!(matches!(contender.contend(&next).await, Contended::Queued { .. }));
                granted_to(&next)
            }
            "gone" => {
                server.run::<()>(&["DEL", key]);
                Released::Gone
            }
            "list" => {
                server.run::<()>(&["DEL", key]);
                server.run::<()>(&["LPUSH", key, "x"]);
                Released::Foreign
            }
            _ => {
                server.run::<()>(&["SET", key, "another", "KEEPTTL"]);
                Released::Taken
            }
        };

        let answers = release_at_once(channel, &locks).await;

        assert_eq!(answers, [Released::Freed, Released::Freed, expected, Released::Freed]);
        let left = server.run::<u64>(&["EXISTS", key]);
        assert_eq!(left, u64::from(what != "gone"), "{what}");
    }
}

#[tokio::test]
async fn the_second_of_two_concurrent_releases_finds_the_lock_gone() {
    let server = RedisServer::start();
    let channel = server.backend().open().await.unwrap();
    let mut locks = held(&*channel, "stock", 3).await;
    locks.push(locks[1].clone());

    let answers = release_at_once(&*channel, &locks).await;

    assert_eq!(answers, [Released::Freed, Released::Freed, Released::Freed, Released::Gone]);
}

#[tokio::test]
async fn only_the_holder_frees_a_lock_that_two_owners_release_concurrently() {
    let server = RedisServer::start();
    let channel = server.backend().open().await.unwrap();
    let mut locks = held(&*channel, "stock", 2).await;
    let theirs = lock(&locks[1].key, "theirs");
    locks.insert(1, theirs.clone());
    locks.push(theirs);

    let answers = release_at_once(&*channel, &locks).await;

    assert_eq!(answers, [Released::Freed, Released::Taken, Released::Freed, Released::Gone]);
}

#[tokio::test]
async fn a_caller_that_leaves_takes_no_other_release_with_it() {
    let server = RedisServer::start();
    let channel = server.backend().open().await.unwrap();
    let locks = held(&*channel, "stock", 4).await;
    let mut releases: Vec<_> = locks.iter().map(|lock| channel.release(lock, CLAIM)).collect();
    poll_fn(|cx| {
        assert!(releases.iter_mut().all(|release| release.as_mut().poll(cx).is_pending()));
        Poll::Ready(())
    })
    .await;

    // Cancel the release that started the batch.
    drop(releases.remove(1));

    for answer in join_all(releases).await {
        assert_eq!(answer.unwrap(), Released::Freed);
    }
    eventually("all are free", || server.run::<u64>(&["DBSIZE"]) == 0).await;
}

#[tokio::test]
async fn a_key_without_permissions_spoils_no_other_release() {
    let server = RedisServer::start();
    let rules = ["+@all", "~mine:*", "~distlock:*", "&*"];
    let channel = server.backend_as("app", &rules).open().await.unwrap();
    let mut locks = held(&*channel, "mine", 3).await;
    locks.insert(2, lock("theirs", "ours"));

    let answers = join_all(locks.iter().map(|lock| channel.release(lock, CLAIM))).await;

    let kinds: Vec<_> =
        answers.into_iter().map(|answer| answer.map_err(|error| error.kind)).collect();
    let freed = || Ok(Released::Freed);
    assert_eq!(kinds, [freed(), freed(), Err(StoreErrorKind::Permanent), freed()]);
}

/// The script may have freed a lock before it met the missing permission.
#[tokio::test]
async fn lock_that_is_gone_after_a_refused_batch_is_not_reported_as_lost() {
    let server = RedisServer::start();
    let rules = ["+@all", "~mine:*", "~distlock:*", "&*"];
    let channel = server.backend_as("app", &rules).open().await.unwrap();
    let locks = ["mine:sent alone", "theirs", "mine:gone"].map(|key| lock(key, "ours"));

    let mut answers = join_all(locks.iter().map(|lock| channel.release(lock, CLAIM))).await;

    assert_eq!(kind_of(answers.remove(2)), StoreErrorKind::Permanent);
}

/// Releases all locks concurrently. All but the first share a command.
pub(super) async fn release_at_once(channel: &dyn Channel, locks: &[Lock]) -> Vec<Released> {
    let answers = join_all(locks.iter().map(|lock| channel.release(lock, CLAIM))).await;
    answers.into_iter().map(Result::unwrap).collect()
}

pub(super) async fn held(channel: &dyn Channel, name: &str, count: usize) -> Vec<Lock> {
    let locks: Vec<_> = (0..count).map(|i| lock(&format!("{name}:{i}"), "ours")).collect();
    for lock in &locks {
        hold(channel, lock).await;
    }
    locks
}

/// The batch's sender ends with its runtime. Neither its callers nor later callers may hang.
#[test]
fn releases_gathered_on_a_runtime_that_ends_are_answered() {
    let server = RedisServer::start();
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let ending = runtime();
    let (mut releases, channel) = ending.block_on(async {
        let channel = server.backend().open().await.unwrap();
        let locks = held(&*channel, "stock", 3).await;
        let mut releases: Vec<_> = locks.iter().map(|lock| channel.release(lock, CLAIM)).collect();
        poll_fn(|cx| {
            assert!(releases.iter_mut().all(|release| release.as_mut().poll(cx).is_pending()));
            Poll::Ready(())
        })
        .await;
        (releases, channel)
    });
    drop(ending);

    let late = channel.release(&lock("stock:9", "ours"), CLAIM);
    // The release that was sent alone belongs to the ended runtime.
    drop(releases.remove(0));
    releases.push(late);
    let answers = runtime().block_on(async {
        tokio::time::timeout(Duration::from_secs(10), join_all(releases)).await
    });

    let answers = answers.expect("nobody waits for ever");
    assert!(answers.iter().all(|answer| answer.is_err()), "{answers:?}");
}

/// This also holds through `ReplicatedBackend`.
#[tokio::test]
async fn a_release_in_order_comes_before_any_later_acquire() {
    let server = RedisServer::start();
    let [main, acks] = [(); 2].map(|()| Arc::new(server.backend()));
    let replicated = ReplicatedBackend::new(Arc::clone(&main) as _, acks, 0, PATIENCE);
    for channel in [main.open().await.unwrap(), replicated.open().await.unwrap()] {
        let locks = held(&*channel, "stock", 2).await;
        let next = lock(&locks[1].key, "next");
        // Keep one release in flight, so that later releases wait for a batch.
        let mut first = channel.release(&locks[0], CLAIM);
        let mut in_order = channel.release_in_order(&locks[1], CLAIM);
        poll_fn(|context| {
            assert!(first.as_mut().poll(context).is_pending());
            assert!(in_order.as_mut().poll(context).is_pending());
            Poll::Ready(())
        })
        .await;

        assert_eq!(channel.acquire(&next, LEASE).await.unwrap(), Acquired::Granted);

        assert_eq!(first.await.unwrap(), Released::Freed);
        assert_eq!(in_order.await.unwrap(), Released::Freed);
        channel.release(&next, CLAIM).await.unwrap();
    }
}
