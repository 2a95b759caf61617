//! Says how far a survey can be trusted, as a pure function of what it knows.

use std::time::Duration;

use super::known::{Known, STALE_AFTER};
use super::model::{MAX_LOCKS, MAX_MARKS};
use super::overview::{Overview, Trouble};
use super::report::time;
use crate::backend::Expiry;
use crate::client::LockClient;
use crate::util::clock::Timestamp;

/// Returns an overview without locks and jobs. It says whether the view is starting, stale (`trouble`) or doubted
/// after an outage (not `is_complete`), and notes what the survey cannot see.
pub(super) fn health(known: &Known, can_list: bool, now: Timestamp) -> Overview {
    let contact = known.contact.as_ref();
    let trouble = contact.and_then(|contact| {
        let stale_for = contact.stale_for(now);
        let hangs = (stale_for > STALE_AFTER).then_some("the store does not answer");
        Some(Trouble { reason: contact.error().or(hangs)?.to_owned(), stale_for })
    });
    let searched_ago = contact.and(known.searched_at).map(|at| now.since(at));
    let unlisted = contact.and_then(|contact| contact.cannot_list.as_ref()).map(|reason| {
        let which = if can_list { "clients report" } else { "this process holds or waits for" };
        format!("Only the locks that {which} are shown: {reason}.")
    });
    let unasked = known.cannot_call.as_ref().map(|error| {
        format!(
            "Holders cannot be asked whether they are alive, so the ages of locks are unknown, and \
             only missing renewals reveal a dead holder. To ask them, this user needs +publish \
             &distlock:* and read access to ~distlock:* ({error})."
        )
    });
    let truncated = known.is_truncated().then(|| {
        format!(
            "The store has more than {MAX_LOCKS} locks or {MAX_MARKS} keys of jobs, so some are missing, and no \
             job is shown as undone or overdue."
        )
    });
    // The cause may be a large store, or an outage that has just ended.
    let lag = searched_ago.filter(|ago| *ago > LONG_SEARCH && trouble.is_none()).map(time);
    let lag = lag.map(|ago| {
        format!("The last complete scan began {ago} ago, so younger locks may be missing.")
    });
    let unnamed = known.answers.are_cut.then(|| ANSWERS_ARE_CUT.to_owned());
    Overview {
        is_complete: known.has_all(),
        is_starting: contact.is_some_and(|it| {
            it.rounds < ROUNDS_TO_JUDGE && now.since(it.started_at) < LONGEST_START
        }),
        was_read: contact.is_some_and(|contact| contact.answered_at.is_some()),
        searched_ago,
        trouble,
        notes: [unlisted, unasked, truncated, lag, unnamed].into_iter().flatten().collect(),
        ..Overview::default()
    }
}

/// The note for holders that are not [judged](super::HolderReport::is_judged).
pub(super) fn not_judged(client: &LockClient) -> String {
    let until = match client.state().capabilities.expiry {
        Expiry::WithSession(_) => "its session expires",
        Expiry::WithLease | Expiry::WithProcess => "it has been watched for half of its lease",
    };
    format!(
        "It is not yet known whether all holders are alive: a dead or frozen holder looks alive until {until}."
    )
}

const ANSWERS_ARE_CUT: &str = "Each process reports only its oldest locks, so the names and ages of some locks \
                               are missing. Search by key to find all.";

/// A holder is silent once the round after its second missed roll call has found it again.
const ROUNDS_TO_JUDGE: u32 = 3;
const LONGEST_START: Duration = Duration::from_secs(10);
const LONG_SEARCH: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::LockError;
    use crate::survey::known::Contact;
    use crate::survey::observation::Observation;

    fn at(second: u64) -> Timestamp {
        Timestamp::ZERO + Duration::from_secs(second)
    }

    fn searched(second: u64) -> (u64, Observation) {
        (second, Observation::EndOfSearch { begun_at: at(second) })
    }

    fn page(second: u64) -> (u64, Observation) {
        (second, Observation::Page(Vec::new()))
    }

    fn refused(second: u64) -> (u64, Observation) {
        (second, Observation::SearchFailed(LockError::config("no permission")))
    }

    fn round(second: u64, error: Option<&'static str>) -> (u64, Observation) {
        let error = error.map(LockError::config);
        (second, Observation::EndOfRound { had_all: true, has_called: true, error })
    }

    #[test]
    fn health_follows_from_the_observations_alone() {
        let (well, failed) = (|second| round(second, None), |second| round(second, Some("down")));
        // The observations of a monitor that started at 0, the time of the view, and what that view says.
        for (row, (observations, second, expected)) in (1..).zip([
            (vec![], 1, "starting incomplete"),
            (vec![searched(0), well(1), well(2)], 2, "starting"),
            (vec![searched(0), well(1), well(2), well(3)], 3, ""),
            (vec![page(4), page(8)], 10, "incomplete"),
            (vec![searched(4), searched(8)], 13, ""),
            (vec![searched(4), searched(8)], 14, "stale"),
            (vec![searched(4), searched(8), failed(9), page(10)], 10, "stale"),
            // After an outage, only a search that began later completes the view.
            (vec![searched(4), searched(8), failed(9), well(10)], 10, "incomplete"),
            (vec![searched(4), searched(8), failed(9), well(10), searched(11)], 11, ""),
            (vec![searched(4), page(10)], 10, "incomplete"),
            // A roll call stands in for a search that the store refuses.
            (vec![refused(1)], 1, "starting stale incomplete"),
            (vec![well(1), refused(2), well(5), well(9)], 9, "noted"),
        ]) {
            let mut known = Known { contact: Some(Contact::default()), ..Known::default() };
            observations.into_iter().for_each(|(second, it)| known.apply(it, at(second)));

            let view = health(&known, true, at(second));

            let words = [
                view.is_starting.then_some("starting"),
                view.trouble.is_some().then_some("stale"),
                (!view.is_complete).then_some("incomplete"),
                (!view.notes.is_empty()).then_some("noted"),
            ];
            assert_eq!(
                Vec::from_iter(words.into_iter().flatten()).join(" "),
                expected,
                "row {row}"
            );
        }
    }

    #[test]
    fn survey_that_is_made_once_is_not_doubted_however_long_it_observes() {
        let mut known = Known::default();
        for (second, observation) in [searched(0), page(60)] {
            known.apply(observation, at(second));
        }

        let view = health(&known, true, at(120));

        assert!(view.is_complete && view.trouble.is_none() && view.notes.is_empty(), "{view:?}");
    }
}
