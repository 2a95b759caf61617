//! PostgreSQL's standbys: whether those that a commit waits for are connected.

use distlock::__private::PostgresProbe as Server;

use super::finding::Finding;
use super::replies::value;

pub(super) async fn check(server: &Server) -> Result<Finding, String> {
    let needed: u32 = value(server, NEEDED).await?;
    let synchronous: u32 = value(server, SYNCHRONOUS).await?;
    let hidden: u32 = value(server, HIDDEN).await?;
    let Some(standbys) = server.ask(STANDBYS).await? else {
        return Ok(match needed {
            0 => Finding::note("replicas", "no standby is connected"),
            _ => missing("commits wait for a standby, and none is connected"),
        });
    };
    let list = format!("standbys: {standbys}");
    Ok(if needed == 0 {
        let text = format!("{list}; none is synchronous, so a failover can forget locks");
        Finding::note("replicas", text)
    } else if synchronous >= needed {
        Finding::right("replicas", list)
    } else if synchronous + hidden >= needed {
        let text = format!(
            "{list}; their state is hidden from this user and was not checked, so a synchronous \
             standby may be missing"
        );
        Finding::note("replicas", text)
            .remedy("to check that, run doctor as a user who has the role pg_read_all_stats")
    } else {
        missing(&format!(
            "commits wait for a synchronous standby that is missing: synchronous_standby_names \
             asks for {needed}. Connected {list}"
        ))
    })
}

fn missing(text: &str) -> Finding {
    Finding::wrong("replicas", text).server_setting(
        "bring the standby back. Clearing synchronous_standby_names also ends the wait, but a \
         failover can then lose locks and every application's latest commits",
    )
}

/// How many standbys a commit waits for: the number in `[FIRST | ANY] 2 (a, b)`, or 1 if the
/// setting is only a list of names.
const NEEDED: &str = "SELECT CASE WHEN setting = '' THEN '0' ELSE coalesce(substring(lower(setting) \
    FROM '^[[:space:]]*(?:first|any)?[[:space:]]*([0-9]+)[[:space:]]*[(]'), '1') END \
    FROM current_setting('synchronous_standby_names') AS setting";

const SYNCHRONOUS: &str =
    "SELECT count(*) FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum')";

/// An ordinary role sees each standby, but not its state.
const HIDDEN: &str = "SELECT count(*) FROM pg_stat_replication WHERE sync_state IS NULL";

/// Lists the standbys. Their state and lag are omitted if the user may not see them.
const STANDBYS: &str = "SELECT string_agg(coalesce(nullif(application_name, ''), 'unnamed') || \
    coalesce(' (' || sync_state || \
    coalesce(', ' || round(extract(epoch FROM replay_lag)::numeric, 1) || ' s behind', '') || ')', ''), \
    ', ') FROM pg_stat_replication";
