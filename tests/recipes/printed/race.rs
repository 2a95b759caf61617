#[tokio::test]
async fn last_item_is_sold_once() {
    let db = test_database().await;
    let race = distlock::testing::race_rounds(
        distlock::testing::Round::ALL,
        async || reset(&db).await,           // Before each case: one item, no orders.
        async |_| sell(&db, 2, "ann").await, // This call loses its lock,
        async |_| sell(&db, 2, "bob").await, // and this one gets it.
        async |_, _| assert_eq!(orders(&db).await, 1),
    );
    race.await.unwrap();
}
