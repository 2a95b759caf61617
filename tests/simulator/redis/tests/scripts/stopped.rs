//! Every script leaves a safe state wherever Redis stops it.
//!
//! Redis does not undo what a script has written. It refuses a call if the key is missing while its
//! slot moves, if the memory is full, or if the user has lost a right. So each call of a random
//! workload is also run on copies of the server, with each of its commands failing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use simulated_redis::{Reply, SCRIPTS, Server};

use crate::workload::{CHANNEL, Call, JAVA_LOCK, LOCKS, SPAN, TICK_MS, Workload, side_keys};

#[test]
fn no_stop_breaks_a_limit_or_takes_a_hold_away() {
    let (mut broken, mut stopped) = (BTreeMap::new(), BTreeSet::new());
    walk(|before, call, now| {
        let (whole, reply) = run(before, call, Fault::None, now);
        let calls = whole.calls_of_last_script();
        let names: BTreeSet<_> = calls.iter().map(|words| words[0].clone()).collect();
        let faults =
            (1..=calls.len()).flat_map(|number| [Fault::From(number), Fault::Only(number)]);
        let faults = faults.chain(names.into_iter().map(Fault::Denied)).chain([Fault::Full]);
        let mut safe = Vec::new();
        for fault in faults {
            let (after, its_reply) = run(before, call, fault.clone(), now);
            let seen = Seen { before, whole: &whole, after: &after, call, now };
            match seen.broken_rule(&fault, its_reply == reply) {
                None => safe.push(after),
                Some(rule) => {
                    let example = || format!("{fault:?} of {calls:?}\nleaves {after:?}");
                    broken.entry((call.script, rule)).or_insert_with(example);
                }
            }
        }
        stopped.insert(call.script);
        safe
    });
    assert!(broken.is_empty(), "{:#?}\n{}", broken.keys(), broken.values().next().unwrap());
    assert_eq!(stopped.len(), SCRIPTS.len());
}

#[test]
fn full_server_renews_releases_and_transfers_as_ever() {
    let mut refused = BTreeSet::new();
    walk(|before, call, now| {
        let keeps = ["BRING_ALONG", "LEAVE", "MOVING", "RELEASE", "RENEW", "REPLACE"];
        if keeps.iter().any(|name| call.script.contains(name))
            && run(before, call, Fault::Full, now).1 != run(before, call, Fault::None, now).1
        {
            refused.insert(call.script);
        }
        Vec::new()
    });
    assert!(refused.is_empty(), "{refused:?}");
}

/// Shows each call to `visit` before it is made. Sometimes goes on from a state that `visit` returns.
fn walk(mut visit: impl FnMut(&Server, &Call, Duration) -> Vec<Server>) {
    for seed in 0..12 {
        let (mut workload, mut server) = (Workload::new(seed), Server::new());
        let mut now = Duration::from_hours(500000);
        for _ in 0..200 {
            let call = workload.call();
            let others = visit(&server, &call, now);
            server = match workload.random.choice(others) {
                Some(other) if workload.random.u8(..5) == 0 => other,
                _ => run(&server, &call, Fault::None, now).0,
            };
            now += Duration::from_millis(workload.random.u64(..SPAN) * TICK_MS);
        }
    }
}

/// Which calls of a script fail.
#[derive(Clone, Debug)]
enum Fault {
    Denied(String),
    From(usize),
    Full,
    None,
    Only(usize),
}

fn run(server: &Server, call: &Call, fault: Fault, now: Duration) -> (Server, Reply) {
    let mut server = server.copy();
    let listener = server.connect();
    server.receive(listener, &redis::cmd("SUBSCRIBE").arg(CHANNEL).get_packed_command(), now);
    let refusal = || "ERR refused".to_owned();
    match fault {
        Fault::Denied(name) => {
            server.refuse_in_next_script(move |_, it| (it[0] == name).then(refusal));
        }
        Fault::From(number) => server.stop_next_script(number),
        Fault::Full => server.set_full(true),
        Fault::None => {}
        Fault::Only(number) => {
            server.refuse_in_next_script(move |it, _| (it == number).then(refusal));
        }
    }
    let reply = server.execute(&call.words(), now);
    (server, reply)
}

