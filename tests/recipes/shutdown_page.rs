//! The examples on shutting down: that of the page about deploying, and the recipe for two servers.

use crate::pages::blocks;

#[test]
fn page_shows_the_code_that_runs() {
    let printed = blocks("runtime/docs/deploying.md", "rust");

    assert_eq!(printed, [include_str!("printed/on_message.rs")]);
}

mod on_message {
    use std::time::Duration;

    use distlock::{LockClient, distributed_lock};
    use tokio::sync::Notify;
    use tokio::time::sleep;

    include!("printed/on_message.rs");

    static CHARGING: Notify = Notify::const_new();

    #[distributed_lock(key = "charge:<order>")]
    async fn charge(order: u64) -> Result<(), LockError> {
        CHARGING.notify_one();
        sleep(Duration::from_secs(1)).await;
        Ok(())
    }

    #[distributed_lock(key = "ship:<order>")]
    async fn ship(order: u64) -> Result<(), LockError> {
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn order_that_is_being_charged_at_the_signal_is_shipped() {
        let locks = LockClient::in_memory();
        let client = locks.clone();
        let socket = tokio::spawn(async move { client.scope_default(on_message(7)).await });
        let server = async |closing: distlock::tasks::Closing| {
            closing.await;
            std::io::Result::Ok(())
        };

        locks.serve(CHARGING.notified(), Duration::from_secs(25), server).await.unwrap();

        socket.await.unwrap().unwrap();
    }
}

mod two_servers {
    use axum::routing::post;
    use distlock::LockKey;
    use testkit::http;
    use tokio::net::TcpStream;
    use tokio::sync::Notify;

    use crate::instance::until;

    include!("../../examples/recipes/two_servers.rs");

    #[tokio::test]
    async fn request_gets_its_lock_after_the_other_server_has_ended() {
        static ENTERED: Notify = Notify::const_new();
        static API_ENDED: Notify = Notify::const_new();
        let locks = LockClient::in_memory();
        let bind = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (api, admin) = (bind().await, bind().await);
        let (api_address, admin_address) = (api.local_addr().unwrap(), admin.local_addr().unwrap());
        let client = locks.clone();
        let handler = move || async move {
            ENTERED.notify_one();
            API_ENDED.notified().await;
            client.lock(LockKey::literal("tidy")).run(|_| async {}).await
        };
        let api = axum::serve(api, Router::new());
        let admin = axum::serve(admin, Router::new().route("/tidy", post(handler)));

        let (served, answer, ()) = tokio::join!(
            serve_both(&locks, ENTERED.notified(), api, admin),
            http::fetch(admin_address, http::post("/tidy")),
            async {
                let has_ended = async || TcpStream::connect(api_address).await.is_err();
                until("the idle server has ended", has_ended).await;
                API_ENDED.notify_one();
            },
        );

        served.unwrap();
        assert_eq!(answer.unwrap().status, 200);
    }
}

mod whole_service {
    use futures_util::stream;
    use testkit::http;
    use tonic::transport::Endpoint;
    use tonic_health::pb::HealthCheckRequest;
    use tonic_health::pb::health_client::HealthClient;

    use crate::instance::until;

    include!("printed/whole_service.rs");

    #[test]
    fn is_printed_in_the_manual() {
        let page = include_str!("../../runtime/docs/deploying.md");
        assert!(page.contains(include_str!("printed/whole_service.rs")));
    }

    #[tokio::test]
    async fn all_parts_run_and_end_at_the_signal() {
        let locks = LockClient::in_memory();
        let bind = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (http, grpc) = (bind().await, bind().await);
        let (web, rpc) = (http.local_addr().unwrap(), grpc.local_addr().unwrap());
        let services = Routes::new(tonic_health::server::health_reporter().1);
        let orders = stream::iter([1, 2]).chain(stream::pending());
        let stop = async {
            assert_eq!(http::fetch(web, http::post("/skus/7/buy")).await.unwrap().status, 200);
            let channel = Endpoint::from_shared(format!("http://{rpc}")).unwrap().connect().await;
            HealthClient::new(channel.unwrap()).check(HealthCheckRequest::default()).await.unwrap();
            let sales = || locks.stats().locks.into_iter().find(|it| it.name.starts_with("stock"));
            until("three are sold", async || sales().is_some_and(|it| it.acquired == 3)).await;
        };

        run(locks.clone(), (http, grpc.into()), services, orders, stop).await.unwrap();
    }
}
