//! PostgreSQL: version, tables and permissions, the roles of the hosts, and the settings that a client
//! cannot change for itself.

use std::time::Duration;

use distlock::__private::PostgresProbe as Server;
use tokio::time::timeout;

use super::finding::Finding;
use super::redis::compare_clocks;
use crate::text::time;

/// A host of the URL that has answered.
struct Host {
    server: Server,
    role: Role,
    /// When its server started. Hosts that lead to one server, as poolers do, have the same.
    started: Option<String>,
}

/// The most useful one first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Primary,
    ReadOnly,
    Standby,
}

pub(super) async fn check(url: &str) -> Vec<Finding> {
    let servers = match Server::all(url) {
        Ok(servers) => servers,
        Err(error) => return vec![not_checked(&error)],
    };
    let (mut hosts, mut findings) = (Vec::new(), Vec::new());
    let attempts: Vec<_> = servers.into_iter().map(|server| tokio::spawn(reach(server))).collect();
    for attempt in attempts {
        match attempt.await.expect("reaching a host does not panic") {
            Ok(host) => hosts.push(host),
            // If no host works, `locks::check` reports that as wrong.
            Err(error) => findings.push(not_checked(&error)),
        }
    }
    findings.extend(roles(&hosts));
    if let Some(host) = hosts.iter().min_by_key(|host| host.role) {
        // One limit for all checks: a query that timed out alone would look like a missing right.
        let checked = timeout(TIMEOUT, check_server(host)).await;
        findings
            .extend(checked.unwrap_or_else(|_| vec![not_checked(&silence(host.server.name()))]));
    }
    findings
}

async fn reach(mut server: Server) -> Result<Host, String> {
    let silence = silence(server.name());
    let reaching = async move {
        server.connect().await?;
        let role = match server.ask(ROLE).await.as_deref() {
            Some("standby") => Role::Standby,
            Some("on") => Role::ReadOnly,
            _ => Role::Primary,
        };
        let started = server.ask("SELECT extract(epoch FROM pg_postmaster_start_time())").await;
        Ok(Host { server, role, started })
    };
    timeout(TIMEOUT, reaching).await.unwrap_or(Err(silence))
}

fn roles(hosts: &[Host]) -> Option<Finding> {
    let describe = |host: &Host| {
        let role = match host.role {
            Role::Primary => "a primary",
            Role::ReadOnly => "read-only by default",
            Role::Standby => "a standby",
        };
        format!("{} is {role}", host.server.name())
    };
    let text = hosts.iter().map(describe).collect::<Vec<_>>().join(", ");
    let best = hosts.iter().min_by_key(|host| host.role)?;
    let is_another = |host: &Host| host.role == best.role && host.started != best.started;
    Some(match best.role {
        Role::Primary if hosts.iter().any(is_another) => {
            Finding::wrong("hosts", format!("{text}: locks on one exclude nobody on the other"))
                .remedy("stop the former primary, or take it out of the URL")
        }
        Role::Primary => Finding::right("hosts", text),
        Role::ReadOnly => Finding::note("hosts", format!("{text}, as a former primary may be"))
            .remedy(
                "if this is the primary, switch default_transaction_read_only off for this user",
            ),
        Role::Standby => Finding::wrong("hosts", format!("{text}, which grants no locks"))
            .remedy("name the primary in the URL, or all servers with commas"),
    })
}

async fn check_server(Host { server, role, .. }: &Host) -> Vec<Finding> {
    let mut findings = Vec::from_iter(version(server).await);
    findings.extend(permissions(server).await);
    if server.forgoes_tls().await {
        let text = "the server offers TLS, but the URL has no sslmode: nothing is encrypted";
        let remedy = "add sslmode=require to the URL, or sslmode=disable if that is intended";
        findings.push(Finding::note("encryption", text).remedy(remedy));
    }
    if *role != Role::Standby {
        findings.push(replicas(server).await);
        findings.extend(settings(server).await);
        findings.push(old_transaction(server).await);
    }
    let now = server.ask("SELECT extract(epoch FROM clock_timestamp())").await;
    if let Some(seconds) = now.and_then(|seconds| seconds.parse().ok()) {
        findings.push(compare_clocks(Duration::from_secs_f64(seconds)));
    }
    findings
}

async fn version(server: &Server) -> Option<Finding> {
    let version: u32 = server.ask("SHOW server_version_num").await?.parse().ok()?;
    let text = format!("PostgreSQL {}.{}", version / 10_000, version % 10_000);
    Some(if version >= OLDEST * 10_000 {
        Finding::right("version", text)
    } else {
        Finding::wrong("version", format!("{text}: {OLDEST} or later is needed"))
            .remedy("update the server")
    })
}

async fn permissions(server: &Server) -> Vec<Finding> {
    let user = server.ask("SELECT quote_ident(current_user)").await.unwrap_or_default();
    if server.ask("SELECT 1 FROM pg_namespace WHERE nspname = 'distlock'").await.is_none() {
        let finding = Finding::wrong("rights", "the tables of distlock are missing");
        return vec![finding.remedy("distlock migrate, as a user who may create schemas")];
    }
    let is_current =
        holds(server, &format!("distlock.version() >= {}", Server::SCHEMA_VERSION)).await;
    // A role that may read all data has the privilege, but the functions refuse it. No lock has an
    // empty key, so this call wakes nobody.
    let may_use = if is_current {
        "distlock.wake('', 0) IS NOT NULL"
    } else {
        "has_schema_privilege('distlock', 'USAGE')"
    };
    if !holds(server, may_use).await {
        let finding = Finding::wrong("rights", format!("{user} may not use the schema distlock"));
        return vec![finding.remedy(format!("psql -c 'GRANT USAGE ON SCHEMA distlock TO {user}'"))];
    }
    let mut findings = vec![Finding::right("rights", "all that are needed")];
    if !is_current {
        let finding = Finding::note("tables", "they are from an earlier release of distlock");
        findings.push(finding.remedy("distlock migrate, as their owner"));
    }
    findings
}

