//! A layer on the key of a locked function makes each call of that function a nested call.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use axum::Router;
use axum::routing::post as on_post;
use distlock::layer::LockLayer;
use distlock::tasks::LockScope;
use distlock::{LockClient, LockError, distributed_lock};
use http::StatusCode;
use testkit::{on_basic_stores, unique_key};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::kit::{ask, patient, post};

on_basic_stores! {
    async fn layer_around_calls_that_leave_tasks_behind_loses_no_update(store: Store) {
        let locks = patient(&store).build().unwrap();
        let account = Account { locks, id: unique_key("account"), balance: Arc::default() };
        let layer = LockLayer::new(&account.locks, account.id.clone());
        let handler = async move || {
            let mut tasks = Vec::new();
            for _ in 0..5 {
                tasks.push(accept(&account).await.unwrap());
            }
            for task in tasks {
                task.await.unwrap().unwrap().unwrap();
            }
            account.balance.load(Ordering::SeqCst).to_string()
        };
        let app = Router::new().route("/", on_post(handler).route_layer(layer));

        let answer = ask(&app, post("/")).await;

        assert_eq!((answer.status, answer.text()), (StatusCode::OK, "5"));
    }
}

#[derive(Clone)]
struct Account {
    locks: LockClient,
    id: String,
    balance: Arc<AtomicU32>,
}

type Task = JoinHandle<Result<Result<(), LockError>, LockError>>;

#[distributed_lock(key = distlock::LockKey::literal(account.id.clone()), client = account.locks)]
async fn accept(account: &Account) -> Result<Task, LockError> {
    Ok(tokio::spawn(LockScope::current().instrument(credit(account.clone()))))
}

#[distributed_lock(key = distlock::LockKey::literal(account.id.clone()), client = account.locks)]
async fn credit(account: Account) -> Result<(), LockError> {
    let balance = account.balance.load(Ordering::SeqCst);
    sleep(Duration::from_millis(5)).await;
    account.balance.store(balance + 1, Ordering::SeqCst);
    Ok(())
}