/// The server before a call, after the whole call, and after the call with a fault.
struct Seen<'a> {
    before: &'a Server,
    whole: &'a Server,
    after: &'a Server,
    call: &'a Call,
    now: Duration,
}

impl Seen<'_> {
    fn broken_rule(&self, fault: &Fault, has_same_reply: bool) -> Option<&'static str> {
        LOCKS.into_iter().chain([JAVA_LOCK]).find_map(|lock| {
            let servers = [self.before, self.whole, self.after];
            let [before, whole, after] = servers.map(|server| holds(server, lock, self.now));
            let [existed, remains, exists] =
                servers.map(|it| it.keys(self.now).any(|key| key == lock));
            let expiry = |key: &str| self.after.expires_at(key).unwrap_or(Duration::MAX);
            let group = self.after.get(lock, self.now).and_then(|it| it.strip_prefix("shared+"));
            let stored = group.map_or(0, |it| limit(it.split_once('/').unwrap().0));
            let lowest = after.keys().filter_map(|it| Some(limit(it.split_once('+')?.1))).min();
            let keys_end = expiry(lock).min(expiry(&side_keys(lock)[2]));
            let lasts = |owner: &str, end: Duration| after.get(owner).is_some_and(|it| *it >= end);
            let mut owners = self.call.arguments.iter().filter(|it| it.contains('/'));
            let asker = owners.next().filter(|_| owners.next().is_none() && has_same_reply);
            let is_transfer = self.call.script.ends_with("REPLACE");
            // No one command makes a hash with a TTL, and Redis refuses no write to a key that a
            // script has just made, but for a missing right.
            let may_last = lock == JAVA_LOCK && matches!(fault, Fault::From(_))
                || existed && self.before.expires_at(lock).is_none();

            if exists && expiry(lock) == Duration::MAX && !may_last {
                Some("a lock has a TTL")
            } else if lowest.is_some_and(|lowest| stored > lowest || after.len() > lowest) {
                Some("the lowest limit is stored, and kept")
            } else if group.is_some() && after.values().any(|end| *end > keys_end) {
                Some("the keys last as long as each member")
            } else if before.iter().any(|(owner, end)| {
                whole.get(owner).is_some_and(|whole_end| !lasts(owner, *end.min(whole_end)))
            }) {
                Some("who would stay keeps its time")
            } else if asker
                .is_some_and(|it| whole.get(it.as_str()).is_some_and(|end| !lasts(it, *end)))
            {
                Some("a reply is true")
            } else if is_transfer && existed && remains && !exists {
                Some("a transfer never frees the lock")
            } else if self.call.script == "REPLACE"
                && !self.call.arguments[0].is_empty()
                && after.len() != before.len()
            {
                Some("a hold is its former owner's or its new one's")
            } else {
                None
            }
        })
    }
}

/// Who holds a lock, and until when.
fn holds<'a>(server: &'a Server, lock: &str, now: Duration) -> BTreeMap<&'a str, Duration> {
    let expiry = server.expires_at(lock).unwrap_or(Duration::MAX);
    match server.get(lock, now) {
        None => {
            server.fields(lock, now).iter().map(|(owner, _)| (owner.as_str(), expiry)).collect()
        }
        Some(owner) if !owner.starts_with("shared+") => BTreeMap::from([(owner, expiry)]),
        Some(_) => {
            let members = server.members(&side_keys(lock)[2], now).iter();
            let ends =
                members.map(|(it, end_ms)| (it.as_str(), Duration::from_millis(*end_ms as u64)));
            ends.filter(|(_, end)| *end > now).collect()
        }
    }
}

fn limit(digits: &str) -> usize {
    Some(digits.parse().unwrap()).filter(|limit| *limit > 0).unwrap_or(usize::MAX)
}
