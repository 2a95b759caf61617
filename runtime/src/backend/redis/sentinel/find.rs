//! Finding the master: all sentinels are asked at once.

use std::pin::pin;
use std::time::Duration;

use tokio::time::sleep;

use super::answers::Answers;
use super::ask::{Answer, ask_once};
use super::service::Sentinels;
use crate::backend::StoreResult;
use crate::backend::redis::connection::dial::Dialer;
use crate::backend::redis::found::FoundServer;
use crate::util::join::next;
use crate::util::timeout::each_trip_within;

impl Sentinels {
    /// Asks for the master, with `limit` for each round trip. `newest` is the latest known epoch.
    pub(crate) async fn find(
        &self,
        dialer: &Dialer,
        limit: Duration,
        newest: u64,
    ) -> StoreResult<FoundServer> {
        let asking = self.sentinels.iter().map(|sentinel| {
            Box::pin(async move {
                let asked = ask_once(dialer, sentinel, &self.service);
                let answer = each_trip_within(limit, pin!(asked)).await;
                answer.unwrap_or_else(|| Answer::silent(sentinel, limit))
            })
        });
        let mut asking: Vec<_> = asking.collect();
        let mut answers = Answers::of(asking.len(), newest);
        let mut patience = pin!(sleep(limit / 4));
        while !answers.suffice() {
            tokio::select! {
                answer = next(&mut asking) => match answer {
                    Some(answer) => answers.add(answer),
                    None => break,
                },
                // From now on one answer is enough.
                () = &mut patience, if !answers.is_one_enough() => answers.take_any(),
            }
        }
        answers.master(self).map(|master| self.found(&master))
    }
}
