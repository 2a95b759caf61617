//! Fencing tokens, when a request that takes the lock arrives late.

use std::pin::pin;

use tokio::time::sleep;

use crate::network::{Fault, Request, play};
use crate::{key, seconds};

/// The first request is late, so the caller gets its lock and its token by further ones. It stalls until
/// that lock has expired and another holder has come and gone. The late request then takes the key again.
#[test]
fn caller_that_stalls_beyond_its_lease_begins_with_the_highest_token() {
    play(async |network| {
        let client = network.client().await;
        network.next("issue_token", Fault::Late(seconds(15)));
        let mut call = pin!(client.lock(key()).lease(seconds(10)).fencing().acquire());
        let asks_for_its_token = async {
            network.sent(Request::Named("contend")).await;
            network.sent(Request::Named("issue_token")).await;
        };
        tokio::select! {
            biased;
            () = asks_for_its_token => {}
            ended = &mut call => panic!("the call has ended: {ended:?}"),
        }
        sleep(seconds(12)).await;
        let other = network.other().lock(key()).try_acquire().await.unwrap().unwrap();
        let earlier = other.fencing_token().await.unwrap();
        other.release().await.unwrap();
        sleep(seconds(4)).await;

        let later = call.await.unwrap().fencing_token().await.unwrap();

        assert!(later > earlier, "{earlier:?} and then {later:?}");
    });
}
