//! The final table of results.

use std::time::Duration;

use crate::clock::between;
use crate::fault::Kind;
use crate::judge::Judge;
use crate::plan::Plan;
use crate::room::Room;

pub(crate) use crate::judge::Tally;

/// Prints the table and the verdict, and returns whether the drill passed.
pub(crate) fn show(judge: &Judge, plan: &Plan, took: Duration) -> bool {
    println!(
        "\n  {:<16} {:>6} {:>9} {:>7} {:>16} {:>8} {:>7} {:>8} {:>17}",
        "", "", "", "", "at once, limit", "ticks in", "stale", "", "recovered within"
    );
    println!(
        "  {:<16} {:>6} {:>9} {:>7} {} {:>8} {:>7} {:>8} {:>17}",
        "fault",
        "times",
        "sections",
        "losses",
        by_limit(|room| room.to_string()),
        "freezes",
        "writes",
        "overlap",
        "median / longest"
    );
    let group = |title: &str, belongs: &dyn Fn(Option<Kind>) -> bool| {
        let tallies: Vec<_> = judge.tallies.iter().filter(|(kind, _)| belongs(**kind)).collect();
        if !tallies.is_empty() {
            println!("  {title}");
        }
        for (kind, tally) in tallies {
            row(kind.map_or("none", Kind::word), tally);
        }
    };
    group("the store keeps its data:", &|kind| kind.is_none_or(|kind| !kind.loses_locks()));
    group("the store loses locks:", &|kind| kind.is_some_and(Kind::loses_locks));

    println!("{LEGEND}");

    let sum = |of: fn(&Tally) -> u64| judge.tallies.values().map(of).sum::<u64>();
    println!(
        "\n  {} sections in {:.0} s, {} faults, {} losses signalled; {} writes taken by the fenced \
         store, {} stale ones refused",
        sum(|tally| tally.sections),
        took.as_secs_f64(),
        sum(|tally| tally.faults),
        sum(|tally| tally.losses),
        sum(|tally| tally.accepted),
        sum(|tally| tally.refused),
    );
    let calls: Vec<_> =
        judge.outcomes.iter().map(|(outcome, count)| format!("{count} {outcome}")).collect();
    println!("  calls: {}", calls.join(", "));
    if plan.store.has_jobs {
        let (finished, repeated) = judge.job.counts();
        println!("  the job finished {finished} ticks, {repeated} of them more than once");
    }
    if judge.held_up > 0 {
        println!(
            "  {} of the ticks in freezes come from threads that the machine itself held up",
            judge.held_up
        );
    }
    let stalled: Duration = judge.causes.stalls.iter().map(|it| between(it.from, it.to)).sum();
    if !stalled.is_zero() {
        println!(
            "  the machine itself stalled for {:.1} s, which is the only cause of {} failures",
            stalled.as_secs_f64(),
            judge.failed_in_stalls
        );
    }
    for finding in judge.findings.iter().take(SHOWN) {
        println!("  FOUND {finding}");
    }
    if judge.findings.len() > SHOWN {
        println!("  ... and {} more", judge.findings.len() - SHOWN);
    }
    let holds = judge.findings.is_empty();
    let verdict = if holds { "passed" } else { "FAILED" };
    println!("\nseed {}: {verdict}", plan.seed);
    holds
}

fn row(name: &str, tally: &Tally) {
    let mut recoveries = tally.recoveries.clone();
    recoveries.sort();
    let recovered = match recoveries.last() {
        Some(longest) => format!(
            "{:.2} / {:.2} s",
            recoveries[recoveries.len() / 2].as_secs_f64(),
            longest.as_secs_f64()
        ),
        None => String::new(),
    };
    let overlap = match tally.overlap {
        Duration::ZERO => String::new(),
        overlap => format!("{:.2} s", overlap.as_secs_f64()),
    };
    let at_once =
        by_limit(|room| tally.at_once.get(&room).map_or_else(|| "-".into(), usize::to_string));
    println!(
        "    {name:<14} {:>6} {:>9} {:>7} {at_once} {:>8} {:>7} {overlap:>8} {recovered:>17}",
        tally.faults, tally.sections, tally.losses, tally.frozen_ticks, tally.refused,
    );
}

/// A column for each limit.
fn by_limit(cell: impl Fn(Room) -> String) -> String {
    Room::ALL.map(|room| format!("{:>4}", cell(room))).concat()
}

const LEGEND: &str = "
  losses: holders that were told so. at once: the most bodies at work on one key, by the lowest limit among
  them: 1 if one holds the lock alone, any if all share it. More than the limit only where the store lost its
  locks, for as long as the overlap says, until those who had them learn of it. ticks in freezes: work of a
  process that was frozen in the middle of a poll, beside others who had got its lock; nothing can stop that.
  stale writes: what of that the fenced store refused.";
const SHOWN: usize = 20;
