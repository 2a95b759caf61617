//! Wrong code that only the round without a fault, or the round with a stopped body, can find.

use std::cell::Cell;

use axum::Router;
use axum::routing::post;
use distlock::layer::{FinishLayer, LockLayer};
use distlock::settings::OnLost;
use distlock::testing::{Round, race, race_rounds};
use distlock::{LockClient, LockError, LockKey, lock_key};
use testkit::http;
use tokio::task::yield_now;
use tower::ServiceExt;

use crate::race::{Counter, assert_says, key, locked};

const STOPPED: &str = "A lost lock stops a locked function";

/// An atomic statement whose reply takes a poll. Returns the new value.
async fn add(cell: &Cell<i32>, amount: i32) -> i32 {
    let value = cell.get() + amount;
    cell.set(value);
    yield_now().await;
    value
}

#[tokio::test(start_paused = true)]
async fn order_that_is_deleted_after_a_refused_write_fails() {
    let (items, orders) = (Cell::new(1), Cell::new(0));
    let set_up = async || {
        items.set(1);
        orders.set(0);
    };
    let sale = async || {
        add(&orders, 1).await;
        if items.replace(0) == 0 {
            add(&orders, -1).await;
        }
    };
    let buy = async |_| locked(sale()).await;
    let check = async |_, _| assert_eq!(orders.get(), 1);

    race(set_up, buy, buy, check).await.unwrap();
    assert_says(race_rounds(Round::ALL, set_up, buy, buy, check).await, STOPPED);
}

/// The first call has something to undo only if the rival has overtaken it.
#[tokio::test(start_paused = true)]
async fn locked_function_is_also_stopped_some_steps_after_the_loss() {
    let items = Cell::new(1);
    let sale = async || {
        if add(&items, -1).await < 0 {
            add(&items, 1).await;
        }
    };
    let buy = async |_| locked(sale()).await;
    let check = async |_, _| assert_eq!(items.get(), 0);

    assert_says(race_rounds(Round::ALL, async || items.set(1), buy, buy, check).await, STOPPED);
}

#[tokio::test(start_paused = true)]
async fn transfer_in_two_statements_fails_wherever_a_locked_function_is_stopped() {
    for entrance in ["attribute", "keys", "scope", "layer", "signal", "guard"] {
        let (debits, credits) = (Counter::default(), Counter::default());
        let books = (debits.clone(), credits.clone());
        let transfer = move || {
            let (debits, credits) = books.clone();
            async move {
                debits.add_by_comparing().await;
                credits.add_by_comparing().await;
            }
        };
        let call = async |locks: LockClient| match entrance {
            "attribute" => locked(transfer()).await,
            "keys" => locks.lock_all([key(), LockKey::literal("other")]).run(|_| transfer()).await,
            "scope" => locks.lock(key()).acquire().await?.scope(transfer()).await,
            "signal" => locks.lock(key()).on_lost(OnLost::Signal).run(|_| transfer()).await,
            "guard" => {
                let _guard = locks.lock(key()).acquire().await?;
                transfer().await;
                Ok(())
            }
            _ => {
                let app = Router::new().route("/", post(transfer.clone()));
                let app = app.layer(FinishLayer::new()).layer(LockLayer::new(&locks, "counter"));
                let status = app.oneshot(http::post("/")).await.unwrap().status();
                assert!(status == 200 || status == 500, "{status}");
                Ok(())
            }
        };
        let check = async |_, _| assert_eq!(debits.get().await, credits.get().await);

        let outcome = race_rounds(Round::ALL, async || (), call, call, check).await;

        if matches!(entrance, "signal" | "guard") {
            outcome.expect(entrance);
        } else {
            let text = outcome.expect_err(entrance).to_string();
            assert!(text.contains(STOPPED) && text.contains("left == right"), "{entrance}: {text}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn call_that_can_never_succeed_is_no_pass() {
    let orders = Cell::new(0);
    let buy = async |locks: LockClient, buyer| {
        let sale = async |_| match add(&orders, 0).await {
            0 if buyer == "unknown" => Err("violates a foreign key"),
            0 => Ok(add(&orders, 1).await),
            _ => Ok(0),
        };
        locks.lock(key()).run(sale).await.unwrap_or(Err("lost"))
    };
    let check = async |_, _| assert!(orders.get() <= 1);

    for [first, rival] in [["ann", "unknown"], ["unknown", "bob"]] {
        let first = async |locks| buy(locks, first).await;
        let rival = async |locks| buy(locks, rival).await;
        let outcome = race_rounds(Round::ALL, async || orders.set(0), first, rival, check).await;
        assert_says(outcome, "fails even alone");
    }
}

#[tokio::test(start_paused = true)]
async fn wrong_key_and_dropped_guard_need_no_fault() {
    for (users, keeps_guard) in [(["ann", "bob"], true), (["all", "all"], false)] {
        let counter = Counter::default();
        let call = async |locks: LockClient, user: &str| {
            let guard = locks.lock(lock_key!("counter:<user>")).acquire().await?;
            let _guard = keeps_guard.then_some(guard);
            counter.add_blindly().await;
            Ok::<_, LockError>(())
        };
        let race = race_rounds(
            Round::ALL,
            async || counter.set(0).await,
            async |locks| call(locks, users[0]).await,
            async |locks| call(locks, users[1]).await,
            async |_, _| assert_eq!(counter.get().await, 2),
        );

        let text = race.await.unwrap_err().to_string();

        assert!(text.contains("even though no lock was lost") && !text.contains("store"), "{text}");
        assert!(text.contains(&format!(r#"locks {{"counter:{}"}}"#, users[0])), "{text}");
        assert!(text.contains(&format!(r#"locked {{"counter:{}"}}"#, users[1])), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn lock_alone_passes_only_the_first_round() {
    let counter = Counter::default();
    let call = async |_| locked(counter.add_blindly()).await;
    let check = async |_, _| assert_eq!(counter.get().await, 2);
    let play = |rounds| race_rounds(rounds, async || counter.set(0).await, call, call, check);

    assert_says(play(Round::ALL).await, "The store loses the lock");
    assert_says(play(&[]).await, "no rounds");
    play(&[Round::NoFault]).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn failure_names_every_key_of_a_call() {
    let counter = Counter::default();
    let keys = || ["a", "b"].map(LockKey::literal);
    let race = race_rounds(
        Round::ALL,
        async || counter.set(0).await,
        async |locks| locks.lock_all(keys()).run(|_| counter.add_blindly()).await,
        async |locks| locks.lock(LockKey::literal("b")).run(|_| counter.add_blindly()).await,
        async |_, _| assert_eq!(counter.get().await, 2),
    );

    assert_says(race.await, r#"It has locked {"a", "b"}"#);
}

#[tokio::test(start_paused = true)]
async fn unwrap_in_a_call_is_not_blamed_on_its_writes() {
    let call = async |_| locked(yield_now()).await.unwrap();

    let outcome = race_rounds(Round::ALL, async || (), call, call, async |(), ()| ()).await;

    let text = outcome.unwrap_err().to_string();
    assert!(text.contains("the check did not run") && !text.contains(STOPPED), "{text}");
}