async fn replicas(server: &Server) -> Finding {
    let waits = holds(server, "current_setting('synchronous_standby_names') <> ''").await;
    let standbys = server.ask(STANDBYS).await;
    match standbys {
        Some(standbys) if waits => Finding::right("replicas", format!("standbys: {standbys}")),
        Some(standbys) => Finding::note(
            "replicas",
            format!("standbys: {standbys}; none is synchronous, so a failover can forget locks"),
        ),
        None if waits => {
            Finding::wrong("replicas", "commits wait for a standby, and none is connected")
                .remedy("bring the standby back, or change synchronous_standby_names")
        }
        None => Finding::note("replicas", "no standby is connected"),
    }
}

async fn settings(server: &Server) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(table) = server.ask(UNLOGGED).await {
        let text = format!("{table} is unlogged: a crash or a failover empties it");
        let remedy = format!("psql -c 'ALTER TABLE {table} SET LOGGED'");
        findings.push(Finding::wrong("durability", text).remedy(remedy));
    }
    let noted = [
        (
            "durability",
            "current_setting('fsync') = 'off'",
            "fsync is off: a crash of the machine can forget locks",
            "switch fsync on",
        ),
        (
            "durability",
            "EXISTS (SELECT FROM pg_settings WHERE name = 'synchronous_commit' AND source = 'client' \
             AND setting IN ('off', 'local'))",
            "the URL lowers synchronous_commit: a failover or a crash can forget locks",
            "remove synchronous_commit from the URL's options",
        ),
        (
            "vacuum",
            "'off' IN (current_setting('autovacuum'), current_setting('track_counts'))",
            "autovacuum does not run: the tables of distlock grow, and locks become slower",
            "switch autovacuum and track_counts on",
        ),
        (
            "sessions",
            "current_setting('track_activities') = 'off'",
            "track_activities is off: while a synchronous standby is down, clients cannot see that \
             their commits wait, and each try keeps another session",
            "switch track_activities on",
        ),
        (
            "sessions",
            "NOT has_table_privilege('pg_stat_activity', 'SELECT')",
            "this user may not read pg_stat_activity: while a synchronous standby is down, clients \
             cannot see that their commits wait, and each try keeps another session",
            "psql -c 'GRANT SELECT ON pg_stat_activity TO PUBLIC'",
        ),
    ];
    for (what, condition, text, remedy) in noted {
        if holds(server, condition).await {
            findings.push(Finding::note(what, text).remedy(remedy));
        }
    }
    findings
}

async fn old_transaction(server: &Server) -> Finding {
    match server.ask(OLDEST_SNAPSHOT).await.as_deref() {
        None => Finding::note("transactions", "not checked: this user may not see them"),
        Some("") => Finding::right("transactions", "none keeps old rows from being removed"),
        Some(oldest) => Finding::note(
            "transactions",
            format!("{oldest} keeps old rows from being removed: busy locks become slower"),
        )
        .remedy("end it; idle_in_transaction_session_timeout ends forgotten transactions"),
    }
}

async fn holds(server: &Server, condition: &str) -> bool {
    server.ask(&format!("SELECT {condition}")).await.as_deref() == Some("t")
}

fn not_checked(reason: &str) -> Finding {
    Finding::note("server", format!("not checked: {reason}"))
}

fn silence(name: &str) -> String {
    format!("no answer within {} from {name}", time(TIMEOUT))
}

const ROLE: &str = "SELECT CASE WHEN pg_is_in_recovery() THEN 'standby' \
                    ELSE current_setting('default_transaction_read_only') END";

/// Lists the standbys. Their state and lag are omitted if the user may not see them.
const STANDBYS: &str = "SELECT string_agg(coalesce(nullif(application_name, ''), 'unnamed') || \
    coalesce(' (' || sync_state || \
    coalesce(', ' || round(extract(epoch FROM replay_lag)::numeric, 1) || ' s behind', '') || ')', ''), \
    ', ') FROM pg_stat_replication";

const UNLOGGED: &str = "SELECT 'distlock.' || relname FROM pg_class \
    WHERE relnamespace = to_regnamespace('distlock') AND relkind = 'r' AND relpersistence = 'u'";

/// Names what holds back the removal of old rows the most, or nothing. Only the age in transactions
/// is visible for the sessions of other users. A standby's feedback is in a session of no database.
const OLDEST_SNAPSHOT: &str = "SELECT coalesce((
    SELECT what || ', ' || behind || ' transactions old,' FROM (
        SELECT 'the transaction of process ' || pid, greatest(age(backend_xmin), age(backend_xid)), xact_start
        FROM pg_stat_activity WHERE usesysid IS NOT NULL AND coalesce(datname = current_database(), true)
        UNION ALL
        SELECT 'the prepared transaction ' || quote_literal(gid), age(transaction), prepared
        FROM pg_prepared_xacts WHERE database = current_database()
        UNION ALL
        SELECT 'the replication slot ' || slot_name, age(xmin), NULL FROM pg_replication_slots
    ) AS old (what, behind, began)
    WHERE behind >= 10000 OR behind IS NOT NULL AND began < now() - interval '1 minute'
    ORDER BY behind DESC LIMIT 1
), '')";

const OLDEST: u32 = 14;
const TIMEOUT: Duration = Duration::from_secs(10);
