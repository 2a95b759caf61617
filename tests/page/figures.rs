//! Each holder, count and wait that a survey shows was true, in the page's data and in the command's single look.

use std::time::Duration;

use distlock::survey::LockState;
use distlock::{LockClient, LockKey, lock_key};
use futures_util::future::try_join_all;
use serde_json::Value;
use testkit::{RedisServer, eventually};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::diagnosis::connected;
use crate::in_browser::two_clients;
use crate::requests::{locks, unlock};
use crate::truth::shown;
use crate::{PATIENCE, app, page_of};

/// Three instances with one looping buyer each. Returns the first, and the longest request so far.
async fn three_buyers(server: &RedisServer) -> (LockClient, watch::Receiver<Duration>) {
    let (longest, seen) = watch::channel(Duration::ZERO);
    let mut instances = Vec::new();
    for name in ["web-1", "web-2", "web-3"] {
        let (buyer, longest) = (connected(server.url(), name).await, longest.clone());
        instances.push(buyer.clone());
        tokio::spawn(async move {
            loop {
                let begun_at = Instant::now();
                let sale = buyer.lock(lock_key!("stock")).run(|_| sleep(Duration::from_millis(50)));
                sale.await.unwrap();
                longest.send_modify(|longest| *longest = begun_at.elapsed().max(*longest));
            }
        });
    }
    (instances.swap_remove(0), seen)
}

#[tokio::test]
async fn hot_lock_shows_no_caller_twice_and_no_wait_longer_than_a_request() {
    let server = RedisServer::start();
    let (buyer, mut longest_request) = three_buyers(&server).await;
    let viewer = connected(server.url(), "viewer").await;
    let apps = [&buyer, &viewer].map(|client| app(page_of(client)));
    for app in &apps {
        shown(app, "", |answer| answer["locks"][0]["waited_ms"].is_u64()).await;
    }

    let mut samples = Vec::new();
    for round in 0..100 {
        for app in &apps {
            let answer = locks(app, "").await;
            let waited = answer["locks"][0]["waited_ms"].as_u64().unwrap_or_default();
            samples.push((answer["waiting"].as_u64().unwrap(), Duration::from_millis(waited)));
        }
        if round % 5 == 0 {
            let report = viewer.diagnose(lock_key!("stock"), Duration::ZERO).await.unwrap();
            let waited = report.longest_wait().unwrap_or_default();
            samples.push((report.callers.known().try_into().unwrap(), waited));
        }
        sleep(Duration::from_millis(37)).await;
    }

    // The requests that were under way end.
    for _ in 0..6 {
        longest_request.changed().await.unwrap();
    }
    let longest_request = *longest_request.borrow();
    let too_many = samples.iter().filter(|(callers, _)| *callers > 2).count();
    let too_long = samples.iter().filter(|(_, waited)| *waited > longest_request).count();
    assert_eq!((too_many, too_long), (0, 0), "of {} samples", samples.len());
    assert!(samples.iter().any(|(callers, _)| *callers == 2));
}

#[tokio::test]
async fn holder_whose_key_has_vanished_is_a_problem_and_gives_way_to_the_new_holder() {
    let server = RedisServer::start();
    let [former, next, viewer] = [
        connected(server.url(), "web-1").await,
        connected(server.url(), "web-2").await,
        connected(server.url(), "viewer").await,
    ];
    let _unaware = former.lock(lock_key!("a")).acquire().await.unwrap();
    let apps = [&former, &next, &viewer].map(|client| app(page_of(client)));
    shown(&apps[0], "", |answer| answer["complete"] == true && answer["total"] == 1).await;

    server.run::<()>(&["FLUSHALL"]);
    let alone = shown(&apps[0], "", |answer| answer["problems"] == 1).await;
    let _held = next.lock(lock_key!("a")).acquire().await.unwrap();

    let blames_former = |lock: &Value| {
        lock["explanation"].as_str().is_some_and(|it| it.starts_with("web-1 still works under"))
    };
    assert!(blames_former(&alone["locks"][0]), "{alone}");
    for app in &apps {
        let is_told =
            |it: &Value| it["problems"] == 1 && it["locks"][0]["holders"][0]["instance"] == "web-2";
        let answer = shown(app, "", is_told).await;
        let lock = &answer["locks"][0];
        assert!(lock["holder_count"] == 1 && blames_former(lock), "{answer}");
    }
    let is_told = async || {
        let report = viewer.diagnose(lock_key!("a"), Duration::ZERO).await.unwrap();
        report.state == LockState::NotRenewed && report.holders.len() == 1
    };
    eventually("a single look finds it too", PATIENCE, is_told).await;
}

#[tokio::test]
async fn search_by_name_says_that_names_are_missing() {
    let server = RedisServer::start();
    let holder = connected(server.url(), "web-2").await;
    let hold = |id: usize| holder.lock(lock_key!("stock:<id>")).acquire();
    let mut guards = try_join_all((0..2000).map(hold)).await.unwrap();
    let viewer = connected(server.url(), "web-1").await;
    let app = app(page_of(&viewer));
    let is_told = |note: &str| note.contains("names and ages of some locks are missing");
    let has_note = |answer: &Value| is_told(answer["note"].as_str().unwrap());
    let search = "search=stock:%3Cid%3E";

    let answer = shown(&app, search, |answer| answer["matching"].as_u64() > Some(0)).await;

    assert!(has_note(&answer), "{} locks, {}", answer["matching"], answer["note"]);
    let once = async || viewer.survey("").once().await.unwrap().notes.iter().any(|it| is_told(it));
    eventually("a single look says so too", PATIENCE, once).await;
    guards.truncate(100);
    shown(&app, search, |answer| answer["matching"] == 100 && !has_note(answer)).await;
}

