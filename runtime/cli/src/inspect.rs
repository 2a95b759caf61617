//! `distlock inspect`: the state of a lock, who holds it, and who waits for it.

use std::io::{self, IsTerminal, Write, stdout};

use distlock::survey::{Count, HolderReport, LockReport, LockState, WaiterReport};
use distlock::{LockClient, LockKey};

use crate::args::InspectArguments;
use crate::json;
use crate::pattern::Pattern;
use crate::reword::explain;
use crate::say::{say, written};
use crate::table::{paint, word};
use crate::text::{kind, remaining, time, visible, who};

pub(crate) async fn inspect(
    locks: &LockClient,
    arguments: &InspectArguments,
) -> Result<u8, String> {
    let key = LockKey::verbatim(arguments.key.clone());
    let lock = locks.diagnose(key, arguments.observe.time()).await;
    let lock = lock.map_err(|error| explain(&error))?;
    if arguments.json {
        written(json::print(&json::status(&lock)))?;
    } else {
        written(print(&lock, &mut stdout().lock()))?;
        hint_at_pattern(&lock);
    }
    if !lock.is_judged() {
        hint_at_observing(locks);
    }
    Ok(0)
}

/// Prints the report in human-readable form.
pub(crate) fn print(lock: &LockReport, out: &mut (impl Write + IsTerminal)) -> io::Result<()> {
    if let Some(explanation) = &lock.explanation {
        let line = format!("{}: {}", word(lock.state), visible(explanation));
        writeln!(out, "{}", if out.is_terminal() { paint(&line, lock.state) } else { line })?;
    }
    let name = lock.name.as_ref().filter(|name| **name != lock.key);
    let name = name.map(|name| format!(" ({name})")).unwrap_or_default();
    let is_free = lock.state == LockState::Free;
    let key = visible(&format!("{}{name}", lock.key));
    writeln!(out, "{key} is {}", if is_free { "free" } else { "held by" })?;
    lock.holders.iter().try_for_each(|report| writeln!(out, "  {}", holder(report)))?;
    if let Count::AtLeast(count) = lock.holder_count {
        writeln!(out, "  and perhaps more: the list ends after {count} holders")?;
    }
    match lock.callers {
        _ if is_free => Ok(()),
        Count::AtLeast(0) => writeln!(out, "this store does not say who waits"),
        Count::Exactly(0) => writeln!(out, "nobody waits"),
        callers => writeln!(out, "waiting callers, in queue order: {callers}"),
    }?;
    lock.waiters.iter().try_for_each(|report| writeln!(out, "  {}", waiter(report)))
}

/// Whoever gives a pattern for a key would otherwise believe that all those locks are free.
pub(crate) fn hint_at_pattern(lock: &LockReport) {
    if lock.state == LockState::Free && Pattern(&lock.key).has_wildcard() {
        say("the argument was read as one key, not a pattern: \"distlock ls\" takes patterns");
    }
}

/// ZooKeeper does not show renewals, so observing would make a dead holder seem confirmed as alive.
pub(crate) fn hint_at_observing(locks: &LockClient) {
    if !locks.address().starts_with("zookeeper") {
        say(OBSERVE);
    }
}

fn holder(report: &HolderReport) -> String {
    let (holder, state) = (&report.holder, report.state);
    let mut facts = vec![who(holder.owner()), kind(holder.owner().kind())];
    facts.extend(match holder.age() {
        Some(age) => Some(format!("for {}", time(age))),
        None => (state <= LockState::Held).then(|| "age unknown".to_owned()),
    });
    facts.extend(report.usual_hold.map(|usual| format!("usually {}", time(usual))));
    facts.push(remaining(holder.remaining()));
    facts.extend((state != LockState::Held).then(|| word(state)));
    facts.extend((!report.is_judged).then(|| "not yet known to be alive".to_owned()));
    facts.join(", ")
}

fn waiter(report: &WaiterReport) -> String {
    let mut facts = vec![visible(&report.instance)];
    facts.extend(report.kind.map(kind));
    let plural = if report.callers == Count::Exactly(1) { "" } else { "s" };
    facts.push(format!("{} caller{plural}", report.callers));
    facts.extend(report.waited.map(|waited| format!("for {}", time(waited))));
    facts.extend(report.stands_by.then(|| "stands by".to_owned()));
    facts.join(", ")
}

/// The remedy for holders that are not judged.
const OBSERVE: &str = "to see whether holders are alive, pass --observe with a little more than half of their lease, as in --observe 6s";
