//! `distlock run` while its store cannot be reached.

use std::fs::{self, File};
use std::thread::sleep;
use std::time::{Duration, Instant};

use testkit::Proxy;

use crate::kit::{Place, Running, code, output, text, until};

/// Runs until the file `end` exists.
const WORK: &str = "echo > begun; until [ -e end ]; do sleep 0.05; done";

/// Notes a TERM, and goes on.
const STUBBORN: &str = "trap 'echo > told' TERM; while :; do echo . >> begun; sleep 0.05; done";

/// A command that reaches Redis through a proxy. Its messages go to the file `said`.
struct Scene {
    // First, so that it ends while its store still runs.
    run: Running,
    proxy: Proxy,
    place: Place,
}

impl Scene {
    /// Returns when `script` has begun.
    fn start(options: &str, script: &str) -> Self {
        Self::start_in(Place::shared(), options, script)
    }

    fn start_in(place: Place, options: &str, script: &str) -> Self {
        let proxy = Proxy::start(place.server.address());
        let said = File::create(place.folder.path().join("said")).unwrap();
        let mut run = place.run(options, script);
        let run = Running::start(run.env("DISTLOCK_URL", proxy.url()).stderr(said));
        place.wait_for("begun");
        Self { run, proxy, place }
    }

    fn begin_outage(&self) {
        self.proxy.refuse();
        self.proxy.cut();
    }

    /// Lets [`WORK`] end, and returns the exit code.
    fn end(&mut self) -> i32 {
        fs::write(self.place.folder.path().join("end"), "").unwrap();
        self.run.code()
    }

    /// The time until the key expires. Zero if it is gone.
    fn ttl(&self) -> Duration {
        let left: i64 = self.place.server.run(&["PTTL", &self.place.key]);
        Duration::from_millis(left.try_into().unwrap_or(0))
    }
}

#[test]
fn command_survives_an_outage_of_almost_half_its_lease_late_in_the_renewal_interval() {
    let mut scene = Scene::start("--lease 30s", WORK);
    // The library's first renewal would be due in one second, and the TERM in eleven.
    sleep(Duration::from_secs(9));

    scene.begin_outage();
    sleep(Duration::from_secs(13));
    scene.proxy.heal();

    until("it is renewed", || scene.ttl() > Duration::from_secs(25) || scene.ttl().is_zero());
    assert_eq!((scene.end(), &*scene.place.read("said")), (0, ""));
}

#[test]
fn command_that_ignores_term_is_dead_before_its_lock_passes() {
    let mut scene = Scene::start("--lease 30s", STUBBORN);
    // Some renewals are confirmed, and move the deadline.
    sleep(Duration::from_secs(7));

    scene.begin_outage();

    assert_eq!(code(&mut scene.place.run("", "cp begun seen")), 0);
    assert_eq!(scene.run.code(), 123);
    assert!(!scene.place.read("told").is_empty());
    assert_eq!(
        scene.place.read("seen"),
        scene.place.read("begun"),
        "it wrote after the next began"
    );
}

#[test]
fn command_that_has_time_to_exit_is_killed_soon_if_its_lock_is_lost_meanwhile() {
    let mut scene = Scene::start("--lease 60s", STUBBORN);
    scene.begin_outage();
    scene.place.wait_for("told");
    let told_at = Instant::now();

    scene.place.server.run::<()>(&["DEL", &scene.place.key]);
    scene.proxy.heal();

    assert_eq!(scene.run.code(), 123);
    // Otherwise it would have 14 s, until a tenth of the lease is left.
    assert!(told_at.elapsed() < Duration::from_secs(9), "{:?}", told_at.elapsed());
}

#[test]
fn lock_that_stays_after_the_command_is_reported_with_a_command_that_frees_only_that_lock() {
    let mut place = Place::shared();
    place.key += ";it's$HOME";
    let mut scene = Scene::start_in(place, "--lease 1h", &format!("{WORK}; exit 3"));
    scene.begin_outage();

    assert_eq!(scene.end(), 3);

    let said = scene.place.read("said");
    assert!(said.contains("for up to 1h00m"), "{said}");
    let printed = &said[said.find("distlock unlock --owner ").expect(&said)..];
    let unlock = || code(&mut scene.place.shell(&format!("{} --yes", printed.trim_end())));
    assert!(!scene.place.is_free());
    assert_eq!(unlock(), 0);
    assert!(scene.place.is_free());
    let _next = Running::start(&mut scene.place.run("", "echo > next; exec sleep 60"));
    scene.place.wait_for("next");
    assert_ne!(unlock(), 0);
    assert!(!scene.place.is_free(), "the next holder keeps its lock");
}

#[test]
fn no_unlock_is_advised_under_min_hold() {
    let mut scene = Scene::start("--lease 1h --min-hold 1h", WORK);
    scene.begin_outage();

    assert_eq!((scene.end(), &*scene.place.read("said")), (0, ""));
}

#[test]
fn no_unlock_is_advised_to_a_run_that_never_got_the_lock() {
    let holder = Scene::start("--lease 1h", WORK);
    let proxy = Proxy::start(holder.place.server.address());
    let mut waiter = holder.place.run("--lease 1h -w 10", "true");
    waiter.env("DISTLOCK_URL", proxy.url());

    let refused = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| output(&mut waiter));
        until("it waits", || holder.place.is_waited_for());
        proxy.refuse();
        proxy.cut();
        waiting.join().unwrap()
    });

    assert!(matches!(refused.status.code(), Some(124 | 125)), "{refused:?}");
    assert!(!text(&refused.stderr).contains("unlock"), "{refused:?}");
}
