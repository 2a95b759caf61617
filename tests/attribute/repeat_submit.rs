//! The recipe that rejects a repeated form, as `@RepeatSubmit` does.

use std::time::Duration;

include!("../../examples/recipes/repeat_submit.rs");

#[tokio::test(start_paused = true)]
async fn key_stays_after_a_success_and_is_free_after_a_failure() {
    super::with_default(async |_| {
        submit(7, "ten").await.unwrap_err();
        assert_eq!(submit(7, "10").await.unwrap(), "saved");
        assert_eq!(submit(7, "10").await.unwrap(), "duplicate");
        assert_eq!(submit(8, "10").await.unwrap(), "saved");

        tokio::time::sleep(Duration::from_secs(6)).await;
        assert_eq!(submit(7, "10").await.unwrap(), "saved");
    })
    .await;
}
