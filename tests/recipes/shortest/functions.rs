//! The attribute on functions that the program calls itself.

use distlock::{LockError, LockErrorKind, distributed_lock};
use futures_util::future::join_all;
use testkit::eventually;
use tokio::time::{Duration, timeout};

use super::buyers::{Order, Outcome, assert_served_unless_left, rush};
use super::shop::{Instance, LIMIT, SKUS, Shop};

#[distributed_lock(key = "stock:<sku_id>", client = shop.locks)]
async fn sell(shop: &Instance, sku_id: u64, buyer: u64) -> Result<(), LockError> {
    shop.sell(sku_id, buyer).await;
    Ok(())
}

#[tokio::test]
async fn attribute_does_not_oversell_under_a_timeout() {
    let shop = Shop::open().await;
    let buy =
        async |order: Order| match sell(&shop.instances[order.instance], order.sku_id, order.buyer)
            .await
        {
            Ok(()) => Outcome::Sold,
            Err(error) if error.is_busy() => Outcome::Busy,
            Err(error) if error.is_retryable() => Outcome::Unavailable,
            Err(error) => panic!("{error}"),
        };
    let hurry =
        async |order: Order| timeout(order.patience, buy(order)).await.unwrap_or(Outcome::Left);

    assert_served_unless_left(&rush(&shop, hurry, buy).await);
}

#[tokio::test]
async fn shutdown_leaves_no_buyer_charged_without_a_ticket() {
    #[distributed_lock(key = "wallet:<buyer>", client = shop.locks)]
    async fn check_out(shop: &Instance, sku_id: u64, buyer: u64) -> Result<(), LockError> {
        shop.charge(buyer).await;
        sell(shop, sku_id, buyer).await
    }
    #[distributed_lock(key = "new-work", client = shop.locks)]
    async fn new_work(shop: &Instance) -> Result<(), LockError> {
        Ok(())
    }
    let shop = Shop::open().await;
    let (database, [stopping, staying]) = (&shop.database, &shop.instances);
    let orders = SKUS.flat_map(|id| [(stopping, id, 100 * id), (staying, id, 100 * id + 1)]);
    let orders: Vec<_> = orders.collect();
    // The charges wait for this transaction, so the shutdown begins between the two locks.
    database.run("BEGIN; LOCK TABLE charges").await;
    let deploy = async {
        let waiting = "SELECT count(*) FROM pg_locks WHERE relation = 'charges'::regclass \
                       AND NOT granted";
        eventually("all buyers are being charged", LIMIT, async || {
            usize::try_from(database.number(waiting).await) == Ok(orders.len())
        })
        .await;
        let finish_charges = async {
            eventually("new work is refused", LIMIT, async || {
                new_work(stopping).await.is_err_and(|it| it.kind() == LockErrorKind::ShutDown)
            })
            .await;
            database.run("COMMIT").await;
        };
        tokio::join!(stopping.locks.shutdown(Duration::from_secs(30)), finish_charges).0
    };

    let checkouts = join_all(orders.iter().map(|&(at, id, buyer)| check_out(at, id, buyer)));
    let (answers, stopped) = tokio::join!(checkouts, deploy);

    let cheated = "SELECT count(*) FROM charges WHERE buyer NOT IN (SELECT buyer FROM tickets)";
    assert_eq!(database.number(cheated).await, 0, "charged without a ticket: {answers:?}");
    assert!(answers.iter().all(Result::is_ok), "{answers:?}");
    stopped.unwrap();
    shop.assert_books(orders.iter().map(|&(_, _, buyer)| buyer)).await;
}
