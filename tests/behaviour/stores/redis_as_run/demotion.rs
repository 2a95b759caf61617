//! A master is replaced, and its name leads to the new one. The former one keeps its connections.

use std::time::Instant;

use distlock::LockClient;
use distlock::settings::LockClientBuilder;
use testkit::{Proxy, RedisServer, eventually, free_port, patient, unique_key};

use crate::common::{LONG, LockText, literal, ms, renews};

/// A renewal is due after a third of this, which leaves seconds to connect again.
const LEASE: u64 = 9_000;

struct Scene {
    former: RedisServer,
    new: RedisServer,
    /// Stands for the name, such as a DNS entry or a Kubernetes service.
    name: Proxy,
}

impl Scene {
    fn new(settings: &[&str]) -> Self {
        let [former, new] = [(); 2].map(|()| RedisServer::with_arguments(settings));
        for server in [&former, &new] {
            server.run::<()>(&["ACL", "SETUSER", "app", "on", ">sesame", "~*", "&*", "+@all"]);
        }
        Self { name: Proxy::start(former.address()), former, new }
    }

    fn make_replica(&self) {
        self.name.lead_to(self.new.address());
        // Of a master that it cannot reach, so that its data goes stale.
        self.former.run::<()>(&["REPLICAOF", "127.0.0.1", &free_port().to_string()]);
    }

    /// Asserts that a lock that the new master has too is renewed there after `demote`.
    async fn hold_outlasts(&self, builder: LockClientBuilder, demote: impl FnOnce(&str)) {
        let (locks, key) = (builder.wait(LONG).connect().await.unwrap(), unique_key("demoted"));
        let guard = locks.on(&key).lease(ms(LEASE)).acquire().await.unwrap();
        let value: Vec<u8> = self.former.run(&["DUMP", &key]);
        let mut restore = redis::cmd("RESTORE");
        restore.arg(&key).arg(LEASE - 1_000).arg(value);
        restore.exec_async(&mut self.new.connection().await).await.unwrap();
        let copied_at = Instant::now();

        demote(&key);

        eventually("the new master has renewed it", ms(2 * LEASE), async || {
            assert!(!guard.is_lost(), "lost");
            let age = i64::try_from(copied_at.elapsed().as_millis()).unwrap();
            let left: i64 = self.new.run(&["PTTL", &key]);
            left > 0 && age + left > LEASE.cast_signed()
        })
        .await;
        guard.release().await.unwrap();
    }
}

#[tokio::test]
async fn hold_leaves_a_former_master_that_answers_masterdown() {
    let scene = Scene::new(&["--replica-serve-stale-data", "no"]);
    scene.hold_outlasts(patient(scene.name.url()), |_| scene.make_replica()).await;
}

#[tokio::test]
async fn hold_of_redisson_leaves_a_former_master_that_answers_masterdown() {
    let scene = Scene::new(&["--replica-serve-stale-data", "no"]);
    let builder = patient(format!("redisson+{}", scene.name.url()));
    scene.hold_outlasts(builder, |_| scene.make_replica()).await;
}

#[tokio::test]
async fn hold_leaves_a_former_master_that_still_takes_writes() {
    let scene = Scene::new(&["--replica-read-only", "no"]);
    scene.hold_outlasts(patient(scene.name.url()), |_| scene.make_replica()).await;
}

#[tokio::test]
async fn hold_leaves_a_former_master_that_remembers_another_holder() {
    let scene = Scene::new(&[]);
    let demote = |key: &str| {
        // In one step, so that no renewal meets the other holder on a master.
        let mut both = redis::pipe();
        both.atomic().cmd("SET").arg(key).arg("other:1/0").arg("PX").arg(60_000);
        both.cmd("REPLICAOF").arg("127.0.0.1").arg(free_port());
        scene.name.lead_to(scene.new.address());
        both.exec(&mut redis::Client::open(scene.former.url()).unwrap()).unwrap();
    };
    scene.hold_outlasts(patient(scene.name.url()), demote).await;
}

/// It was cut off from the others, so nobody could make it a replica. Redis 6.2 lets scripts write in
/// spite of that, as the manual says, so there the hold is still renewed at the former master.
#[tokio::test]
async fn hold_leaves_a_former_master_that_has_lost_its_followers_except_on_redis_6() {
    let scene = Scene::new(&[]);
    let builder = patient(scene.name.url()).response_timeout(ms(1_000));
    let demote = |_: &str| {
        scene.name.lead_to(scene.new.address());
        scene.former.run::<()>(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    };
    if !testkit::is_redis_6() {
        return scene.hold_outlasts(builder, demote).await;
    }
    let locks = builder.wait(LONG).connect().await.unwrap();
    let guard = locks.on("stock").lease(ms(LEASE)).acquire().await.unwrap();
    demote("stock");
    renews(&locks, 1).await;
    assert!(!guard.is_lost() && !scene.new.run::<bool>(&["EXISTS", "stock"]));
}

#[tokio::test]
async fn hold_leaves_a_former_master_whose_disk_has_failed() {
    let scene = Scene::new(&[]);
    let builder = patient(scene.name.url()).response_timeout(ms(1_000));
    let demote = |_: &str| {
        scene.name.lead_to(scene.new.address());
        // A snapshot cannot take the place of a folder.
        std::fs::create_dir(scene.former.folder().join("dump.rdb")).unwrap();
        scene.former.run::<()>(&["CONFIG", "SET", "save", "3600 1"]);
        scene.former.run::<()>(&["BGSAVE"]);
    };
    scene.hold_outlasts(builder, demote).await;
}

#[tokio::test]
async fn former_master_that_still_takes_writes_grants_nothing() {
    let mut forms = vec!["redis://", "redisson+redis://"];
    // Redis 6.2 cannot tell whether another user than `default` may read its settings.
    if !testkit::is_redis_6() {
        forms.push("redis://app:sesame@");
    }
    for (form, is_fenced) in forms.into_iter().flat_map(|form| [(form, false), (form, true)]) {
        let scene = Scene::new(&["--replica-read-only", "no"]);
        let client = async |address| patient(format!("{form}{address}")).connect().await.unwrap();
        let (early, late) = (client(scene.name.address()).await, client(scene.new.address()).await);
        scene.make_replica();
        let _held = late.on("stock").lease(LONG).acquire().await.unwrap();

        let request = if is_fenced { early.on("stock").fencing() } else { early.on("stock") };

        assert!(request.try_acquire().await.unwrap().is_none(), "two holders: {form} {is_fenced}");
    }
}

#[tokio::test]
async fn looking_leaves_a_former_master() {
    let scene = Scene::new(&[]);
    let client = async |url: String| -> LockClient { patient(url).connect().await.unwrap() };
    let (early, late) = (client(scene.name.url()).await, client(scene.new.url()).await);
    scene.make_replica();
    let _held = late.on("stock").lease(LONG).acquire().await.unwrap();

    // The first look may fail, but it must not call the lock free.
    if let Ok(holder) = early.holder(literal("stock")).await {
        assert!(holder.is_some());
    }

    assert!(early.holder(literal("stock")).await.unwrap().is_some());
}
