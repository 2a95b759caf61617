//! A row that somebody's transaction keeps locked harms only those who need it.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts};
use testkit::{MariadbServer, eventually, mysql_query as query, patient, woken_within};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::shop;
use crate::common::{LONG, LockText, RENEWED, ms};

/// Locks rows until the returned connection commits or ends.
async fn keep_locked(url: &str, rows: &[&str]) -> Conn {
    let mut somebody = Conn::new(Opts::from_url(url).unwrap()).await.unwrap();
    somebody.query_drop("START TRANSACTION").await.unwrap();
    for row in rows {
        somebody.query_drop(format!("SELECT * FROM {row} FOR UPDATE")).await.unwrap();
    }
    somebody
}

/// The client renews, waits for and releases a locked row each, all on its driver's connection.
#[tokio::test(flavor = "multi_thread")]
async fn other_holds_of_the_client_outlast_locked_rows() {
    let url = shop(MariadbServer::shared(), "locked_rows").await;
    let [client, rival] = [(); 2].map(|()| patient(&url).lease(RENEWED).build().unwrap());
    let _rivals = rival.on("awaited").acquire().await.unwrap();
    let waiting = tokio::spawn(client.on("awaited").wait(LONG).acquire());
    let mut holds = Vec::new();
    for key in ["a", "b", "z", "dropped", "stuck"] {
        holds.push(client.on(key).acquire().await.unwrap());
    }
    let (stuck, dropped) = (holds.pop().unwrap(), holds.pop().unwrap());
    let rows =
        ["awaited", "dropped", "stuck"].map(|key| format!("distlock_locks WHERE name = '{key}'"));
    let mut somebody = keep_locked(&url, &rows.each_ref().map(String::as_str)).await;
    drop(dropped);

    woken_within(LONG, stuck.lost()).await.unwrap();

    // These began before `stuck`, so they have been renewed since.
    holds.iter().for_each(|hold| hold.check().unwrap());
    somebody.query_drop("COMMIT").await.unwrap();
    drop(waiting.await.unwrap().unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn locked_counter_of_tokens_holds_up_no_call_without_a_token() {
    let url = shop(MariadbServer::shared(), "locked_counter").await;
    let client = patient(&url).response_timeout(LONG).wait(LONG).connect().await.unwrap();
    let mut somebody = keep_locked(&url, &["distlock_tokens"]).await;
    // One after the other, these would wait for half a minute.
    let fenced = (0..30).map(|key| client.on(&format!("fenced:{key}")).fencing().acquire());
    let fenced: JoinSet<_> = fenced.collect();
    let begun = "SELECT 1 FROM distlock_locks LIMIT 1";
    eventually("a call waits for the counter", LONG, async || !query(&url, begun).is_empty()).await;

    let plain = woken_within(ms(10_000), client.on("plain").acquire()).await;

    drop(plain.expect("it is held up").unwrap());
    somebody.query_drop("COMMIT").await.unwrap();
    for guard in fenced.join_all().await {
        drop(guard.unwrap());
    }
}

/// As with slow commits on a busy key: whenever one transaction ends, the next has the row.
#[tokio::test(flavor = "multi_thread")]
async fn call_gets_its_turn_at_a_row_that_is_never_idle() {
    let url = shop(MariadbServer::shared(), "never_idle").await;
    let client = patient(&url).response_timeout(LONG).wait(Duration::ZERO).build().unwrap();
    client.on("k").run(|_| async {}).await.unwrap();
    let (mut writers, (begins, mut begun)) = (JoinSet::new(), mpsc::unbounded_channel());
    for _ in 0..3 {
        let mut writer = Conn::new(Opts::from_url(&url).unwrap()).await.unwrap();
        let turn = "BEGIN; SELECT 1 FROM distlock_locks WHERE name = 'k' FOR UPDATE; DO SLEEP(0.005); COMMIT; ";
        let begins = begins.clone();
        writers.spawn(async move {
            while begins.send(()).is_ok() {
                writer.query_drop(turn.repeat(20) + "DO 0").await.unwrap();
            }
        });
    }
    for _ in 0..6 {
        begun.recv().await.unwrap();
    }

    for _ in 0..3 {
        client.on("k").run(|_| async {}).await.unwrap();
    }

    assert!(writers.try_join_next().is_none(), "a writer has failed");
}

#[tokio::test]
async fn call_on_a_row_that_stays_locked_says_so() {
    let url = shop(MariadbServer::shared(), "stays_locked").await;
    let client = patient(&url).response_timeout(ms(2_000)).connect().await.unwrap();
    client.on("k").wait(LONG).run(|_| async {}).await.unwrap();
    let _somebody = keep_locked(&url, &["distlock_locks WHERE name = 'k'"]).await;

    let error = client.on("k").wait(Duration::ZERO).acquire().await.unwrap_err();

    assert!(error.to_string().contains("another transaction keeps"), "{error}");
}
