//! PostgreSQL: version, tables and permissions, the roles of the hosts, and the settings that a client
//! cannot change for itself.

use std::time::Duration;

use distlock::__private::PostgresProbe as Server;
use tokio::time::timeout;

use super::finding::Finding;
use super::redis::{UPGRADE, compare_clocks};
use super::standbys;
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
                .remedy(
                    "find out which server is the current primary, and take the other out of \
                     every instance's URL",
                )
        }
        Role::Primary => Finding::right("hosts", text),
        Role::ReadOnly => Finding::note("hosts", format!("{text}, as a former primary may be"))
            .remedy(
                "if this is a former primary, name the current one in the URL. Otherwise, find \
                 out why default_transaction_read_only is set",
            ),
        Role::Standby => Finding::wrong("hosts", format!("{text}, which grants no locks"))
            .remedy("name the primary in the URL, or list all servers there, separated by commas"),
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
        findings.push(standbys::check(server).await);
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
        Finding::wrong("version", format!("{text}: {OLDEST} or later is needed")).remedy(UPGRADE)
    })
}

async fn permissions(server: &Server) -> Vec<Finding> {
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
        let user = user(server).await;
        let text =
            format!("{user} may not use the schema distlock. Grant that as its owner (psql -U)");
        let grant = format!("GRANT USAGE ON SCHEMA distlock TO {user}");
        return vec![with_psql(Finding::wrong("rights", text), server, &grant)];
    }
    let mut findings = vec![Finding::right("rights", "all that are needed")];
    if !is_current {
        let finding = Finding::note("tables", "they are from an earlier release of distlock");
        findings.push(finding.remedy("distlock migrate, as their owner"));
    }
    findings
}

async fn settings(server: &Server) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(table) = server.ask(UNLOGGED).await {
        let text = format!(
            "{table} is unlogged: a crash or a failover empties it. Change that as its owner \
             (psql -U)"
        );
        // While `ALTER TABLE` waits for a backup, every renewal waits behind it. Without `LOCAL`,
        // a pooler would pass the timeout on to the application.
        let statements = format!("SET LOCAL lock_timeout = 500; ALTER TABLE {table} SET LOGGED");
        findings.push(with_psql(Finding::wrong("durability", text), server, &statements));
    }
    let noted = [
        (
            "durability",
            "current_setting('fsync') = 'off'",
            "fsync is off: a crash of the machine can forget locks",
            "accept that risk, or turn on fsync, which makes every application's commits wait for \
             the disk",
        ),
        (
            "vacuum",
            "'off' IN (current_setting('autovacuum'), current_setting('track_counts'))",
            "autovacuum does not run: the tables of distlock grow, and locks become slower",
            "vacuum the tables in the schema distlock regularly, or turn on autovacuum and \
             track_counts, which adds background disk work in every database",
        ),
        (
            "sessions",
            "current_setting('track_activities') = 'off'",
            "track_activities is off: while a synchronous standby is down, clients cannot see \
             that their commits wait, and each retry occupies another connection",
            "have a superuser turn on track_activities for the locks' user, which affects no \
             other application",
        ),
    ];
    for (what, condition, text, remedy) in noted {
        if holds(server, condition).await {
            findings.push(Finding::note(what, text).server_setting(remedy));
        }
    }
    if holds(server, URL_LOWERS_COMMITS).await {
        let text = "the URL lowers synchronous_commit: a failover or a crash can forget locks";
        let remedy = "remove synchronous_commit from the URL's options";
        findings.push(Finding::note("durability", text).remedy(remedy));
    }
    if holds(server, "NOT has_table_privilege('pg_stat_activity', 'SELECT')").await {
        let text = "this user may not read pg_stat_activity: while a synchronous standby is down, \
                    clients cannot see that their commits wait, and each retry occupies another \
                    connection. A superuser (psql -U) can grant that, which shows this user who \
                    else is connected";
        let grant = format!("GRANT SELECT ON pg_stat_activity TO {}", user(server).await);
        findings.push(with_psql(Finding::note("sessions", text), server, &grant));
    }
    findings
}

/// The session's user, quoted for SQL.
async fn user(server: &Server) -> String {
    server.ask("SELECT quote_ident(current_user)").await.unwrap_or_default()
}

/// Adds the shell command that runs `statements` in the database of the locks.
fn with_psql(finding: Finding, server: &Server, statements: &str) -> Finding {
    let command = server.place().and_then(|(host, port, database)| {
        // psql would read such a name as a connection string.
        let database = if database.contains(['=', ':']) {
            format!("dbname='{}'", database.replace('\\', "\\\\").replace('\'', "\\'"))
        } else {
            database.to_owned()
        };
        let port = port.to_string();
        shlex::try_join(["psql", "-h", &host, "-p", &port, "-d", &database, "-c", statements]).ok()
    });
    match command {
        Some(command) => finding.command(command),
        None => finding.remedy(format!("in the database of the locks, run {statements}")),
    }
}

async fn old_transaction(server: &Server) -> Finding {
    match server.ask(OLDEST_SNAPSHOT).await.as_deref() {
        None => Finding::note("transactions", "not checked: this user may not see them"),
        Some("") => Finding::right("transactions", "none keeps VACUUM from removing dead rows"),
        Some(oldest) => Finding::note(
            "transactions",
            format!("{oldest} keeps VACUUM from removing dead rows: busy locks become slower"),
        )
        .remedy(
            "ask its owner whether it is still needed. It may be unrelated to locks, such as a \
             backup, a batch or a replica, which would fail if you ended it. Locks stay correct \
             if you wait",
        ),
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

const URL_LOWERS_COMMITS: &str = "EXISTS (SELECT FROM pg_settings \
    WHERE name = 'synchronous_commit' AND source = 'client' AND setting IN ('off', 'local'))";

const UNLOGGED: &str = "SELECT 'distlock.' || relname FROM pg_class \
    WHERE relnamespace = to_regnamespace('distlock') AND relkind = 'r' AND relpersistence = 'u'";

/// Names what holds back the removal of old rows the most, or nothing. Only the age in transactions
/// is visible for the sessions of other users. A standby's feedback is in a session of no database.
///
/// A reader matters only in our database, but a writer in any. Every snapshot taken while a writer is
/// open looks as old as that writer, so a tie goes to the writer.
const OLDEST_SNAPSHOT: &str = "SELECT coalesce((
    SELECT what || ', ' || behind || ' transactions old,' FROM (
        SELECT 'the transaction of process ' || pid
                || coalesce(', of the application ' || quote_literal(nullif(application_name, '')), ''),
            CASE WHEN datname <> current_database() THEN age(backend_xid)
                ELSE greatest(age(backend_xmin), age(backend_xid)) END,
            age(backend_xid), xact_start
        FROM pg_stat_activity WHERE usesysid IS NOT NULL AND pid <> pg_backend_pid()
        UNION ALL
        SELECT 'the prepared transaction ' || quote_literal(gid), age(transaction), age(transaction), prepared
        FROM pg_prepared_xacts
        UNION ALL
        SELECT 'the replication slot ' || slot_name, age(xmin), NULL, NULL FROM pg_replication_slots
    ) AS old (what, behind, write_age, began)
    WHERE behind >= 10000 OR behind IS NOT NULL AND began < now() - interval '1 minute'
    ORDER BY behind DESC, write_age DESC NULLS LAST LIMIT 1
), '')";

const OLDEST: u32 = 14;
const TIMEOUT: Duration = Duration::from_secs(10);
