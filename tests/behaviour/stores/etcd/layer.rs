//! `LockLayer::check` knows that etcd's leases last for two seconds at least. It connects to nothing, so
//! no server runs here.

use std::time::Duration;

use axum::Router;
use axum::routing::post;
use distlock::layer::{LockLayer, RequestHead};
use distlock::settings::LockOptions;
use distlock::{LockClient, LockError, LockKey};
use tower::ServiceExt;

use crate::common::{LONG, ms};

const TOO_SHORT: Duration = ms(1_000);

fn client(lease: Duration) -> LockClient {
    let url = format!("etcd://127.0.0.1:{}", testkit::free_port());
    LockClient::builder().url(url).lease(lease).build().unwrap()
}

fn by_function(client: &LockClient) -> LockLayer {
    LockLayer::with_key(client, |_: &RequestHead<'_>| Ok::<_, LockError>(LockKey::literal("sale")))
}

#[tokio::test]
async fn short_lease_fails_the_check_with_the_error_of_a_request() {
    for layer in [
        LockLayer::new(&client(LONG), "sale").lease(TOO_SHORT),
        LockLayer::new(&client(TOO_SHORT), "sale"),
        by_function(&client(LONG)).lease(TOO_SHORT),
    ] {
        let error = layer.check().unwrap_err();
        assert_eq!(layer.clone().buffered().check().unwrap_err().kind(), error.kind());
        let app: Router = Router::new().route("/", post(async || ()).layer(layer));

        let response = app.oneshot(testkit::http::post("/")).await.unwrap();

        let of_request = response.extensions().get::<LockError>().unwrap();
        assert_eq!((response.status().as_u16(), of_request.kind()), (500, error.kind()));
        assert!(of_request.to_string().starts_with(&error.to_string()), "{of_request}");
    }
}

#[test]
fn short_default_lease_passes_if_the_layer_or_its_keys_may_override_it() {
    let client = client(TOO_SHORT);

    LockLayer::new(&client, "sale").lease(LONG).check().unwrap();
    by_function(&client).check().unwrap();
    by_function(&client).options(LockOptions::new().strict()).check().unwrap();
}
