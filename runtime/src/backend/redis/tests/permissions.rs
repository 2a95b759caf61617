//! Users with restricted ACL permissions.

use std::fs;
use std::path::Path;

use testkit::Data;

use super::releases::{held, release_at_once};
use super::*;

#[tokio::test]
async fn a_wrong_password_is_refused_immediately_and_not_repeated_in_the_message() {
    let server = RedisServer::start();
    server.backend_as("app", &["+@all", "~*", "&*"]);
    let url = format!("redis://app:not-that@{}", server.address());
    let error = backend_at(&url).open().await.unwrap_err();
    assert_eq!(error.kind, StoreErrorKind::Permanent);
    let expected = format!(
        "wrong password for redis at {}: check the user and password in the URL (authentication backs off for up to 30s)",
        server.address()
    );
    assert_eq!(&*error.message, expected);
}

#[tokio::test]
async fn a_missing_password_is_refused_immediately() {
    let server = RedisServer::start();
    server.run::<()>(&["ACL", "SETUSER", "admin", "on", "nopass", "+@all", "~*", "&*"]);
    server.run::<()>(&["ACL", "SETUSER", "default", "off"]);
    let error = server.backend().open().await.unwrap_err();
    assert_eq!(error.kind, StoreErrorKind::Permanent);
    assert!(error.message.contains("password"), "{error}");
}

#[tokio::test]
async fn a_password_alone_signs_in_as_the_default_user() {
    let server = RedisServer::start();
    server.run::<()>(&["ACL", "SETUSER", "default", "resetpass", ">se:cr/et"]);
    let url = format!("redis://:se%3Acr%2Fet@{}", server.address());
    let channel = backend_at(&url).open().await.unwrap();
    hold(&*channel, &lock("k", "ours")).await;
}

#[tokio::test]
async fn a_password_changed_at_run_time_is_refused_at_the_next_connection() {
    let server = RedisServer::start();
    let backend = server.backend_as("app", &["+@all", "~*", "&*"]);
    let channel = backend.open().await.unwrap();
    server.run::<()>(&["ACL", "SETUSER", "app", "resetpass", ">other"]);
    server.run::<()>(&["CLIENT", "KILL", "USER", "app"]);
    eventually("the channel closes", || !channel.is_open()).await;
    assert_eq!(kind_of(backend.open().await), StoreErrorKind::Permanent);
}

#[tokio::test]
async fn a_renewal_that_may_not_read_is_refused_and_reports_no_loss() {
    let server = RedisServer::start();
    let channel = server.backend_as("app", &["+@all", "~*", "&*"]).open().await.unwrap();
    let ours = lock("k", "ours");
    hold(&*channel, &ours).await;
    server.run::<()>(&["ACL", "SETUSER", "app", "-get"]);
    assert_eq!(
        kind_of(channel.renew(&[Renewal::new(ours, LEASE)]).await),
        StoreErrorKind::Permanent
    );
}

#[tokio::test]
async fn a_batch_of_renewals_is_split_for_a_forbidden_key_and_for_no_other_refusal() {
    let server = RedisServer::start();
    let channel = server.backend_as("app", &["+@all", "~*", "&*"]).open().await.unwrap();
    let batch = ["a", "b", "c"].map(|key| Renewal::new(lock(key, "ours"), LEASE));
    for renewal in &batch {
        hold(&*channel, &renewal.lock).await;
    }

    server.run::<()>(&["ACL", "SETUSER", "app", "resetkeys", "~[^b]*"]);
    let replies = channel.renew(&batch).await.unwrap();
    assert_eq!(replies, [Renewed::Renewed, Renewed::Unanswered, Renewed::Renewed]);

    server.run::<()>(&["ACL", "SETUSER", "app", "allkeys", "-evalsha", "-eval"]);
    server.run::<()>(&["CONFIG", "RESETSTAT"]);
    assert_eq!(kind_of(channel.renew(&batch).await), StoreErrorKind::Permanent);
    let errors: String = server.run(&["INFO", "errorstats"]);
    assert!(errors.contains("errorstat_NOPERM:count=1\r"), "{errors}");
}

