//! The server's sessions stay few, whatever the server does.

use std::time::Duration;

use testkit::{MariadbServer, eventually, mysql_query as query, patient};
use tokio::runtime::Builder;
use tokio::time::timeout;

use super::{as_app, shop};
use crate::common::{LONG, LockText, literal, ms};

/// How many sessions the users have that are named in `users`, an SQL list.
fn sessions(server: &MariadbServer, users: &str) -> usize {
    let sessions = format!("SELECT id FROM information_schema.processlist WHERE user IN ({users})");
    query(&server.url("mysql"), &sessions).len()
}

/// Makes each commit wait for a semi-synchronous replica that never comes. Returns the statement that ends this.
fn hang_commits(server: &MariadbServer) -> String {
    let run = |statements: &str| query(&server.url("mysql"), statements);
    let variable = if server.is_mariadb() {
        // A commit that is cut short by this limit counts as done, without the replica.
        run("ALTER USER app@localhost WITH MAX_STATEMENT_TIME 0.5");
        "rpl_semi_sync_master"
    } else {
        run("INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'");
        "rpl_semi_sync_source"
    };
    run(&format!("SET GLOBAL {variable}_timeout = 600000, {variable}_enabled = 1"));
    format!("SET GLOBAL {variable}_enabled = 0")
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_that_hang_get_no_company() {
    let server = MariadbServer::start_with(None, &["--log-bin=binlog"]);
    let url = as_app(&shop(&server, "shop").await, "app");
    let client = patient(url).response_timeout(ms(100)).wait(Duration::ZERO).build().unwrap();
    let end_hang = hang_commits(&server);

    let mut errors = String::new();
    for key in 0..10 {
        let call = client.on(&key.to_string()).acquire().await;
        errors += &call.expect_err("granted without the replica").to_string();
    }

    // The callers' connection and the driver's may both be opened while only one session hangs.
    eventually("few sessions are left", ms(10_000), async || sessions(&server, "'app'") <= 4).await;
    assert!(errors.contains("still running"), "{errors}");
    query(&server.url("mysql"), &end_hang);
    client.on("afterwards").wait(LONG).run(|_| async {}).await.unwrap();
}

/// Each runtime ends long before its request would time out, so the client could leave sessions quickly.
#[test]
fn short_lived_runtimes_leave_few_sessions_while_commits_hang() {
    let server = MariadbServer::start_with(None, &["--log-bin=binlog"]);
    let runtime = || Builder::new_current_thread().enable_all().build().unwrap();
    let url = as_app(&runtime().block_on(shop(&server, "shop")), "app");
    let client = patient(url).build().unwrap();
    let end_hang = hang_commits(&server);

    let cancel_a_call = async |key: String| {
        client.holder(literal(&key)).await?;
        timeout(ms(50), client.on(&key).try_acquire()).await.unwrap_or(Ok(None)).map(drop)
    };
    let refusal = (0..100).find_map(|key| runtime().block_on(cancel_a_call(key.to_string())).err());

    assert!(refusal.unwrap().to_string().contains("still running"));
    let are_few = async || sessions(&server, "'app'") <= 4;
    runtime().block_on(eventually("few sessions are left", ms(10_000), are_few));
    query(&server.url("mysql"), &end_hang);
}

#[test]
fn runtime_that_has_ended_leaves_no_session() {
    let server = MariadbServer::shared();
    let runtime = || Builder::new_current_thread().enable_all().build().unwrap();
    let url = as_app(&runtime().block_on(shop(server, "runtimes")), "runtimes");
    let client = patient(url).wait(LONG).build().unwrap();

    for _ in 0..10 {
        runtime().block_on(client.on("k").run(|_| async {})).unwrap();
    }

    let only_the_drivers = async || sessions(server, "'runtimes'") <= 1;
    runtime().block_on(eventually("the sessions end", ms(10_000), only_the_drivers));
}
