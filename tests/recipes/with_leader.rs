//! The recipe of a leader beside a server. `traps` shows why it runs inside `serve`.

use testkit::http;

use crate::instance::{LONG, until};

include!("../../examples/recipes/with_leader.rs");

#[tokio::test]
async fn server_and_leader_run_together_and_end_at_the_signal() {
    let locks = LockClient::in_memory();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let api = axum::serve(listener, Router::new().fallback(async || "ok"));
    let leads = async || locks.holder(LockKey::literal("leader:relay")).await.unwrap().is_some();
    let stop = async {
        until("this instance leads", leads).await;
        assert_eq!(http::fetch(address, http::get("/")).await.unwrap().status, 200);
    };

    locks.serve(stop, LONG, |closing| serve_and_relay(&locks, api, closing)).await.unwrap();

    assert!(!leads().await);
}
