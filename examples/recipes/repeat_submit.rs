use std::error::Error;

use distlock::distributed_lock;

#[distributed_lock(key = "submit:<user_id>", min_hold = "5s", guard = held, if_busy = Ok("duplicate"))]
async fn submit(user_id: u64, amount: &str) -> Result<&'static str, Box<dyn Error + Send + Sync>> {
    // The work is a function of its own, so that no `?` can skip the clean-up.
    save(amount).await.inspect_err(|_| held.give_up_min_hold())?;
    Ok("saved")
}

async fn save(amount: &str) -> Result<(), Box<dyn Error + Send + Sync>> {
    println!("saving {}", amount.parse::<u32>()?);
    tokio::task::yield_now().await; // Your write goes here.
    Ok(())
}
