//! One test for each condition of the rule.

use std::time::Duration;

use crate::backend::redis::sentinel::known::{KnownPrimary, Purpose};
use crate::backend::redis::sentinel::service::Primary;
use crate::util::clock::Timestamp;

#[test]
fn first_connection_follows_the_latest_epoch_even_against_a_majority() {
    let mut client = Client::new(3);
    assert_eq!(client.connect(&[("new", 2), ("old", 1), ("old", 1)]), Some(("new", 0)));
}

#[test]
fn one_sentinel_with_a_later_epoch_is_followed() {
    let mut client = Client::knowing(3, "old", 1);
    assert_eq!(client.poll(&[("new", 2)]), ("new", 1));
}

#[test]
fn later_epoch_for_the_same_address_keeps_the_generation() {
    let mut client = Client::knowing(3, "primary", 1);
    assert_eq!(client.poll(&[("primary", 2)]), ("primary", 0));
    assert_eq!(client.known.epoch(), 2);
}

#[test]
fn servers_differ_by_their_port_too() {
    let mut client = Client::knowing(3, "host", 1);
    let answer = Primary { port: 2, ..named(("host", 2)) };
    assert_eq!(client.known.hear(0, answer.clone(), client.now), Some((&answer, 1)));
}

#[test]
fn one_sentinel_with_an_older_epoch_confirms_the_known_address() {
    let mut client = Client::knowing(3, "primary", 2);
    assert_eq!(client.connect(&[("primary", 0)]), Some(("primary", 0)));
}

#[test]
fn known_epoch_stays_unless_all_sentinels_have_lost_it() {
    let mut client = Client::knowing(3, "current", 2);
    let answers = [("current", 0), ("current", 0), ("former", 1)];
    assert_eq!(client.poll(&answers), ("current", 0));
}

#[test]
fn known_epoch_falls_once_all_sentinels_have_lost_it() {
    let mut client = Client::knowing(3, "old", 2);
    client.poll(&[("old", 0); 3]);
    assert_eq!(client.poll(&[("new", 1)]), ("new", 1));
}

#[test]
fn new_connection_follows_one_sentinel_with_the_known_epoch() {
    let mut client = Client::knowing(3, "old address", 2);
    assert_eq!(client.connect(&[("new address", 2)]), Some(("new address", 1)));
}

#[test]
fn new_connection_follows_an_older_epoch_only_with_a_majority() {
    let mut client = Client::knowing(4, "old", 2);
    assert_eq!(client.connect(&[("new", 0); 2]), None);
    assert_eq!(client.connect(&[("new", 0); 3]), Some(("new", 1)));
}

#[test]
fn open_connections_follow_the_known_epoch_only_with_a_majority() {
    let mut client = Client::knowing(3, "old", 1);
    assert_eq!(client.poll(&[("new", 1)]), ("old", 0));
    assert_eq!(client.poll(&[("new", 1); 2]), ("new", 1));
}

#[test]
fn open_connections_do_not_follow_an_older_epoch_behind_a_lone_name() {
    let mut client = Client::knowing(1, "current", 2);
    assert_eq!(client.poll(&[("former", 1)]), ("current", 0));
}

#[test]
fn open_connections_do_not_follow_epoch_0() {
    let mut client = Client::knowing(3, "current", 2);
    assert_eq!(client.poll(&[("from the template", 0); 3]), ("current", 0));
}

#[test]
fn known_spelling_is_kept_against_a_minority() {
    let mut client = Client::knowing(5, "name", 1);
    assert_eq!(client.connect(&[("name", 1), ("ip", 1), ("ip", 1)]), Some(("name", 0)));
}

#[test]
fn majority_outranks_the_known_address_within_an_epoch() {
    let mut client = Client::knowing(3, "old", 1);
    assert_eq!(client.connect(&[("new", 1), ("new", 1), ("old", 1)]), Some(("new", 1)));
}

#[test]
fn most_votes_decide_between_unknown_addresses() {
    let mut client = Client::new(5);
    assert_eq!(client.connect(&[("two", 1), ("two", 1), ("one", 1)]), Some(("two", 0)));
}

#[test]
fn older_epoch_is_ignored_for_five_seconds_after_a_failover() {
    let mut client = Client::knowing(1, "old", 1);
    client.poll(&[("new", 2)]);
    client.now = client.now + Duration::from_secs(4);
    assert_eq!(client.connect(&[("old", 1)]), Some(("new", 1)));
    client.now = client.now + Duration::from_secs(1);
    assert_eq!(client.connect(&[("old", 1)]), Some(("old", 2)));
}

/// The client cannot know how long ago the last failover was.
#[test]
fn older_epoch_is_ignored_for_five_seconds_after_the_first_answer() {
    let mut client = Client::new(3);
    client.connect(&[("new", 2)]);
    assert_eq!(client.poll(&[("old", 1); 2]), ("new", 0));
}

#[test]
fn second_failover_is_followed_immediately() {
    let mut client = Client::knowing(3, "first", 1);
    client.poll(&[("second", 2)]);
    assert_eq!(client.poll(&[("third", 3)]), ("third", 2));
}

#[test]
fn other_spelling_behind_a_lone_name_keeps_the_generation() {
    let mut client = Client::knowing(1, "name", 1);
    assert_eq!(client.connect(&[("ip", 1)]), Some(("ip", 0)));
}

#[test]
fn answer_of_a_sentinel_that_has_fallen_silent_is_no_vote() {
    let mut client = Client::knowing(3, "current", 2);
    client.known.hear(2, named(("former", 1)), client.now);
    client.known.forget(2);
    assert_eq!(client.poll(&[("former", 1)]), ("current", 0));
}

#[test]
fn answers_that_were_polled_before_a_new_connection_do_not_undo_its_choice() {
    let mut client = Client::knowing(3, "old", 2);
    client.poll(&[("old", 2); 3]);
    assert_eq!(client.connect(&[("new", 0); 2]), Some(("new", 1)));
    assert_eq!(client.poll(&[("new", 0)]), ("new", 1));
}

/// A host, and its epoch.
type Answer = (&'static str, u64);

/// The rule, with a clock. Its methods return the host that is followed, and its generation.
struct Client {
    known: KnownPrimary,
    now: Timestamp,
}

impl Client {
    fn new(sentinels: usize) -> Self {
        Self { known: KnownPrimary::new(sentinels), now: Timestamp::ZERO }
    }

    /// A client that has known this primary for a minute.
    fn knowing(sentinels: usize, host: &'static str, epoch: u64) -> Self {
        let mut client = Self::new(sentinels);
        client.connect(&[(host, epoch)]);
        client.now = client.now + Duration::from_mins(1);
        client
    }

    fn connect(&mut self, answers: &[Answer]) -> Option<(&str, u64)> {
        let answers: Vec<_> = answers.iter().copied().map(named).collect();
        let chosen = self.known.choose(&Vec::from_iter(&answers), Purpose::NewConnection)?;
        let (primary, generation) = self.known.found(chosen, self.now);
        Some((&primary.host, generation))
    }

    /// The first sentinels of the URL give these `answers`, one after the other.
    fn poll(&mut self, answers: &[Answer]) -> (&str, u64) {
        let (last, earlier) = answers.split_last().unwrap();
        for (index, answer) in earlier.iter().enumerate() {
            self.known.hear(index, named(*answer), self.now);
        }
        let (primary, generation) = self.known.hear(earlier.len(), named(*last), self.now).unwrap();
        (&primary.host, generation)
    }
}

fn named((host, epoch): Answer) -> Primary {
    Primary { host: host.to_owned(), port: 1, epoch }
}
