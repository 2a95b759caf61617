//! `ls`, `inspect` and `watch` show the same judgement, to a user who may only read, in any format.

use std::fs;
use std::future::pending;
use std::time::Duration;

use distlock::settings::LockOptions;
use distlock::{LockClient, LockGuard, LockKey};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use testkit::PostgresServer;
use tokio::runtime::Runtime;

use crate::kit::{Place, Running, code, output, text, until};
use crate::terminal::Terminal;

const HALF_AN_HOUR: Duration = Duration::from_mins(30);
const DOWN: &str = "\x1b[B";

/// A service in this process, whose callers run on a thread of their own.
pub(crate) struct Service {
    // Dropped before the runtime.
    guards: Vec<LockGuard>,
    pub(crate) locks: LockClient,
    pub(crate) runtime: Runtime,
}

impl Service {
    pub(crate) fn start(url: &str, name: &str) -> Self {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().unwrap();
        let builder = testkit::patient(url).instance(name).wait(HALF_AN_HOUR).lease(HALF_AN_HOUR);
        Self { guards: Vec::new(), locks: runtime.block_on(builder.connect()).unwrap(), runtime }
    }

    pub(crate) fn hold(&mut self, key: &str, options: LockOptions) {
        let request = self.locks.lock(LockKey::verbatim(key.to_owned())).options(options);
        self.guards.push(self.runtime.block_on(request.acquire()).unwrap());
    }

    fn wait_for(&self, key: &str, callers: usize) {
        for _ in 0..callers {
            self.runtime.spawn(self.locks.lock(LockKey::verbatim(key.to_owned())).acquire());
        }
    }
}

/// A `distlock run` whose keeper, which holds the lock, is stopped.
struct Frozen {
    keeper: Pid,
    _run: Running,
}

impl Frozen {
    fn start(place: &Place, key: &str) -> Self {
        let mut command = place.distlock(&format!("run --lease 30m {key} -- sh -c"));
        let run = Running::start(command.arg("echo $PPID > keeper; exec sleep 600"));
        place.wait_for("keeper");
        let keeper = Pid::from_raw(place.read("keeper").trim().parse().unwrap()).unwrap();
        kill_process(keeper, Signal::STOP).unwrap();
        Self { keeper, _run: run }
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        let _ = kill_process(self.keeper, Signal::CONT);
    }
}

