//! If one thread hands a request to the `redis` crate just as another sees the connection end, that crate
//! returns neither a reply nor an error.

use std::future::pending;
use std::pin::pin;

use testkit::woken_within;

use super::*;

/// A future that never ends stands for that request, since the race cannot be arranged.
#[tokio::test]
async fn stranded_request_fails_when_its_connection_ends() {
    let server = RedisServer::start();
    for speaks_resp3 in [true, false] {
        let proxy = Proxy::start(server.address());
        if !speaks_resp3 {
            proxy.answer_all("HELLO", "-ERR unknown command 'HELLO'");
        }
        let mut config = patient(config_from_url(&proxy.url()).unwrap());
        config.settings.response_timeout = LEASE;
        let (server, handler) = (Arc::new(Server::new(config)), Arc::new(Reporter::default()));
        let channel = RedisChannel::open(server, handler, None).await.unwrap();
        let request = channel.connection().state().begin().unwrap();

        proxy.cut();

        let reply = pin!(pending::<()>());
        let outcome = woken_within(Duration::from_secs(20), request.wait(reply)).await;
        assert_fails_for_now(outcome.expect("it ends before its timeout"), "was closed");
    }
}
