//! Early confirmations: renewals that wait in the server for a release.

use testkit::{Data, free_port};
use tokio::time::{advance, pause, resume, timeout};

use super::permissions::{documented, run_as, server_in_use};
use super::*;

/// Longer than any test waits for a reply. The connection's response timeout cuts it to five seconds.
const WITHIN: Duration = Duration::from_mins(1);

/// `first` holds a lock, for which `second` queues with the option `early_confirm`.
struct Scene {
    contender: Contender,
    first: Lock,
    second: Lock,
}

impl Scene {
    async fn at(url: &str) -> Self {
        let config = RedisConfig { confirms_early: true, ..patient(config_from_url(url).unwrap()) };
        let contender = Contender::on(Arc::new(RedisBackend::new(config))).await;
        let [first, second] = [1, 2].map(|it| lock("stock:7", &format!("host:{it}/{it:032x}")));
        hold(contender.channel(), &first).await;
        contender.contend(&second).await;
        Self { contender, first, second }
    }

    /// As `at`, with the further connection open.
    async fn opened(url: &str) -> Self {
        let scene = Self::at(url).await;
        assert!(!scene.confirm(WITHIN).await.unwrap());
        scene
    }

    async fn confirm(&self, within: Duration) -> StoreResult<bool> {
        let renewal = Renewal::new(self.second.clone(), LEASE);
        self.contender.channel().confirm_early(&renewal, within).await
    }

    async fn release(&self) {
        self.contender.channel().release(&self.first, CLAIM).await.unwrap();
    }

    /// Confirms early, and runs `meanwhile` once that confirmation waits in `server`.
    async fn confirm_during(
        &self,
        server: &RedisServer,
        meanwhile: impl Future<Output = ()>,
    ) -> StoreResult<bool> {
        let meanwhile = async {
            eventually("the confirmation waits", || is_blocked(server)).await;
            meanwhile.await;
        };
        tokio::join!(self.confirm(WITHIN), meanwhile).0
    }

    fn wake_key(&self) -> String {
        format!("distlock:{{stock:7}}:queue:{}", self.second.owner)
    }
}

fn is_blocked(server: &RedisServer) -> bool {
    server.run::<String>(&["INFO", "clients"]).contains("\nblocked_clients:1")
}

fn url_of(server: &RedisServer) -> String {
    format!("redis://{}", server.address())
}

#[tokio::test]
async fn release_lets_the_early_confirmation_through_and_leaves_no_wake_key() {
    let server = RedisServer::start();
    let scene = Scene::opened(&url_of(&server)).await;

    let is_renewed = scene.confirm_during(&server, scene.release()).await.unwrap();

    assert!(is_renewed);
    assert!(server.run::<u128>(&["PTTL", "stock:7"]) > CLAIM.as_millis());
    assert_eq!(server.run::<Vec<String>>(&["KEYS", "*"]), ["stock:7"]);
}

#[tokio::test]
async fn wake_key_that_somebody_else_fills_grants_nothing() {
    let server = RedisServer::start();
    let scene = Scene::opened(&url_of(&server)).await;
    let forge = async { server.run::<()>(&["ZADD", &scene.wake_key(), "0", ""]) };

    let is_renewed = scene.confirm_during(&server, forge).await.unwrap();

    assert!(!is_renewed);
    assert!(!server.run::<bool>(&["EXISTS", &scene.wake_key()]), "it was popped");
}

#[tokio::test]
async fn wake_key_that_nobody_pops_expires_with_the_claim_and_is_not_listed() {
    let server = RedisServer::start();
    let scene = Scene::opened(&url_of(&server)).await;

    scene.release().await;

    let ttl: i128 = server.run(&["PTTL", &scene.wake_key()]);
    assert!((1..=CLAIM.as_millis() as i128).contains(&ttl), "{ttl}");
    let admin = server.backend().open().await.unwrap().into_admin().unwrap();
    let page = admin.list(&"".into(), "".into()).await.unwrap();
    assert_eq!(Vec::from_iter(page.locks.iter().map(|(key, _)| &**key)), ["stock:7"]);
}

/// Redis 6.2 would wait for ever with a limit of 1 ms, and any server with one of zero.
#[tokio::test]
async fn pop_has_a_time_limit_of_at_least_ten_milliseconds() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let scene = Scene::opened(&proxy.url()).await;

    for within in [Duration::ZERO, Duration::from_millis(1)] {
        assert!(!timeout(SLACK, scene.confirm(within)).await.unwrap().unwrap());
    }

    let pops = Vec::from_iter(proxy.requests().into_iter().filter(|it| it.starts_with("BZPOPMIN")));
    assert!(pops.len() == 2 && pops.iter().all(|it| it.ends_with(" 0.01")), "{pops:?}");
}

#[tokio::test]
async fn second_contender_does_without_while_the_connection_is_busy() {
    let server = RedisServer::start();
    let scene = Scene::opened(&url_of(&server)).await;

    let is_renewed = scene.confirm_during(&server, async {
        assert!(!scene.confirm(WITHIN).await.unwrap());
        scene.release().await;
    });

    assert!(is_renewed.await.unwrap());
    assert_eq!(server.calls_of("bzpopmin"), 1);
}