pub(crate) fn said(place: &Place, words: &str) -> String {
    let output = output(&mut place.distlock(words));
    assert_eq!(output.status.code(), Some(0), "{words}: {}", text(&output.stderr));
    text(&output.stdout)
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

#[test]
fn frozen_holder_among_thirty_locks_comes_first_in_every_view() {
    let place = Place::alone();
    let mut web = Service::start(&place.server.url(), "web-1");
    (10..37).for_each(|number| web.hold(&format!("stock:{number}"), LockOptions::new()));
    (0..2).for_each(|_| web.hold("catalogue", LockOptions::new().shared()));
    said(&place, "run --min-hold 1h nightly -- true");
    let _frozen = Frozen::start(&place, "stock:99");
    web.wait_for("stock:99", 12);
    // These callers wait far below the first screen.
    web.wait_for("stock:36", 3);

    let listed = said(&place, "ls");
    let rows: Vec<_> = listed.lines().map(words).collect();
    assert_eq!(rows[1][..4], ["stock:99", "SILENT", "12", "for"], "{listed}");
    let shared = rows.iter().position(|row| row[0] == "catalogue").expect(&listed);
    assert!(rows[shared].ends_with(&["2", "shared:"]), "{listed}");
    assert!(rows[shared + 1..][..2].iter().all(|row| row[0] == "held"), "{listed}");
    assert_eq!(rows[shared + 3][..2], ["nightly", "resting"], "{listed}");

    let shown = said(&place, "inspect stock:99");
    assert!(shown.starts_with("SILENT: ") && shown.contains("age unknown"), "{shown}");
    assert!(shown.contains("web-1, exclusive, 12 callers, for "), "{shown}");
    let healthy: Value = serde_json::from_str(&said(&place, "inspect --json stock:10")).unwrap();
    assert_eq!((&healthy["state"], &healthy["problem"]), (&"held".into(), &false.into()));
    assert!(healthy["holders"][0]["age_ms"].as_u64().unwrap() >= 4000, "{healthy}");

    let terminal = Terminal::open(&place);
    terminal.enter("distlock watch");
    terminal.wait_for("30 held, 15 waiting");
    terminal.wait_for("does not answer");
    let shown = terminal.text();
    assert_eq!(words(shown.lines().nth(2).unwrap())[..3], ["stock:99", "SILENT", "12"], "{shown}");
    assert!(shown.contains(&place.server.address().to_string()), "{shown}");
}

#[test]
fn watch_sorts_and_filters_and_asks_within_eighty_columns() {
    let place = Place::alone();
    let mut web = Service::start(&place.server.url(), &"orders-7d9f8c6b5-x2k4p".repeat(3));
    let long = format!("a:{}", "very:long:".repeat(12));
    for key in ["b:quiet", &long, "c:wanted"] {
        web.hold(key, LockOptions::new());
    }
    web.wait_for("c:wanted", 1);
    let terminal = Terminal::open(&place);
    terminal.enter("distlock watch");
    terminal.wait_for("3 held, 1 waiting");
    let is_first = |key: &str| terminal.text().lines().nth(2).unwrap().starts_with(key);

    terminal.press("/VERY\n");
    terminal.wait_for("1 of 3 held");
    terminal.press(DOWN);
    // Escape clears the filter, and the selection stays with its lock in another order.
    terminal.press("\x1b");
    terminal.wait_for("b:quiet");
    terminal.press("s");
    terminal.wait_for("sort: waiting");
    until("the wanted lock is first", || is_first("c:wanted"));
    terminal.press("x");

    terminal.wait_for("y / n");
    let shown = terminal.text();
    let question = shown.lines().find(|line| line.starts_with("Take a:very:")).expect(&shown);
    assert!(question.contains(" from orders-") && question.contains('?'), "{shown}");
}

#[test]
fn inspecting_needs_no_write_permission() {
    let place = Place::alone();
    let mut web = Service::start(&place.server.url(), "web-1");
    web.hold("stock:7", LockOptions::new().shared());
    web.wait_for("stock:7", 1);
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/operating.md");
    let page = fs::read_to_string(page).unwrap();
    let documented =
        page.lines().find(|line| line.starts_with("ACL SETUSER locks_viewer ")).unwrap();
    let mut users = vec![documented.replace(">password", ">pw")];
    // Without the roll call; and from Redis 7 on, without the right to write a key at all.
    users.push("ACL SETUSER locks_viewer reset on >pw ~* +@read +@scripting +time".to_owned());
    if place.server.try_run::<i64>(&["EVAL_RO", "return 1", "0"]).is_ok() {
        users.push("ACL SETUSER locks_viewer reset on >pw %R~* +@read +@scripting".to_owned());
    }
    let url = format!("redis://locks_viewer:pw@{}/", place.server.address());
    for (number, user) in users.iter().enumerate() {
        place.server.run::<()>(&words(user));
        let look = |words: &str| output(place.distlock(words).env("DISTLOCK_URL", &url));
        let status = || serde_json::from_slice::<Value>(&look("inspect --json stock:7").stdout);

        let listed = look("ls");

        assert!(text(&listed.stdout).contains("web-1"), "{user}: {listed:?}");
        until("a caller waits", || status().expect(user)["waiting_total"] == 1);
        let has_roll_call = number == 0;
        assert_eq!(status().unwrap()["holders"][0]["age_ms"].is_u64(), has_roll_call, "{user}");
        assert_eq!(text(&listed.stderr).contains("+publish"), !has_roll_call, "{listed:?}");
        assert_eq!(look("unlock --yes stock:7").status.code(), Some(125), "{user}");
    }
    assert!(!web.guards[0].is_lost());
}

#[cfg(feature = "mysql")]
#[test]
fn looking_at_mysql_needs_only_select() {
    let (place, server) = (Place::shared(), testkit::MariadbServer::start());
    testkit::mysql_query(&server.url("mysql"), "CREATE DATABASE shop");
    let url = server.url("shop");
    assert_eq!(code(place.distlock("migrate").env("DISTLOCK_URL", &url)), 0);
    let grant = "CREATE USER viewer@localhost; GRANT SELECT ON distlock_locks TO viewer@localhost";
    testkit::mysql_query(&url, grant);
    let mut web = Service::start(&url, "web-1");
    web.hold("stock:7", LockOptions::new());

    let listed =
        output(place.distlock("ls").env("DISTLOCK_URL", url.replacen("root", "viewer", 1)));

    // Neither the waiters nor the age are known here.
    let row = text(&listed.stdout).lines().nth(1).map(|line| words(line)[..4].join(" "));
    assert_eq!(row.as_deref(), Some("stock:7 held ? ?"), "{listed:?}");
}

#[test]
fn locks_in_the_format_of_redisson_are_listed_and_freed() {
    let place = Place::alone();
    let url = format!("redisson+{}", place.server.url());
    let distlock = |words: &str| output(place.distlock(words).env("DISTLOCK_URL", &url));
    let mut web = Service::start(&url, "web-1");
    web.hold("rust", LockOptions::new());
    let java = "8743c9c0-0795-4907-87fd-6c719a6b4586:17";
    for fields in
        [&["java", java, "2"][..], &["read", "mode", "read", java, "1"], &["cart", "a", "1"]]
    {
        place.server.run::<()>(&[&["HSET"], fields].concat());
        place.server.run::<()>(&["EXPIRE", fields[0], "600"]);
    }

    let listed = text(&distlock("ls").stdout);

    let rows: Vec<_> = listed.lines().skip(1).map(words).collect();
    let keys: Vec<_> = rows.iter().map(|row| (row[0], row[1], row[3] != "?")).collect();
    let has_age = [("java", "held", false), ("read", "held", false), ("rust", "held", true)];
    assert_eq!(keys, has_age, "{listed}");
    for key in ["java", "rust"] {
        let unlocked = distlock(&format!("unlock --yes {key}"));
        assert!(text(&unlocked.stderr).contains("taken from"), "{unlocked:?}");
        assert!(!place.server.run::<bool>(&["EXISTS", key]));
    }
    until("the holder is told", || web.guards[0].is_lost());
    let refused = distlock("unlock --yes read");
    assert!(text(&refused.stderr).contains("forceUnlock()"), "{refused:?}");
    assert!(place.server.run::<bool>(&["EXISTS", "read"]));
}

#[test]
fn unlock_says_when_a_key_is_no_lock_of_ours() {
    let place = Place::alone();
    place.server.run::<()>(&["SET", "session:1", "{\"user\":7}", "EX", "600"]);
    let terminal = Terminal::open(&place);
    terminal.enter("distlock unlock session:1");
    terminal.wait_for("session:1 is not a distlock lock. Delete the key");
    terminal.enter("n");
    terminal.wait_for("nothing was changed");
    assert!(place.server.run::<bool>(&["EXISTS", "session:1"]));

    // Scripts free the locks of other libraries in this way.
    let unlocked = output(&mut place.distlock("unlock --yes session:1"));

    assert!(
        text(&unlocked.stderr).contains("deleted session:1, which was not a distlock lock"),
        "{unlocked:?}"
    );
    assert_eq!(
        (unlocked.status.code(), code(&mut place.distlock("inspect session:1"))),
        (Some(0), 0)
    );
}

#[test]
fn ls_takes_a_pattern_and_inspect_says_that_it_does_not() {
    let place = Place::alone();
    let mut web = Service::start(&place.server.url(), "web-1");
    for key in ["stock:1:eu", "stock:2:us", "stocks"] {
        web.hold(key, LockOptions::new());
    }
    let keys = |pattern: &str| {
        let listed = said(&place, &format!("ls {pattern}"));
        listed.lines().skip(1).map(|line| words(line)[0].to_owned()).collect::<Vec<_>>()
    };

    assert_eq!(keys("stock:*"), ["stock:1:eu", "stock:2:us"]);
    assert_eq!(keys("*:eu"), ["stock:1:eu"]);
    let inspected = output(&mut place.distlock("inspect stock:*"));
    assert!(text(&inspected.stderr).contains("not a pattern"), "{inspected:?}");
}

pub(crate) fn json(place: &Place, words: &str) -> Value {
    serde_json::from_str(said(place, words).lines().next().unwrap_or("null")).unwrap()
}

#[test]
fn callers_that_keep_timing_out_are_a_problem_though_none_waits_for_long() {
    let place = Place::alone();
    let mut holder = Service::start(&place.server.url(), "web-1");
    holder.hold("cart:7", LockOptions::new());
    let web = Service::start(&place.server.url(), "web-2");
    let request = web.locks.lock(LockKey::literal("cart:7")).wait(Duration::from_millis(500));
    web.runtime.spawn(async move { while request.clone().acquire().await.is_err() {} });

    until("it is a problem", || json(&place, "ls --json")["lock_state"] == "long wait");

    assert!(json(&place, "inspect --json cart:7")["timing_out_ms"].as_u64().unwrap() >= 10_000);
}

#[test]
fn leader_is_called_so_and_its_standby_is_no_waiter() {
    let place = Place::alone();
    let services = ["web-1", "web-2"].map(|name| Service::start(&place.server.url(), name));
    let elect = |Service { locks, runtime, .. }: &Service| {
        runtime.spawn(locks.leader(LockKey::literal("relay")).run(|_| pending::<()>()));
    };
    elect(&services[0]);
    until("it leads", || json(&place, "ls --json")["age_ms"].is_u64());
    assert_eq!(json(&place, "ls --json")["leader"], true);

    elect(&services[1]);

    until("it stands by", || said(&place, "inspect relay").contains("stands by"));
    let listed = said(&place, "ls");
    let row = words(listed.lines().nth(1).unwrap());
    assert_eq!((&row[..3], &row[5..]), (&["relay", "held", "0"][..], &["web-1", "(leader)"][..]));
}

#[test]
fn hold_whose_key_was_deleted_is_not_renewed_while_its_command_runs() {
    let place = Place::alone();
    let _run = Running::start(&mut place.run("--lease 10m", "echo > up; exec sleep 600"));
    place.wait_for("up");
    let terminal = Terminal::open(&place);
    terminal.enter("distlock watch");
    terminal.wait_for("1 held");

    place.server.run::<()>(&["DEL", &place.key]);

    terminal.wait_for("still works under this lock");
    for words in ["ls", "inspect K"] {
        until(words, || said(&place, words).contains("NOT RENEWED"));
    }
}

#[test]
fn on_postgres_locks_with_waiters_come_first_and_unjudged_holders_are_admitted() {
    let (place, server) = (Place::shared(), PostgresServer::start());
    let url = server.url("postgres");
    let distlock = |words: &str| output(place.distlock(words).env("DISTLOCK_URL", &url));
    for words in ["ls", "run a -- true"] {
        let advice = text(&distlock(words).stderr);
        assert!(advice.contains("distlock migrate") && !advice.contains("()"), "{advice}");
    }
    assert!(distlock("migrate").status.success());
    let mut holder = Service::start(&url, "web-1");
    for key in ["a", "b", "c"] {
        holder.hold(key, LockOptions::new());
    }
    let web = Service::start(&url, "web-2");
    web.wait_for("c", 12);
    until("they wait", || text(&distlock("inspect --json c").stdout).contains("web-2"));

    let listed = distlock("ls");

    assert!(text(&listed.stdout).lines().nth(1).unwrap().starts_with("c "), "{listed:?}");
    for said in [listed.stderr, distlock("ls --json").stderr, distlock("inspect c").stderr] {
        assert!(text(&said).contains("--observe"), "{}", text(&said));
    }
    assert!(text(&distlock("ls --json").stdout).contains("\"judged\":false"));
}

#[cfg(feature = "zookeeper")]
#[test]
fn on_zookeeper_observing_is_not_advised() {
    let (place, server) = (Place::shared(), testkit::ZookeeperServer::start());
    let url = format!("zookeeper://{}/locks", server.address());
    let mut holder = Service::start(&url, "web-1");
    holder.hold("a", LockOptions::new());

    for words in ["ls", "inspect a"] {
        let said = output(place.distlock(words).env("DISTLOCK_URL", &url));

        assert!(text(&said.stdout).contains("web-1"), "{said:?}");
        assert!(!text(&said.stderr).contains("--observe"), "{said:?}");
    }
}

#[test]
fn count_of_holders_that_was_cut_says_so() {
    let place = Place::alone();
    let mut web = Service::start(&place.server.url(), "web-1");
    for (key, holders) in [("few", 101), ("many", 1001)] {
        (0..holders).for_each(|_| web.hold(key, LockOptions::new().max_holders(2000)));
    }

    let listed = said(&place, "ls");

    assert!(listed.contains(" 101 of 2000:"), "{}", &listed[..300]);
    assert!(listed.contains(" 1000+ of 2000:"), "{}", &listed[..300]);
    for (words, count, is_exact) in
        [("ls --json few", 101, true), ("inspect --json many", 1000, false)]
    {
        let lock = json(&place, words);
        assert!(lock["holder_count"] == count && lock["holder_count_exact"] == is_exact, "{words}");
    }
}

#[test]
fn long_search_shows_its_progress() {
    let place = Place::alone();
    let fill = "for i = 1, 150000 do redis.call('SET', 'cache:' .. i, '') end";
    place.server.run::<()>(&["EVAL", fill, "0"]);
    let mut web = Service::start(&place.server.url(), "web-1");
    web.hold("stock:7", LockOptions::new());

    // At its pace, this takes four seconds at least.
    let listed = output(&mut place.distlock("ls stock:"));

    assert!(text(&listed.stderr).contains("still searching"), "{listed:?}");
    assert_eq!(text(&listed.stdout).lines().count(), 2, "{listed:?}");
}

#[test]
fn advice_on_a_key_that_is_too_long_is_for_users_of_the_command() {
    let refused = output(Place::shared().distlock("inspect").arg("k".repeat(70_000)));

    let said = text(&refused.stderr);
    let advice = &said[said.len().saturating_sub(200)..];
    assert!(advice.contains("at most 65536") && !advice.contains("max_key_bytes"), "{advice}");
}
