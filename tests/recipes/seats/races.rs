//! `race_rounds` passes the recipe, and leads to it from the control.

use distlock::testing::{RaceError, Round, race_rounds};
use testkit::section;

use super::undo::{self, Sends};
use super::{Service, members, reset};
use crate::billing::{Billing, Ignores};
use crate::pages::{RECIPES, read};
use crate::printed::seats::{join, repair};
use crate::races::test_database;

mod printed {
    use super::{Billing, join, members, repair, reset, test_database};

    include!("../printed/race.rs");
}

#[tokio::test]
async fn recipe_fails_if_the_check_leaves_out_the_job() {
    let service @ Service { db, billing, .. } = &Service::start(Ignores::Nothing).await;

    let race = race_rounds(
        &[Round::LossUnnoticed],
        async || reset(db, billing).await,
        async |_| join(db, billing, 1, "ann").await,
        async |_| join(db, billing, 1, "bob").await,
        async |_, _| assert_eq!(service.members_and_seats().await, (2, 2)),
    );

    let text = race.await.unwrap_err().to_string();
    assert!(text.contains("Run that job's work at the start of the check"), "{text}");
}

#[tokio::test]
async fn control_that_is_cancelled_is_led_to_the_recipe() {
    let text = race_control(Sends::OneMore, "cancel").await.unwrap_err().to_string();

    assert!(text.contains("in round BodyStopped"), "{text}");
    assert!(text.contains("skips its error handling"), "{text}");
    assert_names_the_recipe(&text);
}

#[tokio::test]
async fn control_that_is_overtaken_is_led_to_the_recipe() {
    for on_lost in ["cancel", "signal"] {
        let text = race_control(Sends::Total, on_lost).await.unwrap_err().to_string();

        assert!(text.contains("in round LossUnnoticed"), "{text}");
        assert_names_the_recipe(&text);
    }
}

/// A race has no crash and no late request, as the page on testing warns.
#[tokio::test]
async fn control_that_sends_a_change_under_signal_passes() {
    race_control(Sends::OneMore, "signal").await.unwrap();
}

async fn race_control(sends: Sends, on_lost: &str) -> Result<usize, RaceError> {
    let service @ Service { db, billing, .. } = &Service::start(Ignores::Nothing).await;
    let join = async |name| match on_lost {
        "signal" => undo::join_with_signal(db, billing, 1, name, sends).await,
        _ => undo::join(db, billing, 1, name, sends).await,
    };
    // The first member may be refused, but must then not be billed.
    let check = async |_, _| {
        let (members, seats) = service.members_and_seats().await;
        assert!(members > 0 && members == seats, "{members} members, {seats} seats");
    };
    let (ann, bob) = (async |_| join("ann").await, async |_| join("bob").await);
    race_rounds(Round::ALL, async || reset(db, billing).await, ann, bob, check).await
}

/// The advice must quote the heading under which the manual prints the recipe.
fn assert_names_the_recipe(text: &str) {
    let (_, advice) = text.split_once("See \"").unwrap_or_else(|| panic!("{text}"));
    let (heading, _) = advice.split_once('"').unwrap();
    assert!(section(&read(RECIPES), heading).contains(include_str!("../printed/seats.rs")));
}
