//! Builds the SQL for each request, as a `Step` of one or more statements.
//!
//! Each statement is its own transaction, unless the step starts and commits one explicitly. A step
//! is sent in one message, so the database completes it without waiting for the client.
//!
//! `SYSDATE` is the time at which a statement reaches the row. `NOW` would be the time before it
//! waited for the row lock.

use std::fmt::Write;
use std::time::Duration;

use crate::backend::{Lock, Renewal};

/// Statements that are sent together.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) sql: String,
    /// How many statements return a result set. The last statement always does.
    pub(super) results: usize,
    /// Whether the caller splits the step up after a row conflict, so it must not be resent whole.
    pub(super) splits: bool,
}

impl Step {
    fn new(sql: String) -> Self {
        Self { sql, results: 1, splits: false }
    }
}

/// Writes steps for the tables of one database.
#[derive(Clone, Debug)]
pub(super) struct Tables {
    locks: String,
    tokens: String,
}

impl Tables {
    /// Qualifies the table names, so that the session's default database does not matter.
    pub(super) fn of(database: &str) -> Self {
        let database = database.replace('`', "``");
        Self {
            locks: format!("`{database}`.distlock_locks"),
            tokens: format!("`{database}`.distlock_tokens"),
        }
    }

    /// Statements that change nothing, but fail if the user lacks a right that the steps need.
    pub(super) fn check(&self) -> String {
        let Self { locks, tokens } = self;
        format!(
            "INSERT INTO {locks} SELECT * FROM {locks} WHERE FALSE; \
             UPDATE {locks} SET request = request WHERE FALSE; \
             DELETE FROM {locks} WHERE FALSE; \
             UPDATE {tokens} SET last = last WHERE FALSE"
        )
    }

    /// Takes a free lock. The reply has the owner, whether `request` took it, and the time left.
    pub(super) fn acquire(&self, lock: &Lock, lease: Duration, request: u64) -> Step {
        let Self { locks, .. } = self;
        let key = literal(&lock.key);
        let take = self.take(lock, lease, request);
        let found =
            format!("SELECT owner, request = {request}, {LEFT} FROM {locks} WHERE name = {key}");
        Step::new(format!("{take}; {found}"))
    }

    /// The statements that take a free lock. A released lock keeps its row, because repeatedly
    /// inserting and deleting a row causes deadlocks.
    fn take(&self, lock: &Lock, lease: Duration, request: u64) -> String {
        let Self { locks, .. } = self;
        let (key, owner, ends) = (literal(&lock.key), literal(&lock.owner), from_now(lease));
        format!(
            "UPDATE {locks} SET owner = {owner}, request = {request}, expires = {ends} \
             WHERE name = {key} AND (owner = '' OR expires <= SYSDATE(6)); \
             INSERT INTO {locks} (name, owner, request, expires) VALUES ({key}, {owner}, {request}, {ends}) \
             ON DUPLICATE KEY UPDATE request = {locks}.request"
        )
    }

    /// Draws a fencing token if the owner holds the lock. With `take` (a lease and a request id),
    /// first takes a free lock. The reply has the token, or zero, and the holder.
    ///
    /// Under `REPEATABLE READ`, the `UPDATE` that draws the token also locks the lock's row until
    /// it commits. So no other owner can take the lock and draw before this token exists.
    pub(super) fn draw(&self, lock: &Lock, take: Option<(Duration, u64)>) -> Step {
        let Self { tokens, .. } = self;
        let (key, owner) = (literal(&lock.key), literal(&lock.owner));
        let take = take.map_or_else(String::new, |(lease, request)| {
            format!("{}; ", self.take(lock, lease, request))
        });
        let holder = self.holder(&key);
        let sql = format!(
            "{take}DO LAST_INSERT_ID(0); \
             UPDATE {tokens} SET last = LAST_INSERT_ID(last + 1) \
             WHERE id = 1 AND {owner} = ({holder}); \
             SELECT LAST_INSERT_ID(), ({holder})"
        );
        Step::new(sql)
    }

    /// Renews leases. The reply has the key, owner and time left of each lock that is held.
    pub(super) fn renew(&self, batch: &[Renewal]) -> Step {
        let Self { locks, .. } = self;
        let mut sql = String::new();
        let mut rest: Vec<_> = batch.iter().collect();
        // Renewals with the same lease share a statement. Usually that covers the whole batch.
        while let Some(first) = rest.first().copied() {
            let is_alike = |it: &&Renewal| (it.lease, it.shortens) == (first.lease, first.shortens);
            let (alike, others): (Vec<_>, Vec<_>) = rest.into_iter().partition(is_alike);
            rest = others;
            let ends = from_now(first.lease);
            let ends = if first.shortens { ends } else { format!("GREATEST(expires, {ends})") };
            let held = alike.iter().map(|Renewal { lock, .. }| {
                format!("name = {} AND owner = {}", literal(&lock.key), literal(&lock.owner))
            });
            let held = held.collect::<Vec<_>>().join(" OR ");
            // Writing to a string cannot fail.
            let _ = write!(
                sql,
                "UPDATE {locks} SET expires = {ends} WHERE ({held}) AND expires > SYSDATE(6); "
            );
        }
        let keys = batch.iter().map(|renewal| literal(&renewal.lock.key));
        let keys = keys.collect::<Vec<_>>().join(", ");
        let _ = write!(
            sql,
            "SELECT name, owner, {LEFT} FROM {locks} WHERE name IN ({keys}) AND {HELD}"
        );
        Step { splits: batch.len() > 1, ..Step::new(sql) }
    }