#[tokio::test]
async fn unlock_is_followed_by_the_next_holder_and_by_no_note() {
    let server = RedisServer::start();
    let [stuck, next] =
        [connected(server.url(), "web-2").await, connected(server.url(), "web-3").await];
    let _held = stuck.lock(lock_key!("a")).acquire().await.unwrap();
    let _waiting = tokio::spawn(next.lock(lock_key!("a")).acquire());
    // The unlock takes so long that both pages look at the key meanwhile.
    let here = testkit::patient(server.url()).instance("web-1").claim_lease(Duration::from_secs(3));
    let here = here.lease(PATIENCE).wait(PATIENCE).connect().await.unwrap();
    let other = connected(server.url(), "viewer").await;
    let apps = [&here, &other].map(|client| app(page_of(client).allow_unlock()));
    shown(&apps[1], "", |answer| answer["waiting"] == 1).await;
    let before = shown(&apps[0], "", |answer| answer["waiting"] == 1).await;
    let watch = async {
        loop {
            for app in &apps {
                let answer = locks(app, "").await;
                let is_shown = answer["locks"].to_string().contains("web-1");
                assert!(!is_shown && answer["note"] == "", "{answer}");
            }
            sleep(Duration::from_millis(50)).await;
        }
    };

    tokio::select! {
        (status, _) = unlock(&apps[0], &before["locks"][0], "same-origin") => assert_eq!(status, 200),
        () = watch => {}
    }

    let after = locks(&apps[0], "").await;
    let holder = &after["locks"][0]["holders"][0]["instance"];
    assert!(holder == "web-3" && after["note"] == "" && after["waiting"] == 0, "{after}");
}

#[tokio::test(start_paused = true)]
async fn note_on_unjudged_holders_does_not_speak_of_another_store() {
    let [here, elsewhere] = two_clients();
    let _held = elsewhere.lock(LockKey::literal("a")).acquire().await.unwrap();

    let notes = here.survey("").once().await.unwrap().notes.concat();

    assert!(notes.contains("half of its lease") && !notes.contains("ZooKeeper"), "{notes}");
}

#[tokio::test(start_paused = true)]
async fn lock_is_not_free_while_it_is_being_unlocked() {
    let [here, elsewhere] = two_clients();
    let _held = elsewhere.lock(lock_key!("a")).acquire().await.unwrap();
    let look = async {
        sleep(Duration::from_millis(100)).await;
        here.diagnose(lock_key!("a"), Duration::ZERO).await.unwrap()
    };

    let (unlocked, report) = tokio::join!(here.force_unlock(lock_key!("a")), look);

    assert!(unlocked.unwrap().was_held());
    assert!(report.state == LockState::Held && report.is_judged(), "{report:?}");
    assert!(report.explanation.unwrap().contains("being unlocked"));
}

#[tokio::test]
async fn lost_holds_are_found_among_many_that_fill_the_screen() {
    let server = RedisServer::start();
    let [here, next] =
        [connected(server.url(), "web-1").await, connected(server.url(), "web-2").await];
    let key = |id: usize| LockKey::verbatim(format!("stock:{id:04}"));
    let _held = try_join_all((0..3000).map(|id| here.lock(key(id)).acquire())).await.unwrap();
    let app = app(page_of(&here));
    shown(&app, "sort=key", |answer| answer["starting"] == false).await;

    let mut taken = Vec::new();
    for id in (1000..3000).step_by(100) {
        server.run::<()>(&["DEL", &format!("stock:{id:04}")]);
        taken.push(next.lock(key(id)).acquire().await.unwrap());
    }

    // A look at every key in turn would take 150 rounds, which is longer than this waits.
    let answer = shown(&app, "sort=key", |answer| answer["problems"] == 20).await;
    // The page's own process knows all its names.
    assert!(!answer["note"].as_str().unwrap().contains("names"), "{}", answer["note"]);
}

#[tokio::test]
async fn busy_semaphore_does_not_give_a_low_count_of_waiters_as_exact() {
    let server = RedisServer::start();
    for name in ["web-1", "web-2", "web-3"] {
        let client = connected(server.url(), name).await;
        for length in 40..45 {
            let client = client.clone();
            let call = move || client.lock(lock_key!("api")).max_holders(10);
            let work = move |_| sleep(Duration::from_millis(length));
            tokio::spawn(async move { while call().run(work).await.is_ok() {} });
        }
    }
    let app = app(page_of(&connected(server.url(), "viewer").await));
    shown(&app, "", |answer| answer["locks"][0]["waited_ms"].is_u64()).await;

    let mut counts = Vec::new();
    for _ in 0..60 {
        counts.push(locks(&app, "").await["callers"].as_str().unwrap().to_owned());
        sleep(Duration::from_millis(100)).await;
    }

    // Five wait. Only while permits change hands can there be fewer, and often none.
    let is_too_few = |count: &&String| matches!(count.parse(), Ok(1..5_u32));
    assert!(counts.iter().filter(is_too_few).count() < counts.len() / 2, "{counts:?}");
}