#[tokio::test]
async fn a_database_that_is_not_there_is_refused() {
    let server = RedisServer::start();
    let config = config_from_url(&format!("{}/99", server.url())).unwrap();
    assert_eq!(kind_of(RedisBackend::new(config).open().await), StoreErrorKind::Permanent);
}

/// The commands in the manual's block that creates `user`, each as its words.
fn printed(user: &str) -> Vec<Vec<&'static str>> {
    let page = match user {
        // Another section creates the same user for a cluster.
        "locks" => testkit::section(include_str!("../../../../docs/redis.md"), "Permissions"),
        _ => include_str!("../../../../docs/operating.md"),
    };
    let block = testkit::code_block_with(page, &format!("ACL SETUSER {user} "));
    block.lines().map(|line| line.split(' ').collect()).collect()
}

/// The `ACL SETUSER` command that the manual gives for `user`.
pub(super) fn documented(user: &str) -> Vec<&'static str> {
    printed(user).remove(0)
}

/// A server that persists every write, and reads its users from `file` by the option `read_by`.
/// Another application has the user `app` and the key `cart:1` on it.
pub(super) fn server_in_use(read_by: &str, file: &Path) -> RedisServer {
    fs::write(file, OTHER_USER).unwrap();
    let settings =
        ["--appendonly", "yes", "--appendfsync", "always", read_by, file.to_str().unwrap()];
    let server = RedisServer::start_with(&settings);
    run_as(&server, "app:theirs", &["SET", "cart:1", "apples"]).unwrap();
    server
}

pub(super) fn run_as(
    server: &RedisServer,
    login: &str,
    words: &[&str],
) -> redis::RedisResult<String> {
    let url = format!("redis://{login}@{}", server.address());
    let mut connection = redis::Client::open(url)?.get_connection()?;
    redis::cmd(words[0]).arg(&words[1..]).query(&mut connection)
}

const OTHER_USER: &str = "user app on >theirs ~* &* +@all\n";

#[tokio::test]
async fn the_documented_permissions_are_enough() {
    let folder = testkit::server_folder();
    let file = folder.path().join("users");
    let server = server_in_use("--aclfile", &file);
    // A restart after each block, so that neither relies on the other to save its user.
    for user in ["locks", "locks_viewer"] {
        for command in printed(user) {
            server.run::<()>(&command);
        }
        server.restart(Data::Kept);
    }
    all_users_work(&server).await;
}

#[tokio::test]
async fn the_documented_permissions_are_enough_without_an_acl_file() {
    let folder = testkit::server_folder();
    let file = folder.path().join("redis.conf");
    let server = server_in_use("--include", &file);
    let lines = ["locks", "locks_viewer"].map(|user| documented(user).join(" ")).join("\n");
    fs::write(&file, OTHER_USER.to_owned() + &lines.replace("ACL SETUSER", "user")).unwrap();
    server.restart(Data::Kept);
    all_users_work(&server).await;
}

/// Checks the manual's two users, and the other application of [`server_in_use`].
async fn all_users_work(server: &RedisServer) {
    locks_work(server).await;

    let backend = backend_at(&format!("redis://locks:password@{}", server.address()));
    hold(&*backend.open().await.unwrap(), &lock("stock:9", "ours")).await;
    server.restart(Data::Kept);
    let as_viewer = |words: &[&str]| run_as(server, "locks_viewer:password", words);
    assert_eq!(as_viewer(&["GET", "stock:9"]).unwrap(), "ours");
    assert_eq!(as_viewer(&["DEL", "stock:9"]).unwrap_err().code(), Some("NOPERM"));

    for login in ["locks:password", "locks_viewer:password"] {
        for words in [["GET", "cart:1"], ["SCRIPT", "FLUSH"], ["ACL", "LIST"]] {
            let error = run_as(server, login, &words).unwrap_err();
            assert_eq!(error.code(), Some("NOPERM"), "{login}, {words:?}: {error}");
        }
    }
    assert_eq!(run_as(server, "app:theirs", &["GETSET", "cart:1", "pears"]).unwrap(), "apples");
}

