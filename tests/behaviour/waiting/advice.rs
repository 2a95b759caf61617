//! What errors and panics advise when a call waits for its own process.

use std::panic::{AssertUnwindSafe, catch_unwind};

use distlock::settings::LockOptions;
use distlock::tasks::LockScope;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockErrorKind};
use testkit::Store;
use tokio::time::sleep;

use crate::common::{LONG, LockText, literal, ms};

const SHARED: LockOptions = LockOptions::new().shared();
const TWO: LockOptions = LockOptions::new().max_holders(2);

#[track_caller]
fn assert_says(error: &LockError, said: &[&str], unsaid: &[&str]) {
    let text = error.to_string();
    assert_eq!(error.kind(), LockErrorKind::Timeout, "{text}");
    assert!(said.iter().all(|words| text.contains(words)), "{text}");
    assert!(!unsaid.iter().any(|words| text.contains(words)), "{text}");
}

#[tokio::test(start_paused = true)]
async fn spawned_reader_behind_a_writer_is_told_of_the_writer_and_of_lock_scope() {
    let store = Store::memory();
    let client = store.client();
    for writer in [&client, &store.client()] {
        let read = || client.on("report").options(SHARED).run(|_| async {});
        let reading = client.on("report").options(SHARED).run(async |_| {
            let writing = tokio::spawn(writer.on("report").wait(LONG).run(|_| async {}));
            sleep(ms(10)).await;

            let error = tokio::spawn(read()).await.unwrap().unwrap_err();

            assert_says(&error, &["behind a writer", "LockScope"], &["stricter"]);
            tokio::spawn(LockScope::current().instrument(read())).await.unwrap().unwrap().unwrap();
            Some(writing)
        });
        reading.await.unwrap().unwrap().await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn stricter_lock_is_advised_only_to_a_call_that_wants_one() {
    let client = LockClient::in_memory();
    let take = |options| client.on("export").options(options).acquire();
    let _places = [take(TWO).await.unwrap(), take(TWO).await.unwrap()];

    let alike = take(TWO).await.unwrap_err();
    let stricter = take(LockOptions::new()).await.unwrap_err();

    assert_says(&alike, &["no permit is free", "guard.scope"], &["stricter"]);
    assert_says(&stricter, &["take the stricter lock"], &[]);
}

#[tokio::test(start_paused = true)]
async fn assert_holds_says_that_the_lock_is_held_with_others() {
    let (client, key) = (LockClient::in_memory(), literal("report"));
    for (options, fault) in [(SHARED, "only a read lock"), (TWO, "only one of 2 permits")] {
        let asserts = async |_| catch_unwind(AssertUnwindSafe(|| client.assert_holds(&key)));

        let panic = client.lock(&key).options(options).run(asserts).await.unwrap().unwrap_err();

        let text = panic.downcast_ref::<String>().unwrap();
        assert!(text.contains(fault) && text.contains("holds_shared"), "{text}");
        assert!(text.contains(file!()), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn calls_that_take_keys_in_opposite_orders_are_told_what_they_hold() {
    let client = LockClient::in_memory();
    let take = async |first, second, wait| {
        let call = client.on(first).run(async |_| {
            sleep(ms(10)).await;
            client.on(second).wait(wait).run(|_| async {}).await
        });
        call.await.unwrap()
    };

    let (refused, served) =
        tokio::join!(take("customer:9", "order:4", ms(100)), take("order:4", "customer:9", LONG));

    assert_says(&refused.unwrap_err(), &["while holding customer:9.", "`keys`"], &[]);
    served.unwrap();
}

/// The keys of one call are taken in order, so they are no cause of a deadlock.
#[tokio::test(start_paused = true)]
async fn timeout_names_the_keys_around_its_call_once_and_not_its_own() {
    let store = Store::memory();
    let (client, other) = (store.client(), store.client());
    let _in_the_way = other.on("z").acquire().await.unwrap();
    let both = || client.lock_all([literal("y"), literal("z")]).run(|_| async {});

    assert_says(&both().await.unwrap_err(), &[], &["while holding"]);

    let around = client.lock_all(["a", "b", "c", "d", "e", "f"].map(literal));
    let nested = around.run(|_| client.on("a").run(|_| both())).await.unwrap().unwrap();
    assert_says(&nested.unwrap_err(), &["while holding a, b, c, d, e and 1 more."], &[]);
}

#[tokio::test(start_paused = true)]
async fn timeout_behind_callers_of_its_own_process_counts_them() {
    let store = Store::memory();
    let (client, other) = (store.client(), store.builder().instance("other").build().unwrap());
    let _held = other.on("busy").acquire().await.unwrap();

    let calls = futures_util::future::join_all((0..4).map(|_| client.on("busy").acquire())).await;

    let errors: Vec<_> = calls.into_iter().map(Result::unwrap_err).collect();
    assert_says(&errors[0], &[], &["ahead", "local_handoff"]);
    assert_says(&errors[3], &["callers ahead in this process: 3", "local_handoff"], &[]);
}

#[tokio::test(start_paused = true)]
async fn timeout_behind_changing_holders_says_that_the_lock_is_busy() {
    for (options, callers) in [(LockOptions::new(), 50), (TWO, 100)] {
        let client = LockClient::in_memory();
        let call = |_| client.on("busy").options(options.clone()).run(|_| sleep(ms(100)));

        let calls = futures_util::future::join_all((0..callers).map(call)).await;

        let errors: Vec<_> = calls.into_iter().filter_map(Result::err).collect();
        println!("{:?}", errors[0]);
        for error in &errors {
            assert_says(
                error,
                &["is busy", "callers ahead", "`wait`"],
                &["deadlock", "take turns"],
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn deadlock_is_suggested_if_one_holder_stays_while_others_change() {
    let client = LockClient::in_memory();
    let request = || client.on("export").options(TWO);
    let _stays = request().acquire().await.unwrap();

    let (first, second, stricter) = tokio::join!(
        biased;
        request().run(|_| sleep(ms(100))),
        request().run(|_| sleep(LONG)),
        client.on("export").acquire(),
    );

    first.and(second).unwrap();
    assert_says(&stricter.unwrap_err(), &["likely self-deadlock"], &[]);
}

/// This is what `unwrap` and a `?` in `main` print.
#[tokio::test(start_paused = true)]
async fn debug_shows_the_kind_the_sentence_and_the_cause() {
    let store = MemoryStore::new();
    let client = LockClient::builder().memory_store(store.clone()).build().unwrap();
    store.go_down();

    let error = client.on("report").acquire().await.unwrap_err();

    assert_eq!(format!("{error:?}"), format!("Backend: {error}"));
    assert!(error.to_string().contains("the memory store is down"), "{error}");
}
