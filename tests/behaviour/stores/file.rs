//! Locks in files, between real processes that are killed, frozen and forked.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use distlock::{LockClient, LockErrorKind, LockGuard, LockKey};
use tempfile::TempDir;
use testkit::{Orders, Process, eventually};

/// Far longer than anything takes here, and far shorter than a lease that would have to run out.
const SOON: Duration = Duration::from_secs(20);

fn key() -> LockKey {
    LockKey::literal("stock:lock:7")
}

fn url(folder: &Path) -> String {
    format!("file://{}", folder.join("locks").display())
}

async fn client(folder: &TempDir) -> LockClient {
    LockClient::connect(&url(folder.path())).await.unwrap()
}

async fn try_lock(client: &LockClient) -> Option<LockGuard> {
    client.lock(key()).try_acquire().await.unwrap()
}

/// Starts a process with a role of [`child`].
fn start(role: &str, folder: &TempDir) -> Process {
    let orders = [("role", role.to_owned()), ("folder", folder.path().display().to_string())];
    Process::start("stores::file::child", &orders)
}

async fn start_holder(folder: &TempDir, client: &LockClient) -> Process {
    let holder = start("hold", folder);
    eventually("the other process has the lock", SOON, async || {
        client.holder(key()).await.unwrap().is_some()
    })
    .await;
    holder
}

/// Not a test: the `main` of a child process.
#[test]
fn child() {
    let Some(orders) = Orders::given() else { return };
    let folder = orders.text("folder");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let client = LockClient::connect(&url(Path::new(&folder))).await.unwrap();
        let wait = Duration::from_mins(1);
        match orders.text("role").as_str() {
            "hold" => {
                let lock = client.lock(key()).wait(wait).lease(Duration::from_millis(100));
                let told = tokio::task::spawn_blocking(move || orders.next_word());
                let work = async |_| {
                    // Polled again and again, so that a lock that was lost is noticed.
                    while !told.is_finished() {
                        tokio::time::sleep(Duration::from_millis(5)).await;
                    }
                };
                lock.run(work).await.unwrap();
            }
            "sell" => {
                let stock = Path::new(&folder).join("stock");
                let sell = async |_| {
                    let items: u32 = fs::read_to_string(&stock).unwrap().parse().unwrap();
                    tokio::time::sleep(Duration::from_micros(200)).await;
                    let Some(rest) = items.checked_sub(1) else { return false };
                    // Write atomically: the process may be killed at any moment.
                    let new = stock.with_extension(std::process::id().to_string());
                    fs::write(&new, rest.to_string()).unwrap();
                    fs::rename(&new, &stock).unwrap();
                    // Fails if another process sold this very item.
                    let sold = Path::new(&folder).join(format!("sold-{items}"));
                    fs::File::options().write(true).create_new(true).open(sold).unwrap();
                    true
                };
                while client.lock(key()).wait(wait).run(sell).await.unwrap() {}
            }
            role => panic!("no role {role:?}"),
        }
    });
}

#[tokio::test]
async fn lock_of_a_killed_process_is_free_immediately() {
    let folder = TempDir::new().unwrap();
    let client = client(&folder).await;
    let mut holder = start_holder(&folder, &client).await;
    let waiting = tokio::spawn({
        let client = client.clone();
        async move { client.lock(key()).wait(SOON).acquire().await.map(|_| Instant::now()) }
    });
    assert!(try_lock(&client).await.is_none());

    let killed = Instant::now();
    holder.kill();

    let took = waiting.await.unwrap().unwrap() - killed;
    assert!(took < Duration::from_secs(2), "{took:?}");
}

#[tokio::test]
async fn frozen_process_keeps_its_lock_and_goes_on_with_it() {
    let folder = TempDir::new().unwrap();
    let client = client(&folder).await;
    let mut holder = start_holder(&folder, &client).await;

    holder.pause();
    // Wait for five of the holder's leases.
    let error = client.lock(key()).wait(Duration::from_millis(500)).acquire().await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Timeout);
    holder.resume();
    assert!(try_lock(&client).await.is_none());

    holder.tell("enough");
    assert!(holder.wait(SOON), "the work under the lock was not lost");
    assert!(try_lock(&client).await.is_some());
}

/// The frozen waiter is next in line, but never takes the lock.
#[tokio::test]
async fn frozen_waiter_holds_the_others_up_for_a_moment_only() {
    let folder = TempDir::new().unwrap();
    let client = client(&folder).await;
    let guard = try_lock(&client).await.unwrap();
    let waiter = start("hold", &folder);
    let waits = |path: fs::DirEntry| path.path().extension().is_some_and(|end| end == "next");
    eventually("the other process waits", SOON, async || {
        fs::read_dir(folder.path().join("locks")).unwrap().any(|file| waits(file.unwrap()))
    })
    .await;
    waiter.pause();
    guard.release().await.unwrap();

    let start = Instant::now();
    let guard = client.lock(key()).wait(SOON).acquire().await.unwrap();

    assert!(start.elapsed() < Duration::from_secs(5), "{:?}", start.elapsed());
    drop(guard);
}

