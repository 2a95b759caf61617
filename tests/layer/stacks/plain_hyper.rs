//! The example for plain hyper in the documentation of `LockLayer`.

use std::time::Duration;

use distlock::LockClient;
use testkit::http::fetch;
use tokio::net::TcpListener;

use crate::bodies::request_bodies::of_size;
use crate::kit::hold;

include!("../../recipes/printed/plain_hyper.rs");

#[test]
fn documentation_shows_the_file_that_runs() {
    let source = include_str!("../../../runtime/src/layer/layer.rs");

    let text = source.replace("/// ", "").replace("///", "");

    assert!(text.contains(include_str!("../../recipes/printed/plain_hyper.rs")));
}

#[tokio::test]
async fn server_of_plain_hyper_sells_only_while_the_key_is_free() {
    let locks = LockClient::in_memory();
    let lock = LockLayer::new(&locks, "stock").wait(Duration::ZERO);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(serve(socket, lock.clone()));
        }
    });

    assert_eq!(fetch(address, of_size("/", 200)).await.unwrap().text(), "sold");
    let _held = hold(&locks, "stock").await;
    assert_eq!(fetch(address, of_size("/", 200)).await.unwrap().status, 423);
}
