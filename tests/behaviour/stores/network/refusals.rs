//! Redis answers with errors.

use distlock::LockErrorKind;
use testkit::{CommandLog, acquire_command, acquire_of, eventually};
use tokio::time::Instant;

use super::Scene;
use crate::common::{Inside, LONG, LockText, SLACK, SOON, ms, queued_at};

/// A waiting call retries past transient errors; a single try reports them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transient_errors_are_retried() {
    let scene = Scene::new();
    let client = scene.warm(scene.patient()).await;
    for answer in [
        "-LOADING Redis is loading the dataset in memory",
        "-BUSY Redis is busy running a script",
        "-READONLY You can't write against a read only replica.",
        "-MISCONF Redis is configured to save RDB snapshots",
        "-MASTERDOWN Link with MASTER is down",
        "-NOREPLICAS Not enough good replicas to write.",
        "-OOM command not allowed",
        "-TRYAGAIN Multiple keys request during rehashing of slot",
    ] {
        let start = Instant::now();
        scene.proxy.answer_next(&acquire_of(&scene.key), answer);
        scene.proxy.answer_next("EVALSHA", answer);

        let guard = client.on(&scene.key).wait(LONG).acquire().await.unwrap();

        assert!(start.elapsed() < SOON, "{answer}: {:?}", start.elapsed());
        guard.release().await.unwrap();
        scene.freed().await;

        // A single try fails at once, unless the error means that the master has moved.
        scene.proxy.answer_next(&acquire_of(&scene.key), answer);
        let tried = client.on(&scene.key).try_acquire().await;
        if ["-LOADING", "-MASTERDOWN", "-READONLY"].iter().any(|code| answer.starts_with(code)) {
            tried.unwrap().expect("it is free").release().await.unwrap();
        } else {
            let error = tried.unwrap_err();
            assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
            assert!(error.to_string().contains(&answer[1..4]), "{error}");
        }
        scene.freed().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_that_refuses_writes_fails_the_call_without_a_retry_storm() {
    let scene = Scene::new();
    let client = scene.warm(scene.patient()).await;
    let mut connection = scene.server.connection().await;
    let (setting, code) = testkit::setting_against_writes();
    let set = |count: u32| {
        let mut command = redis::cmd("CONFIG");
        command.arg("SET").arg(setting).arg(count);
        command
    };
    set(1).exec_async(&mut connection).await.unwrap();
    let log = CommandLog::start(&scene.server);
    let mark = log.mark();
    let start = Instant::now();

    let error = client.on(&scene.key).wait(ms(1_000)).acquire().await.unwrap_err();

    assert!(start.elapsed() < ms(1_000) + SLACK, "{:?}", start.elapsed());
    assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
    assert!(error.to_string().contains(code), "{error}");
    let mut sent = log.since(mark);
    sent.retain(|command| !command.starts_with("SCRIPT LOAD"));
    assert!(sent.len() <= 17, "{sent:#?}");
    set(0).exec_async(&mut connection).await.unwrap();
    client.on(&scene.key).acquire().await.unwrap().release().await.unwrap();
}

/// Errors of every kind in turn for a while; then everything works as before.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_of_every_kind_for_a_while_leave_nothing_broken() {
    let (scene, inside) = (Scene::new(), Inside::default());
    let mut tasks = Vec::new();
    for _ in 0..3 {
        let client = scene.builder().wait(LONG).build().unwrap();
        let (key, inside) = (scene.key.clone(), inside.clone());
        tasks.push(tokio::spawn(async move {
            for _ in 0..25 {
                let call = client.on(&key).run(|_| async {
                    let _visit = inside.enter();
                    tokio::time::sleep(ms(5)).await;
                });
                call.await.unwrap();
            }
        }));
    }
    let nemesis = async {
        // On a busy machine, the faults could otherwise end before any client has connected.
        eventually("the calls have begun", LONG, async || inside.total() > 0).await;
        for round in 0..60 {
            let (proxy, command) = (&scene.proxy, [acquire_command(), "EVALSHA"][round % 2]);
            match round % 7 {
                0 => proxy.answer_next(command, "-LOADING Redis is loading"),
                1 => proxy.answer_next(command, "-READONLY a replica"),
                2 => proxy.answer_next(command, "-ERR something unheard of"),
                3 => proxy.cut_at_next_reply(command),
                4 => proxy.cut_at_next_request(command),
                5 => proxy.answer_next(command, "-NOSCRIPT No matching script"),
                _ => proxy.delay_next_reply(command, ms(60)),
            }
            tokio::time::sleep(ms(20)).await;
        }
        scene.proxy.heal();
    };
    let all = async {
        for task in tasks {
            task.await.unwrap();
        }
    };

    tokio::join!(all, nemesis);

    assert_eq!((inside.total(), inside.most()), (75, 1));
    scene.freed().await;
    queued_at(&scene.server, &scene.key, 0).await;
}
