//! The tokens of a route. The layer's other tests are in `tests/layer/`, which runs only on the stores of
//! the quick tests, so that it need not be built again for the others.

use axum::Router;
use axum::routing::post;
use distlock::HeldLock;
use distlock::layer::LockLayer;
use http_body_util::BodyExt;
use testkit::{Store, on_every_store, unique_key};
use tower::ServiceExt;

use crate::common::{LONG, connected};

on_every_store! {
    tokens_rise_across_the_spellings_of_one_id,
}

async fn tokens_rise_across_the_spellings_of_one_id(store: Store) {
    let (template, locks) = (format!("{}:<id>", unique_key("layer")), connected(&store).await);
    let token = async |held: HeldLock| held.fencing_token().await.unwrap().get().to_string();
    let layer = LockLayer::new(&locks, template).fencing().wait(LONG);
    let app = Router::new().route("/{id}", post(token).route_layer(layer));

    let mut tokens = Vec::<u64>::new();
    for id in ["/7", "/7", "/007", "/07", "/7", "/007"] {
        let response = app.clone().oneshot(testkit::http::post(id)).await.unwrap();
        let text = response.into_body().collect().await.unwrap().to_bytes();
        tokens.push(str::from_utf8(&text).unwrap().parse().unwrap());
    }

    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}
