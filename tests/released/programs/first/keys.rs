//! The text of a key decides which programs exclude each other: a value has to become the same text in
//! every release.

use distlock::layer::LockLayer;
use distlock::{LockClient, LockKey, MemoryStore, lock_key, lock_template};
use tower_layer::Layer;
use tower_service::Service;

lock_template! {
    NUMBER = "n:<id as i32>";
    ID = "u:<id as uuid>"
}

#[test]
fn values_become_the_same_text() {
    for (value, text) in [
        ("plain-text_1.5", "v:plain-text_1.5"),
        ("north/west", "v:north%2Fwest"),
        ("a b:c", "v:a%20b%3Ac"),
        ("100%", "v:100%25"),
        ("{tag}", "v:%7Btag%7D"),
        ("Größe", "v:Größe"),
        ("東京", "v:東京"),
        ("€", "v:%E2%82%AC"),
        ("a\n", "v:a%0A"),
        ("~*+@", "v:%7E%2A%2B%40"),
    ] {
        assert_eq!(lock_key!("v:<value>").as_str(), text);
    }
    let (number, is_so) = (-7, true);
    assert_eq!(lock_key!("{n}:<number>/<is_so>").as_str(), "{n}:-7/true");
    assert_eq!(lock_key!("a<<b>>").as_str(), "a<b>");
    assert_eq!(NUMBER.key(&-7).as_str(), "n:-7");
    let id = uuid::Uuid::from_u128(0xAB);
    assert_eq!(ID.key(&id).as_str(), "u:00000000-0000-0000-0000-0000000000ab");
    assert_eq!(LockKey::literal("as it is: 100%").as_str(), "as it is: 100%");
}

#[tokio::test]
async fn a_namespace_stands_before_the_key() {
    let store = MemoryStore::new();
    let builder = LockClient::builder().memory_store(store.clone()).namespace("shop");
    let _guard = builder.build().unwrap().lock(LockKey::literal("stock")).acquire().await.unwrap();

    assert!(store.get("shop:stock").is_some());
}

/// An owner is `<instance>/<32 hexadecimal digits>`: operators and other clients read it.
#[tokio::test]
async fn an_owner_begins_with_its_instance() {
    let store = MemoryStore::new();
    let builder = LockClient::builder().memory_store(store.clone()).instance("pod-7");
    let guard = builder.build().unwrap().lock(LockKey::literal("stock")).acquire().await.unwrap();

    let owner = store.get("stock").unwrap();
    assert_eq!(owner, guard.owner());
    let (instance, id) = owner.split_once('/').unwrap();
    assert_eq!(instance, "pod-7");
    assert!(id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit()), "{owner}");
}

/// A route makes the same text of a request as `lock_key!` of the value.
#[tokio::test]
async fn a_route_has_the_same_keys() {
    for (uri, template, key) in [
        ("/orders?page=007", "p:<query:page as u32>", "p:7"),
        ("/orders?page=%2B7", "p:<query:page as i64>", "p:7"),
        ("/orders?page=a%20b%2Fc", "p:<query:page>", "p:a%20b%2Fc"),
        ("/orders", "<method>:<path>", "POST:%2Forders"),
        ("/orders", "t:<header:x-tenant>", "t:a%40b"),
    ] {
        let store = MemoryStore::new();
        let locks = LockClient::builder().memory_store(store.clone()).build().unwrap();
        let seen = store.clone();
        let inner = service(move || seen.get(key).is_some());
        let request = http::Request::post(uri).header("x-tenant", "a@b").body(()).unwrap();

        let response = LockLayer::new(&locks, template).lock_unmatched().layer(inner).call(request);

        assert_eq!(response.await.unwrap().status(), 200, "{template} of {uri} is {key}");
    }
}

/// Answers 200 if the key is there while it runs, and else 500.
fn service(
    is_there: impl Fn() -> bool + Clone + Send + 'static,
) -> impl Service<
    http::Request<()>,
    Response = http::Response<axum::body::Body>,
    Error = std::convert::Infallible,
> + Clone {
    #[derive(Clone)]
    struct Answers<F>(F);
    impl<F: Fn() -> bool> Service<http::Request<()>> for Answers<F> {
        type Response = http::Response<axum::body::Body>;
        type Error = std::convert::Infallible;
        type Future = std::future::Ready<Result<Self::Response, Self::Error>>;
        fn poll_ready(
            &mut self,
            _: &mut std::task::Context<'_>,
        ) -> std::task::Poll<Result<(), Self::Error>> {
            std::task::Poll::Ready(Ok(()))
        }
        fn call(&mut self, _: http::Request<()>) -> Self::Future {
            let status = if (self.0)() { 200 } else { 500 };
            let response = http::Response::builder().status(status);
            std::future::ready(Ok(response.body(axum::body::Body::empty()).unwrap()))
        }
    }
    Answers(is_there)
}