/// After a failover, the driver's connection is closed, while the former primary may still answer.
#[tokio::test]
async fn reply_counts_for_nothing_once_the_drivers_connection_has_ended() {
    let server = RedisServer::start();
    let scene = Scene::opened(&url_of(&server)).await;

    let outcome = scene.confirm_during(&server, async {
        server.run::<()>(&["CLIENT", "KILL", "TYPE", "pubsub"]);
        eventually("the channel is closed", || !scene.contender.channel().is_open()).await;
        server.backend().open().await.unwrap().release(&scene.first, CLAIM).await.unwrap();
    });

    assert_fails_for_now(outcome.await, "was closed");
}

#[tokio::test]
async fn lost_reply_is_a_refusal_only_on_a_connection_that_has_never_worked() {
    for has_worked in [false, true] {
        let server = RedisServer::start();
        let proxy = Proxy::start(server.address());
        let scene = Scene::opened(&proxy.url()).await;
        if has_worked {
            assert!(!scene.confirm(Duration::ZERO).await.unwrap());
        }
        proxy.cut_at_next_request("BZPOPMIN");

        let error = scene.confirm(Duration::ZERO).await.unwrap_err();

        assert_eq!(error.kind == StoreErrorKind::Unavailable, has_worked, "{error}");
        let before = server.calls_of("bzpopmin");
        for _ in 0..2 {
            assert!(!scene.confirm(Duration::ZERO).await.unwrap());
        }
        assert_eq!(
            server.calls_of("bzpopmin") > before,
            has_worked,
            "it is tried again immediately"
        );
    }
}

#[tokio::test]
async fn server_that_briefly_takes_no_writes_causes_no_pause() {
    let server = RedisServer::start();
    let scene = Scene::at(&url_of(&server)).await;
    server.run::<()>(&["CONFIG", "SET", "min-replicas-to-write", "1"]);

    // The first confirmation opens the connection, and the second gets `NOREPLICAS`.
    for _ in 0..2 {
        assert!(!scene.confirm(WITHIN).await.unwrap());
    }

    server.run::<()>(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
    assert!(scene.confirm_during(&server, scene.release()).await.unwrap());
}

#[tokio::test]
async fn server_that_is_briefly_a_replica_causes_no_pause() {
    let server = RedisServer::start();
    let scene = Scene::opened(&url_of(&server)).await;
    server.run::<()>(&["REPLICAOF", "127.0.0.1", &free_port().to_string()]);

    assert!(!scene.confirm(WITHIN).await.unwrap());

    server.run::<()>(&["REPLICAOF", "NO", "ONE"]);
    assert!(!scene.confirm(WITHIN).await.unwrap(), "this one only connects again");
    assert!(scene.confirm_during(&server, scene.release()).await.unwrap());
}

#[tokio::test]
async fn balancer_that_first_leads_to_a_replica_causes_no_pause() {
    let primary = RedisServer::start();
    let replica = RedisServer::start();
    replica.run::<()>(&["REPLICAOF", "127.0.0.1", &free_port().to_string()]);
    let balancer = Proxy::start(primary.address());
    let scene = Scene::at(&balancer.url()).await;
    balancer.lead_to(replica.address());
    let greeting = balancer.hold_next_reply("HELLO");

    let (opened, ()) = tokio::join!(scene.confirm(WITHIN), async {
        greeting.reached().await;
        balancer.lead_to(primary.address());
        greeting.open();
    });

    assert!(!opened.unwrap());
    assert!(scene.confirm_during(&primary, scene.release()).await.unwrap());
}

#[tokio::test]
async fn refused_command_is_tried_again_after_a_minute_and_works_with_the_documented_permissions() {
    let folder = testkit::server_folder();
    let server = server_in_use("--aclfile", &folder.path().join("users"));
    server.run::<()>(&documented("locks"));
    let url = format!("redis://locks:password@{}", server.address());
    let scene = Scene::opened(&url).await;
    let error = scene.confirm(WITHIN).await.unwrap_err();
    assert!(error.message.contains("refused BZPOPMIN"), "{error}");
    server.run::<()>(&["ACL", "SETUSER", "locks", "+bzpopmin"]);
    server.run::<()>(&["ACL", "SAVE"]);
    let asks_for_wake_key = async || {
        scene.contender.contend(&scene.second).await;
        let place = ["HGET", "distlock:{stock:7}:waiters", &scene.second.owner];
        server.run::<String>(&place).starts_with('0')
    };

    for (seconds, is_tried) in [(30, false), (30, true)] {
        pause();
        advance(Duration::from_secs(seconds)).await;
        resume();
        for _ in 0..2 {
            assert!(!scene.confirm(Duration::ZERO).await.unwrap());
        }
        assert_eq!(
            (server.calls_of("bzpopmin") > 0, asks_for_wake_key().await),
            (is_tried, is_tried)
        );
    }

    server.run::<()>(&["DEL", "stock:7"]);
    server.restart(Data::Kept);
    let scene = Scene::opened(&url).await;
    assert!(scene.confirm_during(&server, scene.release()).await.unwrap());
    assert_eq!(run_as(&server, "app:theirs", &["GETSET", "cart:1", "pears"]).unwrap(), "apples");
}