/// Checks that the user `locks` is denied nothing that locks need.
async fn locks_work(server: &RedisServer) {
    let url = format!("redis://locks:password@{}", server.address());
    let backend = backend_at(&url);
    let contender = Contender::on(Arc::new(backend)).await;
    assert!(contender.channel().delivers_events());
    for key in ["stock:7", "stock:{7}", "stock:}{"] {
        let [first, second] = ["first", "second"].map(|owner| lock(key, owner));
        hold(contender.channel(), &first).await;
        assert!(matches!(contender.contend(&second).await, Contended::Queued { .. }));
        let renewal = Renewal::new(first.clone(), LEASE);
        assert_eq!(contender.channel().renew(&[renewal]).await.unwrap(), [Renewed::Renewed]);
        let issued = contender.channel().issue_token(&first, None).await.unwrap();
        assert!(matches!(issued, Issued::Token(_)), "{issued:?}");
        assert!(contender.channel().inspect(&first.key).await.unwrap().is_some());
        let released = contender.channel().release(&first, CLAIM).await.unwrap();
        assert_eq!(released, granted_to(&second));
        contender.hears(Heard::granted(&second)).await;
        contender.channel().release(&second, CLAIM).await.unwrap();
        let issued = contender.channel().issue_token(&first, Some(LEASE)).await.unwrap();
        assert!(matches!(issued, Issued::Token(_)), "{issued:?}");
        contender.channel().release(&first, CLAIM).await.unwrap();
    }
    several_at_once(contender.channel()).await;
    assert_eq!(server.run::<Vec<redis::Value>>(&["ACL", "LOG"]), []);
}

/// Renews and releases several ordinary locks at once.
async fn several_at_once(channel: &dyn Channel) {
    let locks = held(channel, "stock", 4).await;
    let batch: Vec<_> = locks.iter().map(|lock| Renewal::new(lock.clone(), LEASE)).collect();
    assert_eq!(channel.renew(&batch).await.unwrap(), [Renewed::Renewed; 4]);
    assert_eq!(release_at_once(channel, &locks).await, [const { Released::Freed }; 4]);
}

#[tokio::test]
async fn none_of_the_documented_commands_can_be_spared() {
    let all = documented("locks");
    // The permissions that the manual lists as optional.
    let mut spared = vec!["+hello", "+info", "+mget", "+publish", "+subscribe", "+script|load"];
    if testkit::is_redis_6() {
        // It issues tokens by a script, not by a transaction.
        spared.extend(["+multi", "+exec"]);
    }
    let server = RedisServer::start();
    // A script fails at the first command that it may not run.
    let needed = all.iter().filter(|word| word.starts_with('+') && !spared.contains(word));
    for word in needed {
        let mut words: Vec<&str> = all.iter().copied().filter(|other| other != word).collect();
        words.insert(3, "reset");
        server.run::<()>(&words);
        let url = format!("redis://locks:password@{}", server.address());
        let backend = backend_at(&url);
        let outcome = everything(&server, &backend).await;
        server.run::<()>(&["FLUSHALL"]);
        assert!(outcome.is_err(), "{word} is not needed");
    }
    let outcome = everything(&server, &server.backend()).await;
    assert!(outcome.is_ok(), "{outcome:?}");
}

