//! Each store gets the `data` of each format that it has had, and today's `LockClient` opens it.
//!
//! The SQL comes from the git history. The other layouts are those of the commit that [`Format`] names.
//! ZooKeeper has no test here: its locks end with their process, and its tokens are the server's own.

use std::process::Command;
use std::time::Duration;

use distlock::{LockClient, LockKey};
use futures_util::future::try_join_all;
use serde_json::Value;
use testkit::{
    Cluster, Etcd, MariadbServer, PostgresServer, RedisServer, eventually, mysql_query, patient,
    postgres_query, repository,
};

use super::data::Extra::{Claims, Detached, Groups};
use super::data::Format::{One, Three, Two};
use super::data::{Data, FENCED, Format, LEASE};
use crate::common::LIMIT;

#[tokio::test]
async fn redis_opens_formats_1_to_3() {
    for format in [One, Two, Three] {
        let (server, data) = (RedisServer::start(), Data::new(format, &[Groups, Detached, Claims]));
        write_to_redis(&data, "distlock:fence", "", |words| server.run(words));
        data.assert_opens_whole(&client(server.url())).await;
    }
}

#[tokio::test]
async fn cluster_opens_formats_1_to_3() {
    let cluster = Cluster::start();
    for format in [One, Two, Three] {
        let data = Data::new(format, &[Groups, Detached, Claims]);
        // The smallest number in the slot of `FENCED`.
        write_to_redis(&data, "distlock:{23618}:fence", "", |words| cluster.run(words));
        let locks = client(cluster.url());
        data.assert_opens_whole(&locks).await;
        locks.shutdown(LEASE).await.unwrap();
        cluster.primaries().iter().for_each(|primary| primary.run(&["FLUSHALL"]));
    }
}

#[tokio::test]
async fn quorum_opens_formats_1_to_3() {
    for format in [One, Two, Three] {
        let (nodes, mut data) =
            ([(); 3].map(|()| RedisServer::start()), Data::new(format, &[Claims]));
        // A quorum cannot replace an owner, so a claim keeps its first one.
        for held in &mut data.locks {
            held.owners =
                held.former.take().map_or_else(|| held.owners.clone(), |first| vec![first]);
        }
        for node in &nodes {
            write_to_redis(&data, "distlock:fence", "~1", |words| node.run(words));
        }
        let hosts = nodes.each_ref().map(|node| node.address().to_string()).join(",");
        data.assert_opens_whole(&client(format!("redlock://{hosts}"))).await;
    }
}

#[tokio::test]
async fn redisson_opens_formats_2_and_3() {
    for format in [Two, Three] {
        let (server, data) = (RedisServer::start(), Data::new(format, &[]));
        for held in &data.locks {
            server.run::<()>(&["HSET", &held.key, &held.owners[0], "1"]);
            server.run::<()>(&["PEXPIRE", &held.key, &LEASE_MS.to_string()]);
        }
        let counter = format!("redisson_lock_token:{{{FENCED}}}");
        server.run::<()>(&["SET", &counter, &data.last_token.to_string()]);
        data.assert_opens_whole(&client(format!("redisson+{}", server.url()))).await;
    }
}

#[tokio::test]
async fn postgres_opens_schemas_1_to_3_after_migrate() {
    for (schema, commit, format) in SCHEMAS {
        let (url, data) = postgres_with(&format!("migrated_{schema}"), schema, commit, format);
        let locks = client(url);
        locks.migrate().await.unwrap();
        data.assert_opens_whole(&locks).await;
    }
}

/// Where an administrator makes the tables, the application may be upgraded before them.
#[tokio::test]
async fn postgres_opens_schemas_1_to_3_without_migrate() {
    for (schema, commit, format) in SCHEMAS {
        let (url, data) = postgres_with(&format!("unmigrated_{schema}"), schema, commit, format);
        data.assert_opens_whole(&client(url)).await;
    }
}

/// That schema has no functions that renew several readers in one call.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_renews_readers_in_schema_1() {
    let (schema, commit, format) = SCHEMAS[0];
    let (url, _) = postgres_with("renewed", schema, commit, format);
    let locks = client(url.clone());
    let read = |key| locks.lock(LockKey::literal(key)).shared().lease(Duration::from_secs(15));
    let keys = ["report", "report", "report", "manual", "manual", "other"];
    let guards = try_join_all(keys.map(|key| read(key).acquire())).await.unwrap();

    let value = |query: &str| postgres_query(&url, query)[0].get(0).unwrap().to_owned();
    let first_leases_end = value("SELECT now() + interval '15 s'");
    let renewed =
        format!("SELECT count(*) FROM distlock.holders WHERE expires > '{first_leases_end}'");
    // Five holders were stored before.
    eventually("all are renewed", LIMIT, async || value(&renewed) == "11").await;
    assert!(guards.iter().all(|guard| !guard.is_lost()));
}

#[tokio::test]
async fn mysql_opens_formats_2_and_3() {
    let server = MariadbServer::shared();
    for (commit, format) in [("f21f01e", Two), ("a3dbe91", Three)] {
        let (name, data) = (format!("stored_{commit}"), Data::new(format, &[Detached, Claims]));
        mysql_query(&server.url("mysql"), &format!("CREATE DATABASE {name}"));
        let url = server.url(&name);
        mysql_query(&url, &source(commit, "runtime/src/backend/mysql/tables.sql"));
        mysql_query(&url, &format!("UPDATE distlock_tokens SET last = {}", data.last_token));
        for held in &data.locks {
            let (key, owner) = (&held.key, &held.owners[0]);
            let ends = format!("UTC_TIMESTAMP(6) + INTERVAL {} SECOND", LEASE.as_secs());
            let row = format!("_binary'{key}', '{owner}', 4711, {ends}");
            mysql_query(&url, &format!("INSERT INTO distlock_locks VALUES ({row})"));
        }
        let locks = client(url);
        locks.migrate().await.unwrap();
        data.assert_opens_whole(&locks).await;
    }
}

