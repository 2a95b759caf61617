//! A PostgreSQL server: version, tables and rights, standbys, clock.

use std::time::Duration;

use tokio::time::timeout;
use tokio_postgres::{NoTls, SimpleQueryMessage};

use super::finding::Finding;
use super::redis::compare_clocks;
use crate::text::time;

pub(super) async fn check(url: &str) -> Vec<Finding> {
    // One limit for all checks: a query that timed out alone would look like a missing right.
    timeout(PATIENCE, check_server(url)).await.unwrap_or_else(|_| {
        vec![Finding::note("server", format!("not checked: no answer within {}", time(PATIENCE)))]
    })
}

async fn check_server(url: &str) -> Vec<Finding> {
    // `locks::check` reports a failed connection, with a better message.
    let Ok((client, connection)) = tokio_postgres::connect(&without_direct(url), NoTls).await
    else {
        let text = if url.contains("sslmode=require") || url.contains("sslmode=verify") {
            "not checked: version, rights, replicas and clock need a connection without TLS"
        } else {
            "not checked: no connection"
        };
        return vec![Finding::note("server", text)];
    };
    tokio::spawn(connection);
    // Runs a query and returns its first value as text.
    let ask = async |statement: &str| -> Option<String> {
        let answer = client.simple_query(statement).await.ok()?;
        answer.iter().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
            _ => None,
        })
    };
    let mut findings = Vec::new();
    if let Some(version) =
        ask("SHOW server_version_num").await.and_then(|version| version.parse::<u32>().ok())
    {
        let text = format!("PostgreSQL {}.{}", version / 10_000, version % 10_000);
        findings.push(if version >= OLDEST * 10_000 {
            Finding::right("version", text)
        } else {
            Finding::wrong("version", format!("{text}: {OLDEST} or later is needed"))
                .mend("update the server")
        });
    }
    findings.push(rights(ask).await);
    if ask("SELECT pg_is_in_recovery()").await.as_deref() == Some("t") {
        findings.push(
            Finding::wrong("replicas", "this server is a standby, which grants no locks")
                .mend("name the primary in the URL, or all servers with commas"),
        );
    } else if let Some(standbys) = ask(STANDBYS).await {
        findings.push(Finding::note("replicas", format!("standbys: {standbys}")));
    } else {
        findings.push(Finding::note("replicas", "none that this user may see"));
    }
    if let Some(seconds) =
        ask("SELECT extract(epoch FROM clock_timestamp())").await.and_then(|time| time.parse().ok())
    {
        findings.push(compare_clocks(Duration::from_secs_f64(seconds)));
    }
    findings
}

async fn rights(ask: impl AsyncFn(&str) -> Option<String>) -> Finding {
    let user = ask("SELECT quote_ident(current_user)").await.unwrap_or_default();
    if ask("SELECT 1 FROM pg_namespace WHERE nspname = 'distlock'").await.is_none() {
        return Finding::wrong("rights", "the tables of distlock are not there")
            .mend("distlock migrate, as a user who may create schemas");
    }
    if ask("SELECT has_schema_privilege('distlock', 'USAGE')").await.as_deref() != Some("t") {
        return Finding::wrong("rights", format!("{user} may not use the schema distlock"))
            .mend(format!("psql -c 'GRANT USAGE ON SCHEMA distlock TO {user}'"));
    }
    Finding::right("rights", "all that are needed")
}

/// Removes distlock's own URL parameter `direct`, which the server would refuse.
fn without_direct(url: &str) -> String {
    let Some((address, parameters)) = url.split_once('?') else { return url.to_owned() };
    let others: Vec<_> = parameters.split('&').filter(|one| !one.starts_with("direct=")).collect();
    if others.is_empty() { address.to_owned() } else { format!("{address}?{}", others.join("&")) }
}

/// Lists the standbys. Their lag is omitted if the user may not see it.
const STANDBYS: &str = "SELECT string_agg(coalesce(nullif(application_name, ''), 'unnamed') || ' (' || sync_state || \
                        coalesce(', ' || round(extract(epoch FROM replay_lag)::numeric, 1) || ' s behind', '') || ')', \
                        ', ') FROM pg_stat_replication";
const OLDEST: u32 = 14;
const PATIENCE: Duration = Duration::from_secs(10);