#[tokio::test]
async fn nothing_is_sold_twice_when_processes_are_killed() {
    let folder = TempDir::new().unwrap();
    let items = 400;
    fs::write(folder.path().join("stock"), items.to_string()).unwrap();
    let mut sellers: Vec<_> = (0..4).map(|_| start("sell", &folder)).collect();
    let stock = || fs::read_to_string(folder.path().join("stock")).unwrap().parse::<u32>().unwrap();
    for left in [300, 200] {
        eventually("items are sold", SOON, async || stock() < left).await;
        sellers.pop().unwrap().kill();
    }
    for mut seller in sellers {
        assert!(seller.wait(SOON * 3), "an item was sold twice");
    }
    assert_eq!(stock(), 0);
    let sold = fs::read_dir(folder.path()).unwrap().map(|file| file.unwrap().file_name());
    let sold = sold.filter(|name| name.to_str().unwrap().starts_with("sold-")).count();
    // Two processes may have been killed before they noted what they sold.
    assert!((items - 2..=items).contains(&sold), "{sold} of {items}");
}

/// A cleanup job for old files could do this.
#[tokio::test]
async fn holder_whose_file_is_removed_loses_its_lock_within_a_second() {
    let folder = TempDir::new().unwrap();
    let client = client(&folder).await;
    let lock = client.lock(key()).fencing();
    let held = lock.acquire().await.unwrap();
    let token = held.fencing_token().await.unwrap();
    fs::remove_dir_all(folder.path().join("locks")).unwrap();

    let removed = Instant::now();
    held.lost().await;

    assert!(removed.elapsed() < Duration::from_secs(2), "{:?}", removed.elapsed());
    let next = client.lock(key()).fencing().acquire().await.unwrap();
    assert!(next.fencing_token().await.unwrap() > token);
}

#[tokio::test]
async fn cancelled_waiter_never_gets_the_lock() {
    let folder = TempDir::new().unwrap();
    let (holder, other) = (client(&folder).await, client(&folder).await);
    let guard = try_lock(&holder).await.unwrap();
    for _ in 0..20 {
        let waiting = other.lock(key()).wait(Duration::from_millis(15)).acquire().await;
        assert_eq!(waiting.unwrap_err().kind(), LockErrorKind::Timeout);
    }
    guard.release().await.unwrap();
    // The waiters' leftovers disappear soon, so that no holder and no next waiter remains.
    eventually("the lock is free", SOON, async || try_lock(&holder).await.is_some()).await;
}

/// The callers of the first client always want the lock again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_process_does_not_keep_another_one_out() {
    let folder = TempDir::new().unwrap();
    let (busy, other) = (client(&folder).await, client(&folder).await);
    let callers: Vec<_> = (0..4)
        .map(|_| {
            let busy = busy.clone();
            tokio::spawn(async move {
                loop {
                    let work = |_| tokio::time::sleep(Duration::from_millis(1));
                    busy.lock(key()).wait(SOON).run(work).await.unwrap();
                }
            })
        })
        .collect();
    for _ in 0..20 {
        other.lock(key()).wait(Duration::from_secs(3)).run(|_| async {}).await.unwrap();
    }
    callers.iter().for_each(tokio::task::JoinHandle::abort);
}

/// On other stores a hold ends slightly early, to allow for the drift of the store's clock.
#[tokio::test]
async fn max_hold_is_there_to_the_end() {
    let folder = TempDir::new().unwrap();
    let max_hold = Duration::from_hours(1);
    let guard = client(&folder).await.lock(key()).max_hold(max_hold).acquire().await.unwrap();
    let left = guard.remaining();
    assert!(left <= max_hold && left > max_hold - SOON, "{left:?}");
}

#[tokio::test]
async fn what_files_cannot_do_is_refused() {
    let folder = TempDir::new().unwrap();
    let url = url(folder.path());
    let replicas = LockClient::builder().url(&url).min_replicas(1).build();
    let node = LockClient::builder().quorum([url.as_str(), "memory:", "memory:"]).build();
    for (error, reason) in [(replicas, "no replicas"), (node, "one machine")] {
        let error = error.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Config);
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[tokio::test]
async fn folder_that_cannot_be_used_is_named_with_a_remedy() {
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("locks"), "").unwrap();
    let missing = folder.path().join("not/there");
    for (url, remedy) in
        [(url(folder.path()), "a dedicated folder"), (url(&missing), "create its parent")]
    {
        let error = LockClient::connect(&url).await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Backend);
        assert!(error.to_string().contains(remedy), "{error}");
    }
}

/// A limit of zero on file sizes acts like a full disk: files can be created, but not written.
#[tokio::test]
async fn full_disk_fails_permanently_and_leaves_no_file() {
    use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
    use tokio::signal::unix::{SignalKind, signal};

    #[distlock::distributed_lock(key = "k:<id>", client = locks, on_unavailable = "run_unlocked")]
    async fn sell(locks: &LockClient, id: u32) -> Result<(), distlock::LockError> {
        Ok(())
    }

    if testkit::ran_in_own_process() {
        return;
    }
    let folder = TempDir::new().unwrap();
    let locks = client(&folder).await;
    let held = try_lock(&locks).await.unwrap();
    let files = || fs::read_dir(folder.path().join("locks")).unwrap().count();
    let (before, usual) = (files(), getrlimit(Resource::Fsize));
    // Without a handler, exceeding the limit would kill the process.
    let _handled = signal(SignalKind::from_raw(Signal::XFSZ.as_raw())).unwrap();
    setrlimit(Resource::Fsize, Rlimit { current: Some(0), ..usual }).unwrap();

    for id in 0..5 {
        let error = sell(&locks, id).await.unwrap_err();
        assert_eq!(
            (error.kind(), error.is_retryable()),
            (LockErrorKind::Backend, false),
            "{error}"
        );
    }
    held.fencing_token().await.unwrap_err();

    assert_eq!(files(), before);
    setrlimit(Resource::Fsize, usual).unwrap();
    sell(&locks, 0).await.unwrap();
    held.fencing_token().await.unwrap();
}
