//! Clients contend on real servers and proxies other than Redis, and on servers with I/O threads.

use std::sync::Arc;
use std::time::Instant;

use distlock::LockErrorKind;
use testkit::{CompatibleServer, RedisServer, patient};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::refusal_of;
use crate::common::{Inside, LONG, LockText, ms};

/// Six clients compete for 16 keys, and often give up. A witness counts the bodies of each key.
async fn bodies_never_overlap(url: &str) {
    let witnesses: Arc<[Inside; 16]> = Arc::default();
    let (mut tasks, start) = (JoinSet::new(), Instant::now());
    for client in 0..6 {
        let locks = patient(url).wait(LONG).lease(LONG).connect().await.unwrap();
        for task in 0..8 {
            let (locks, witnesses) = (locks.clone(), Arc::clone(&witnesses));
            tasks.spawn(async move {
                let mut round = client * 8 + task;
                while start.elapsed() < ms(10_000) || witnesses.iter().any(|it| it.total() < 10) {
                    assert!(start.elapsed() < 2 * LONG, "too few bodies run");
                    round += 2 * task + 1;
                    let (key, wait) = (round % 16, ms(20 + round as u64 * 37 % 180));
                    let body = async |_| {
                        let _visit = witnesses[key].enter();
                        sleep(ms(5)).await;
                    };
                    if let Err(error) = locks.on(&format!("stock:{key}")).wait(wait).run(body).await
                    {
                        let is_late = error.kind() == LockErrorKind::Timeout;
                        assert!(is_late && !error.to_string().contains("unexpected"), "{error}");
                    }
                }
            });
        }
    }
    tasks.join_all().await;
    assert_eq!(witnesses.each_ref().map(Inside::most), [1; 16]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Kvrocks: ./tests/run --server kvrocks"]
async fn critical_sections_never_overlap_on_kvrocks() {
    bodies_never_overlap(&CompatibleServer::kvrocks().url()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs twemproxy: ./tests/run --server twemproxy"]
async fn critical_sections_never_overlap_through_twemproxy() {
    bodies_never_overlap(&CompatibleServer::twemproxy().url()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "for servers that tear messages: .ci/run all_servers"]
async fn contended_calls_never_overlap_with_eight_io_threads() {
    bodies_never_overlap(&RedisServer::with_arguments(&["--io-threads", "8"]).url()).await;
}

#[tokio::test]
#[ignore = "needs twemproxy: ./tests/run --server twemproxy"]
async fn setting_that_reorders_requests_is_named_on_twemproxy() {
    let proxy = CompatibleServer::twemproxy_with_connections(2);
    for scheme in ["", "redisson+"] {
        let text = refusal_of(&format!("{scheme}{}", proxy.url())).await;
        assert!(text.contains("server_connections: 1"), "{text}");
    }
}
