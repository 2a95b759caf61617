//! Redis-specific tests of inspecting locks and replacing their owners.

use super::permissions::documented;
use super::*;
use crate::backend::{AdminChannel, Replaced};

async fn admin(backend: RedisBackend) -> Arc<dyn AdminChannel> {
    backend.open().await.unwrap().into_admin().unwrap()
}

fn owner(number: usize) -> String {
    format!("host:1/{number:032x}")
}

#[tokio::test]
async fn a_list_needs_one_more_permission_than_locks_do() {
    let server = RedisServer::start();
    server.run::<()>(&documented("locks"));
    let url = format!("redis://locks:password@{}", server.address());
    let admin = admin(backend_at(&url)).await;
    hold(&*admin, &lock("stock:7", &owner(7))).await;
    let everywhere = || admin.list(&"".into(), "".into());
    let error = everywhere().await.unwrap_err();
    assert_eq!(error.kind, StoreErrorKind::Permanent);
    assert!(error.message.contains("grant +scan"), "{error}");

    server.run::<()>(&["ACL", "SETUSER", "locks", "+scan"]);
    // The user has no right to this key.
    server.run::<()>(&["SET", "jobs:1", &owner(1), "PX", "60000"]);
    let page = everywhere().await.unwrap();
    assert_eq!(page.locks.iter().map(|(key, _)| &**key).collect::<Vec<_>>(), ["stock:7"]);
    // The other admin requests need no extra permissions.
    assert_eq!(admin.look(&"stock:7".into(), 9).await.unwrap().holders.len(), 1);
    let replaced = admin.replace(None, &lock("stock:7", &owner(8)), LEASE).await.unwrap();
    assert!(matches!(replaced, Replaced::Done { .. }), "{replaced:?}");
    admin.announce(&"stock:7".into()).await.unwrap();
}

/// Uses the stored format that the manual's page on compatibility describes.
#[tokio::test]
async fn several_holders_are_read_and_replaced_in_the_documented_format() {
    let server = RedisServer::start();
    let admin = admin(server.backend()).await;
    let [first, second, new] = [1, 2, 3].map(|number| format!("{}+3", owner(number)));
    let time: Vec<u64> = server.run(&["TIME"]);
    let lease_ms = u64::try_from(LEASE.as_millis()).unwrap();
    let ends = |leases: u64| (time[0] * 1000 + leases * lease_ms).to_string();
    let longest = (2 * lease_ms).to_string();
    let value = format!("shared+3/{:032x}", 9);
    server.run::<()>(&["SET", "k", &value, "PX", &longest]);
    let places = ["ZADD", "distlock:{k}:holders", &ends(1), &first, &ends(2), &second];
    server.run::<()>(&places);
    server.run::<()>(&["PEXPIRE", "distlock:{k}:holders", &longest]);

    let holders = async || {
        let seen = admin.look(&"k".into(), 9).await.unwrap();
        seen.holders.iter().map(|holder| holder.owner.as_ref().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(holders().await, [second.clone(), first.clone()]);
    let listed = admin.list(&"k".into(), "".into()).await.unwrap().locks;
    assert_eq!(listed[0].1.len(), 2);

    let (former, ours) = (Arc::from(&*second), lock("k", &new));
    let replaced = admin.replace(Some(&former), &ours, Duration::from_secs(10)).await.unwrap();
    assert!(matches!(replaced, Replaced::Done { remaining } if remaining > LEASE), "{replaced:?}");
    assert_eq!(holders().await, [first.clone(), new]);
    assert_eq!(server.run::<String>(&["GET", "k"]), value);
    // Both keys expire with the last hold.
    for key in ["k", "distlock:{k}:holders"] {
        let ttl_ms: u64 = server.run(&["PTTL", key]);
        assert!(ttl_ms <= lease_ms, "{key}: {ttl_ms}");
    }
    let refused = admin.replace(Some(&former), &lock("k", &owner(4)), LEASE).await.unwrap();
    assert_eq!(refused, Replaced::HeldBy(first.as_str().into()));

    admin.replace(None, &lock("k", &owner(5)), LEASE).await.unwrap();
    assert_eq!(holders().await, [owner(5)]);
    assert_eq!(server.run::<Vec<String>>(&["KEYS", "*"]), ["k"]);
}

#[tokio::test]
async fn keys_that_are_no_locks_are_not_sent() {
    let server = RedisServer::start();
    let admin = admin(server.backend()).await;
    for number in 0..20 {
        let cached = "x".repeat(1_000_000);
        server.run::<()>(&["SET", &format!("cache:{number}"), &cached, "PX", "60000"]);
    }
    hold(&*admin, &lock("cache:lock", &owner(1))).await;
    let sent = || -> u64 {
        let stats: String = server.run(&["INFO", "stats"]);
        let sent = stats.lines().find_map(|line| line.strip_prefix("total_net_output_bytes:"));
        sent.unwrap().trim().parse().unwrap()
    };
    let before = sent();
    let page = admin.list(&"cache:".into(), "".into()).await.unwrap();
    assert_eq!(page.locks.len(), 1);
    assert!(sent() - before < 1_000_000);
}
