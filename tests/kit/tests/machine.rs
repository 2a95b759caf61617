//! The kit copes with machines that are set up differently from ours, and with busy ones.

use std::fs::File;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use testkit::{Orders, Process, RedisServer, ran_in_own_process};

/// The `main` of a child process. In a normal test run it returns immediately.
#[test]
fn child() {
    assert!(Orders::given().is_none(), "the child's own words");
}

#[test]
#[should_panic(expected = "the child's own words")]
fn child_that_exits_instead_of_freezing_shows_its_error() {
    Process::start("child", &[]).wait_until_frozen();
}

#[test]
fn low_limit_on_open_files_is_raised() {
    if ran_in_own_process() {
        return;
    }
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(256), ..limit }).unwrap();

    let _server = RedisServer::start();

    let files: Result<Vec<_>, _> = (0..300).map(|_| File::open("/dev/null")).collect();
    files.unwrap();
}

#[cfg(target_os = "linux")]
#[test]
fn server_gets_the_c_locale_and_the_rest_of_the_environment() {
    use std::{env, fs};

    // Redis would write its title over its environment.
    let server = RedisServer::with_arguments(&["--set-proc-title", "no"]);

    let variables = fs::read(format!("/proc/{}/environ", server.process_id())).unwrap();

    let has = |wanted: &str| variables.split(|byte| *byte == 0).any(|it| it == wanted.as_bytes());
    assert!(has("LC_ALL=C"));
    assert!(has(&format!("PATH={}", env::var("PATH").unwrap())));
}

/// On Linux, a read with a timeout fails with `EINTR` when its process is stopped and resumed.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn interrupted_command_gets_its_reply() {
    use std::process::{self, Command};
    use std::thread;
    use std::time::Duration;

    if ran_in_own_process() {
        return;
    }
    const INTERRUPT: &str = "kill -s STOP $0
        while grep -L stopped /proc/$0/task/*/status | grep -q .; do sleep 0.01; done
        kill -s CONT $0";
    let server = RedisServer::shared();
    let popping = thread::spawn(|| RedisServer::shared().run::<Vec<String>>(&["BLPOP", "a", "0"]));
    testkit::eventually("the command waits", Duration::from_mins(1), async || {
        server.run::<String>(&["INFO", "clients"]).contains("blocked_clients:1")
    })
    .await;

    let status = Command::new("sh").args(["-c", INTERRUPT, &process::id().to_string()]).status();
    assert!(status.unwrap().success());
    server.run::<()>(&["RPUSH", "a", "1"]);

    assert_eq!(popping.join().unwrap(), ["a", "1"]);
}

#[cfg(all(target_os = "linux", feature = "end-drivers"))]
#[tokio::test]
async fn driver_that_owes_a_release_ends_with_its_test() {
    use std::time::Duration;
    use std::{fs, thread};

    if ran_in_own_process() {
        return;
    }
    let has_driver = || {
        let threads = fs::read_dir("/proc/self/task").unwrap().map(Result::unwrap);
        // A thread may end before its name is read.
        let mut names = threads.filter_map(|it| fs::read_to_string(it.path().join("comm")).ok());
        names.any(|name| name.starts_with("distlock-driver"))
    };
    let limit = Duration::from_mins(1);
    let test = async move || {
        let server = RedisServer::start();
        let locks = testkit::patient(server.url()).lease(10 * limit).wait(limit).build().unwrap();
        let _guard = locks.lock(distlock::LockKey::literal("stock")).acquire().await.unwrap();
        testkit::eventually("a driver runs", limit, async || has_driver()).await;
        server.kill();
    };

    thread::spawn(move || testkit::run(Box::pin(async move { test().await }), false))
        .join()
        .unwrap();

    testkit::eventually("the driver has ended", limit, async || !has_driver()).await;
}
