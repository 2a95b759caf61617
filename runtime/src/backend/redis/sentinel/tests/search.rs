//! A seeded search over histories of three sentinels, each of which the URL names.
//!
//! `PROPTEST_CASES=400000` searches longer. A failure prints a shortened history.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::client::Client;
use super::world::{Event, World};

proptest! {
    #![proptest_config(config())]

    #[test]
    fn client_reaches_and_trusts_the_primary_that_all_sentinels_agree_on(
        epoch in 0..3_u64,
        first in 0..3_usize,
        history in histories(Event::all(), vec![0, 1, ALL_TWICE, ALL_TWICE, ALL_TWICE]),
    ) {
        let (mut client, world) = play(epoch, &history, |_, _, _| true);
        let world = world.at_rest();
        for _ in 0..2 {
            client.let_six_seconds_pass();
            client.run(&world, first, 3);
        }

        let all_agree = world.answers.iter().all(|it| it.server == world.primary);
        // At epoch 0, the sentinels may have restarted from a template, so open connections stay.
        let are_at_0 = world.answers.iter().all(|it| it.epoch == 0);
        let former_primary_serves = world.serves.iter().filter(|it| **it).count() > 1;
        if all_agree && !(are_at_0 && former_primary_serves) {
            prop_assert!(client.is_on(world.primary));
            prop_assert!(client.trusts_replies_to_releases());
        }
    }

    /// Assumes that the client reaches all sentinels when it starts and at each failover, and polls after
    /// each event.
    #[test]
    fn client_never_returns_to_a_deposed_primary_while_the_sentinels_keep_their_state(
        epoch in 0..3_u64,
        history in histories(events_that_keep_state(), vec![ALL_TWICE]),
    ) {
        let is_seen = |event, before: &World, after: &World| {
            let is_news = event == Event::RestartClient || after.primary != before.primary;
            !is_news || before.reaches_client == [true; 3]
        };

        let (client, _) = play(epoch, &history, is_seen);

        prop_assert!(!client.has_gone_back);
    }
}

/// An event, and what the client does before the next one.
#[derive(Clone, Copy, Debug)]
struct Step {
    event: Event,
    /// The sentinel that answers first.
    first: usize,
    /// How many polls the client makes. With none, it does not reconnect either.
    polls: usize,
}

/// Plays the steps that are possible, and whose change of the world `is_allowed`.
fn play(
    epoch: u64,
    history: &[Step],
    is_allowed: fn(Event, &World, &World) -> bool,
) -> (Client, World) {
    let mut world = World::new(0, epoch);
    let mut client = Client::new();
    client.run(&world, 0, 3);
    for step in history {
        let Some(next) = world.after(step.event).filter(|it| is_allowed(step.event, &world, it))
        else {
            continue;
        };
        // Gossip takes under 5 seconds, so no time passes while it goes on.
        if !(world.is_gossiping() && next.is_gossiping()) {
            client.let_six_seconds_pass();
        }
        client.undergo(step.event, &world, &next);
        if step.polls > 0 {
            client.run(&next, step.first, step.polls);
        }
        world = next;
    }
    (client, world)
}

fn histories(events: Vec<Event>, polls: Vec<usize>) -> impl Strategy<Value = Vec<Step>> {
    let step = (select(events), 0..3_usize, select(polls));
    prop::collection::vec(
        step.prop_map(|(event, first, polls)| Step { event, first, polls }),
        1..30,
    )
}

fn events_that_keep_state() -> Vec<Event> {
    Event::all().into_iter().filter(|event| !event.loses_state()).collect()
}

fn config() -> ProptestConfig {
    let rng_seed = RngSeed::Fixed(1);
    ProptestConfig {
        cases: 4_000,
        rng_seed,
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

/// Enough polls to hear each sentinel twice.
const ALL_TWICE: usize = 6;