#[tokio::test]
async fn etcd_opens_formats_2_and_3() {
    for format in [Two, Three] {
        let (etcd, mut data) = (Etcd::start(&[]).await, Data::new(format, &[Detached, Claims]));
        for held in &data.locks {
            let key = held.key.replace('/', "%2F").replace('é', "%C3%A9");
            // An entry is written again when its owner is replaced, and keeps its name.
            let owners: Vec<_> = held.former.iter().chain(&held.owners).collect();
            let name = format!("distlock/{key}/{}", owners[0]);
            for owner in owners {
                etcd.put(&name, owner, LEASE.as_secs()).await;
            }
        }
        // Tokens are etcd's revisions.
        let status = etcd.request("maintenance/status", "{}").await;
        let status: Value = serde_json::from_str(&status).unwrap();
        data.last_token = status["header"]["revision"].as_str().unwrap().parse().unwrap();
        data.assert_opens_whole(&client(etcd.url())).await;
    }
}

/// Only the counter outlives a process. Both formats give it a base, and one more byte for each token.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn file_opens_formats_2_and_3() {
    let (folder, data) = (testkit::server_folder(), Data::new(Two, &[]));
    let (tokens, base) = ("\n".repeat(1000), data.last_token - 1017);
    std::fs::write(folder.path().join("counter"), format!("{base:016}\n{tokens}")).unwrap();
    data.assert_token_grows(&client(format!("file://{}", folder.path().display()))).await;
}

/// On a quorum, each value ends in the `round` of its ballot.
fn write_to_redis(data: &Data, fence: &str, round: &str, run: impl Fn(&[&str])) {
    let lease = LEASE_MS.to_string();
    for held in &data.locks {
        let (key, first) = (&held.key, &held.owners[0]);
        // Format 3 stores a lone holder like an exclusive one.
        let limit = held.limit().filter(|_| data.format == Two || held.owners.len() > 1);
        let Some(limit) = limit else {
            run(&["SET", key, &format!("{first}{round}"), "PX", &lease]);
            continue;
        };
        let id = first.split(['/', '+']).nth(1).unwrap();
        let holders = format!("distlock:{{{key}}}:holders");
        run(&["SET", key, &format!("shared+{limit}/{id}"), "PX", &lease]);
        for owner in &held.owners {
            run(&["ZADD", &holders, &(data.now + LEASE_MS).to_string(), owner]);
        }
        run(&["PEXPIRE", &holders, &lease]);
    }
    let last = format!("{}-{}", data.last_token / 2048, data.last_token % 2048);
    run(&["XADD", fence, "MAXLEN", "0", &last, "", ""]);
}

/// Makes a database with the schema of `commit`, whose own functions then write the data.
fn postgres_with(name: &str, schema: u8, commit: &str, format: Format) -> (String, Data) {
    let (server, data) = (PostgresServer::shared(), Data::new(format, &[Groups, Detached, Claims]));
    postgres_query(&server.url("postgres"), &format!("CREATE DATABASE {name}"));
    let url = server.url(name);
    postgres_query(&url, &source(commit, "runtime/src/backend/postgres/sql"));
    let call = |call: String| postgres_query(&url, &format!("SELECT * FROM {call}"));
    assert_eq!(call("distlock.version()".to_owned())[0].get(0), Some(&*schema.to_string()));

    for held in &data.locks {
        let key = format!("convert_to('{}', 'UTF8')", held.key);
        for owner in &held.owners {
            if held.limit().is_some() {
                call(format!("distlock.enter({key}, '{owner}', {LEASE_MS}, 0, '', 500)"));
            } else if let Some(former) = &held.former {
                call(format!("distlock.acquire({key}, '{former}', {LEASE_MS})"));
                call(format!("distlock.replace({key}, '{former}', '{owner}', {LEASE_MS})"));
            } else {
                call(format!("distlock.acquire({key}, '{owner}', {LEASE_MS})"));
            }
        }
    }
    call(format!("setval('distlock.tokens', {})", data.last_token));
    (url, data)
}

/// The file `path` of `commit`, or the files of that folder in the order of their names.
fn source(commit: &str, path: &str) -> String {
    let mut git = Command::new("git");
    git.current_dir(repository()).args(["grep", "-h", "--no-line-number", "--no-column"]);
    let output =
        git.args(["--no-color", "", commit, "--", path]).output().expect("git is installed");
    assert!(
        output.status.success(),
        "this test needs commit {commit}: run `git fetch --unshallow`"
    );
    String::from_utf8(output.stdout).expect("SQL is text")
}

fn client(url: String) -> LockClient {
    patient(url).lease(LEASE).wait(LEASE).build().unwrap()
}

/// Each version of PostgreSQL's schema, the commit that introduced it, and that commit's format.
const SCHEMAS: [(u8, &str, Format); 3] =
    [(1, "f21f01e", Two), (2, "a3dbe91", Three), (3, "a067422", Three)];

const LEASE_MS: u64 = LEASE.as_secs() * 1000;
