//! What leaders and jobs tell in metrics and in the log.

use std::future::pending;
use std::time::{Duration, UNIX_EPOCH};

use distlock::{LockClient, LockKey, MemoryStore};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use testkit::{Proxy, RedisServer, eventually, patient};
use tokio::time::{Instant, sleep};

use crate::log;

const LONG: Duration = Duration::from_secs(60);

/// Starts to collect metrics and warnings.
fn listen() -> PrometheusHandle {
    drop(log::warnings());
    PrometheusBuilder::new().install_recorder().unwrap()
}

/// The series of `metric` that are not zero, each as the value of its last label and its own.
fn nonzero(exporter: &PrometheusHandle, metric: &str) -> Vec<String> {
    let scrape = exporter.render();
    let series = scrape.lines().filter(|line| line.starts_with(metric) && !line.ends_with(" 0"));
    let mut series: Vec<_> =
        series.map(|line| line.rsplit_once("=\"").unwrap().1.replace("\"}", "")).collect();
    series.sort();
    series
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn standby_tells_whether_it_follows_leads_or_cannot_reach_the_store() {
    if testkit::ran_in_own_process() {
        return;
    }
    let (exporter, server) = (listen(), RedisServer::start());
    let proxy = Proxy::start(server.address());
    let shows = async |states: &[&str]| {
        let shown = || nonzero(&exporter, r#"distlock_leader_state{lock="relay""#);
        eventually(&format!("{states:?}"), LONG, async || shown() == states).await;
    };
    let key = LockKey::literal("leader");
    let other = patient(server.url()).lease(LONG).wait(LONG).build().unwrap();
    let others_term = other.lock(&key).acquire().await.unwrap();
    let locks = patient(proxy.url()).build().unwrap();
    let running = tokio::spawn(locks.leader(&key).name("relay").run(|_| pending::<()>()));
    shows(&["following 1"]).await;

    proxy.refuse();
    proxy.cut();
    shows(&["unreachable 1"]).await;
    let warnings = log::about("cannot reach the store");
    let has_reason = |warning: &String| warning.contains("key=leader distlock.error=");
    assert!(!warnings.is_empty() && warnings.iter().all(has_reason), "{warnings:?}");

    others_term.release().await.unwrap();
    proxy.heal();
    shows(&["leading 1"]).await;
    running.abort();
    shows(&[]).await;
}

#[tokio::test(start_paused = true)]
async fn terms_are_counted_by_their_end() {
    if testkit::ran_in_own_process() {
        return;
    }
    let (exporter, store) = (listen(), &MemoryStore::new());
    let locks = LockClient::builder().memory_store(store.clone()).build().unwrap();
    let mut terms = 0;

    let running = locks.leader(LockKey::literal("leader")).run(|_| {
        terms += 1;
        async move {
            match terms {
                1 => return Err("no database"),
                2 => panic!("term {terms}"),
                3 => store.remove("leader"),
                _ => return Ok(()),
            }
            pending().await
        }
    });
    running.await.unwrap();

    let ends = nonzero(&exporter, r#"distlock_leader_terms_total{lock="leader""#);
    assert_eq!(ends, ["failed 2", "lost 1", "resigned 1"]);
    for told in ["error=no database", "error=it panicked: term 2", "leader lost its lock"] {
        assert_eq!(log::about(told).len(), 1, "{told}: {:?}", log::warnings());
    }
}

#[tokio::test(start_paused = true)]
async fn ticks_are_counted_by_their_outcome_and_logged_unless_they_ran() {
    if testkit::ran_in_own_process() {
        return;
    }
    let (exporter, store, start) = (listen(), MemoryStore::new(), Instant::now());
    let locks = LockClient::builder().memory_store(store.clone()).build().unwrap();
    let job = locks.job(LockKey::literal("tidy")).every(Duration::from_secs(10));
    let job = job.__clock(move || UNIX_EPOCH + start.elapsed());
    store.insert_foreign("tidy:10000", "another instance", Some(LONG));

    let running = job.run(|tick| async move {
        match tick.instant().duration_since(UNIX_EPOCH).unwrap().as_secs() {
            20 => return Err("no database"),
            30 => sleep(Duration::from_secs(26)).await,
            _ => {}
        }
        Ok(())
    });
    let shutdown = async {
        sleep(Duration::from_secs(65)).await;
        locks.shutdown(LONG).await
    };
    tokio::try_join!(running, shutdown).unwrap();

    let outcomes = nonzero(&exporter, r#"distlock_job_ticks_total{lock="tidy""#);
    assert_eq!(outcomes, ["done 2", "elsewhere 1", "failed 1", "overlap 2"]);
    let scrape = exporter.render();
    assert!(scrape.contains(r#"distlock_job_ticks_total{lock="tidy",outcome="late"} 0"#));
    assert!(scrape.contains(r#"distlock_acquires_total{lock="tidy:<tick>",outcome="acquired"} 3"#));
    let [failed, skipped] = &log::about("job")[..] else { panic!("{:?}", log::warnings()) };
    assert!(failed.contains("tick=20000 distlock.error=no database"), "{failed}");
    assert!(skipped.contains("tick=40000 distlock.ticks=2 distlock.outcome=overlap"), "{skipped}");
}
