//! Events between a request and its reply.

use distlock::LockErrorKind;
use tokio::time::sleep;

use crate::network::{Fault, Request, play};
use crate::{KEY, LEASE, key, seconds};

#[test]
fn waiter_whose_key_is_overwritten_before_it_confirms_its_grant_gets_foreign_value() {
    play(async |network| {
        let guard = network.other().lock(key()).acquire().await.unwrap();
        let waiter = tokio::spawn(network.client().await.lock(key()).acquire());
        sleep(seconds(1)).await;
        let confirms = network.sent(Request::Named("renew"));
        guard.release().await.unwrap();
        confirms.await;

        network.store().insert_foreign_type(KEY);

        assert_eq!(waiter.await.unwrap().unwrap_err().kind(), LockErrorKind::ForeignValue);
    });
}

/// If a holder had two fencing tokens, a write with the higher token would make the database reject
/// its writes with the lower token.
#[test]
fn concurrent_requests_for_the_token_of_one_hold_get_the_same_token() {
    play(async |network| {
        let guard = network.client().await.lock(key()).acquire().await.unwrap();

        let (first, second) = tokio::join!(guard.fencing_token(), guard.fencing_token());

        assert_eq!(u64::from(first.unwrap()), second.unwrap().get());
    });
}

#[test]
fn health_check_fails_if_its_renewal_is_not_answered_in_time() {
    play(async |network| {
        let client = network.builder().wait(seconds(3)).connect().await.unwrap();
        network.next("renew", Fault::SlowReply(LEASE));

        let error = client.check().await.unwrap_err();

        assert_eq!(error.kind(), LockErrorKind::Backend);
        assert!(error.to_string().contains("within 3s"), "{error}");
    });
}