/// Sends every variant of every request.
async fn everything(server: &RedisServer, backend: &RedisBackend) -> StoreResult<()> {
    let event_log = Contender::event_log();
    let weak = Arc::downgrade(&event_log);
    let channel = backend.open_listening(weak).await?;
    let [first, second, third] = ["first", "second", "third"].map(|owner| lock("stock:7", owner));
    channel.acquire(&first, LEASE).await?;
    channel.issue_token(&first, None).await?;
    channel.issue_token(&lock("stock:8", "first"), Some(LEASE)).await?;
    channel.contend(&second, LEASE, KEEP).await?;
    channel.contend(&third, LEASE, KEEP).await?;
    channel.renew(&[Renewal::new(first.clone(), LEASE)]).await?;
    channel.inspect(&first.key).await?;
    // Forgotten scripts are sent in full.
    server.run::<()>(&["SCRIPT", "FLUSH"]);
    for lock in [&first, &second, &third] {
        channel.release(lock, CLAIM).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_user_who_may_not_load_scripts_sends_them_in_full() {
    let server = RedisServer::start();
    let backend = server.backend_as("app", &["+@all", "-script", "~*", "&*"]);
    let channel = backend.open().await.unwrap();
    let ours = lock("k", "ours");
    hold(&*channel, &ours).await;
    assert_eq!(channel.release(&ours, CLAIM).await.unwrap(), Released::Freed);
}

#[tokio::test]
async fn where_mget_is_forbidden_locks_are_looked_at_one_by_one() {
    let server = RedisServer::start();
    let backend = server.backend_as("app", &["+@all", "-mget", "~*", "&*"]);
    several_at_once(&*backend.open().await.unwrap()).await;
}

#[tokio::test]
async fn where_publishing_is_forbidden_a_release_frees_the_lock() {
    let server = RedisServer::start();
    let backend = server.backend_as("app", &["+@all", "-publish", "~*", "&*"]);
    let contender = Contender::on(Arc::new(backend)).await;
    let [holder, waiting] = ["holder", "waiting"].map(|owner| lock("k", owner));
    hold(contender.channel(), &holder).await;
    assert!(matches!(contender.contend(&waiting).await, Contended::Queued { .. }));
    let released = contender.channel().release(&holder, CLAIM).await.unwrap();
    assert_eq!(released, Released::Freed);
    assert_eq!(contender.contend(&waiting).await, Contended::Granted);
}

#[tokio::test]
async fn where_the_channel_is_forbidden_contenders_go_by_timer() {
    let server = RedisServer::start();
    let backend = server.backend_as("app", &["+@all", "~*", "resetchannels"]);
    let deaf = Contender::on(Arc::new(backend)).await;
    let hearing = Contender::on(Arc::new(server.backend())).await;
    assert!(!deaf.channel().delivers_events());
    assert!(hearing.channel().delivers_events());
    let [holder, first, second] = ["holder", "first", "second"].map(|owner| lock("k", owner));
    hold(deaf.channel(), &holder).await;
    assert!(matches!(deaf.contend(&first).await, Contended::Queued { .. }));
    assert!(matches!(hearing.contend(&second).await, Contended::Queued { .. }));
    // Skipping the unsubscribed waiter would starve it; granting to it would leave the lock idle.
    let released = hearing.channel().release(&holder, CLAIM).await.unwrap();
    assert_eq!(released, Released::Freed);
    assert_eq!(deaf.contend(&first).await, Contended::Granted);
}

#[tokio::test]
async fn a_forbidden_key_is_refused() {
    let server = RedisServer::start();
    let backend = server.backend_as("app", &["+@all", "~mine:*", "~distlock:*", "&*"]);
    let channel = backend.open().await.unwrap();
    let theirs = lock("theirs", "ours");
    assert_eq!(kind_of(channel.acquire(&theirs, LEASE).await), StoreErrorKind::Permanent);
    assert_eq!(kind_of(channel.release(&theirs, CLAIM).await), StoreErrorKind::Permanent);
    assert!(channel.is_open());
}

#[tokio::test]
async fn read_only_client_is_refused_with_the_permission_that_it_lacks() {
    let server = RedisServer::start();
    server.run::<()>(&["ACL", "SETUSER", "default", "-pttl"]);
    let mut config = server.config();
    config.settings.is_read_only = true;

    let error = RedisBackend::new(config).open().await.unwrap_err();

    assert_eq!(error.kind, StoreErrorKind::Permanent);
    assert!(error.message.ends_with("inspect locks: grant +pttl"), "{error}");
}
