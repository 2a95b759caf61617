use distlock::{LockError, tasks::finish};

// Handles one message of a WebSocket. `charge` and `ship` are locked functions.
async fn on_message(order: u64) -> Result<(), LockError> {
    finish(async move {
        charge(order).await?;
        ship(order).await
    })
    .await
}