    /// Ends a hold. The reply says whether the owner held the lock, and names the current holder.
    ///
    /// A matching row always changes, so `ROW_COUNT()` does not depend on `CLIENT_FOUND_ROWS`.
    pub(super) fn release(&self, lock: &Lock) -> Step {
        let Self { locks, .. } = self;
        let (key, owner) = (literal(&lock.key), literal(&lock.owner));
        let holder = self.holder(&key);
        let sql = format!(
            "UPDATE {locks} SET owner = '', expires = SYSDATE(6) \
             WHERE name = {key} AND owner = {owner} AND expires > SYSDATE(6); \
             SELECT ROW_COUNT(), ({holder})"
        );
        Step::new(sql)
    }

    /// Deletes the rows of locks that have been free for an hour. The reply is their count.
    pub(super) fn clean(&self) -> Step {
        let Self { locks, .. } = self;
        let sql = format!(
            "DELETE FROM {locks} WHERE expires < NOW(6) - INTERVAL 1 HOUR ORDER BY expires LIMIT {ROWS_PER_CLEANUP}; \
             SELECT ROW_COUNT()"
        );
        Step::new(sql)
    }

    /// Reads the owner and the time left, if the lock is held.
    pub(super) fn inspect(&self, key: &str) -> Step {
        let (locks, key) = (&self.locks, literal(key));
        let sql = format!("SELECT owner, {LEFT} FROM {locks} WHERE name = {key} AND {HELD}");
        Step::new(sql)
    }

    /// Reads the key, owner and time left of the next [`PAGE`] rows, held or not, whose keys start
    /// with `prefix` and are greater than `after`.
    pub(super) fn list(&self, prefix: &str, after: &str) -> Step {
        let (locks, from, after) = (&self.locks, literal(prefix), literal(after));
        // The exclusive upper bound of the prefix. Cannot overflow: UTF-8 has no byte 255.
        let mut end = prefix.as_bytes().to_vec();
        let end = end.pop().map_or_else(String::new, |last| {
            end.push(last + 1);
            format!("AND name < {} ", bytes(&end))
        });
        let sql = format!(
            "SELECT name, owner, {LEFT} FROM {locks} \
             WHERE name >= {from} AND name > {after} {end}ORDER BY name LIMIT {PAGE}"
        );
        Step::new(sql)
    }

    /// Gives the lock of `former`, or of any holder, to `lock.owner`. The reply has a row with the
    /// previous holder and its time left, if there was a holder, then a row with the current
    /// holder.
    pub(super) fn replace(
        &self,
        former: Option<&str>,
        lock: &Lock,
        lease: Duration,
        request: u64,
    ) -> Step {
        let Self { locks, .. } = self;
        let (key, owner, ends) = (literal(&lock.key), literal(&lock.owner), from_now(lease));
        let former = former.map_or_else(
            || format!("owner <> {owner}"),
            |former| format!("owner = {}", literal(former)),
        );
        let holder = self.holder(&key);
        let sql = format!(
            "START TRANSACTION; \
             SELECT owner, {LEFT} FROM {locks} WHERE name = {key} AND {HELD} FOR UPDATE; \
             UPDATE {locks} SET expires = GREATEST(expires, {ends}) WHERE name = {key} AND owner = {owner} AND {HELD}; \
             UPDATE {locks} SET owner = {owner}, request = {request}, expires = {ends} \
             WHERE name = {key} AND {former} AND {HELD}; \
             COMMIT; \
             SELECT ({holder})"
        );
        Step { results: 2, ..Step::new(sql) }
    }

    fn holder(&self, key: &str) -> String {
        format!("SELECT owner FROM {} WHERE name = {key} AND {HELD}", self.locks)
    }
}

/// Encodes `text` as a hexadecimal literal, so that none of it can be parsed as SQL.
fn literal(text: &str) -> String {
    bytes(text.as_bytes())
}

fn bytes(bytes: &[u8]) -> String {
    let mut sql = String::with_capacity(3 + 2 * bytes.len());
    sql.push_str("x'");
    for byte in bytes {
        // Writing to a string cannot fail.
        let _ = write!(sql, "{byte:02x}");
    }
    sql.push('\'');
    sql
}

fn from_now(lease: Duration) -> String {
    format!("SYSDATE(6) + INTERVAL {} MICROSECOND", lease.as_micros())
}

const HELD: &str = "owner <> '' AND expires > SYSDATE(6)";
const LEFT: &str = "TIMESTAMPDIFF(MICROSECOND, SYSDATE(6), expires)";

/// The number of rows that `list` reads per page.
pub(super) const PAGE: usize = 1_000;

/// The most rows that one cleanup deletes: more than are added between two cleanups.
const ROWS_PER_CLEANUP: usize = 1_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_never_becomes_sql() {
        let lock = Lock::new("'; DROP TABLE".into(), "\\'`".into());
        let tables = Tables::of("shop`s");
        let steps = [
            tables.acquire(&lock, Duration::from_secs(1), 7),
            tables.draw(&lock, Some((Duration::from_secs(1), 7))),
            tables.renew(&[Renewal::new(lock.clone(), Duration::from_secs(1))]),
            tables.release(&lock),
            tables.inspect(&lock.key),
            tables.list(&lock.key, &lock.key),
            tables.replace(Some(&lock.owner), &lock, Duration::from_secs(1), 7),
        ];
        for Step { sql, .. } in steps {
            assert!(sql.contains("x'273b2044524f50205441424c45'"), "{sql}");
            assert!(sql.contains("`shop``s`.distlock_locks"), "{sql}");
            assert!(!sql.contains("DROP") && !sql.contains('\\'), "{sql}");
        }
    }
}
