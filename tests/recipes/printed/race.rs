#[tokio::test]
async fn every_member_is_billed() {
    let (db, billing) = (test_database().await, Billing::fake());
    let race = distlock::testing::race_rounds(
        distlock::testing::Round::ALL,
        async || reset(&db, &billing).await, // Before each case: an empty team.
        async |_| join(&db, &billing, 1, "ann").await, // This call loses its lock,
        async |_| join(&db, &billing, 1, "bob").await, // and this one gets it.
        async |_, _| {
            let job = repair(db.clone(), billing.clone());
            distlock::LockClient::in_memory().scope_default(job).await.unwrap();
            assert_eq!((members(&db).await, billing.seats(1)), (2, 2));
        },
    );
    race.await.unwrap();
}
