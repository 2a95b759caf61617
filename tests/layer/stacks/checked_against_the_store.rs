//! `check` finds settings that the store cannot honour. It connects to nothing, so no server runs here.

use axum::Router;
use axum::routing::post as on_post;
use distlock::layer::{LockLayer, RequestHead};
use distlock::settings::LockClientBuilder;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockKey};
use tower::ServiceExt;

use crate::kit::post;

/// A store without read locks.
fn quorum() -> LockClientBuilder {
    LockClient::builder().quorum([(); 3].map(|()| MemoryStore::new()))
}

fn by_function(builder: LockClientBuilder) -> LockLayer {
    let key = |_: &RequestHead<'_>| Ok::<_, LockError>(LockKey::literal("sale"));
    LockLayer::with_key(&builder.build().unwrap(), key)
}

fn by_template(builder: LockClientBuilder) -> LockLayer {
    LockLayer::new(&builder.build().unwrap(), "sale")
}

/// Asserts that `check` fails with the error that a request gets.
async fn expect_error_of_a_request(layer: LockLayer) {
    let error = layer.check().unwrap_err();
    assert_eq!(layer.clone().buffered().check().unwrap_err().kind(), error.kind());
    let app: Router = Router::new().route("/", on_post(async || ()).layer(layer));

    let response = app.oneshot(post("/")).await.unwrap();

    let of_request = response.extensions().get::<LockError>().unwrap();
    assert_eq!((response.status().as_u16(), of_request.kind()), (500, error.kind()));
    assert!(of_request.to_string().starts_with(&error.to_string()), "{of_request}");
}

#[tokio::test]
async fn kind_of_lock_that_the_store_lacks_is_found() {
    expect_error_of_a_request(by_template(quorum()).shared()).await;
    expect_error_of_a_request(by_function(quorum()).max_holders(2)).await;
}

#[test]
fn layer_that_never_takes_a_lock_passes() {
    by_template(quorum().read_only()).check().unwrap();
    by_template(quorum().read_only()).shared().check().unwrap();
    by_template(quorum()).shared().enabled(false).check().unwrap();
}
