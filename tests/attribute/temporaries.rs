//! The temporaries of one expression, such as a mutex guard, end before the next expression begins.

use std::future::ready;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use distlock::{LockClient, LockError, distributed_lock, lock_key, lock_template};

use super::held;

const BASE: u32 = 2;

/// Settings behind a mutex, as a service has them if it reloads them while it runs.
struct Live(Mutex<Tuning>);

struct Tuning {
    region: &'static str,
    time: Duration,
    count: u32,
    readers: Vec<&'static str>,
}

impl Live {
    const fn new() -> Self {
        let time = Duration::from_secs(5);
        Self(Mutex::new(Tuning { region: "north", time, count: 2, readers: Vec::new() }))
    }

    /// Panics where `lock` would deadlock.
    fn read(&self, reader: &'static str) -> MutexGuard<'_, Tuning> {
        let mut tuning = self.0.try_lock().expect("the guard of an earlier expression is dropped");
        tuning.readers.push(reader);
        tuning
    }

    /// Those who have called `read`, in their order.
    fn readers(&self) -> String {
        self.0.lock().unwrap().readers.join(" ")
    }
}

#[tokio::test]
async fn options_may_lock_the_same_mutex_and_are_evaluated_in_a_fixed_order() {
    #[distributed_lock(
        name = live.read("name").region,
        max_holders = live.read("max_holders").count,
        max_waiters = live.read("max_waiters").count as usize,
        retry_errors = live.read("retry_errors").time.saturating_mul(0),
        min_hold = live.read("min_hold").time.saturating_mul(0),
        max_hold = live.read("max_hold").time,
        lease = live.read("lease").time,
        wait = live.read("wait").time,
        client = clients[live.read("client").count as usize - 2],
        key = "live:<live.read(\"key\").region>",
        when = live.read("when").count > 0,
    )]
    async fn locked(clients: &[LockClient], live: &Live) -> Result<bool, LockError> {
        drop(live.read("function"));
        Ok(held(&clients[0], "live:north").await)
    }
    let live = Live::new();

    assert!(locked(&[LockClient::in_memory()], &live).await.unwrap());

    assert_eq!(
        live.readers(),
        "when key client wait lease max_hold min_hold retry_errors max_waiters max_holders name \
         function"
    );
}

#[test]
fn options_of_a_synchronous_function_may_lock_the_same_mutex() {
    #[distributed_lock(key = "live", wait = live.read("wait").time, lease = live.read("lease").time)]
    fn locked(live: &Live) -> Result<String, LockError> {
        Ok(live.readers())
    }

    let readers = LockClient::in_memory().blocking().scope_default(|| locked(&Live::new()));

    assert_eq!(readers.unwrap(), "wait lease");
}

#[tokio::test]
async fn option_may_await_or_return_after_another_has_locked_a_mutex() {
    #[distributed_lock(
        key = "live:<live.read(\"key\").region>:<self::BASE.pow(id.ok_or(\"no id\")?)>",
        client = client,
        wait = live.read("wait").time,
        lease = ready(lease).await.ok_or("no lease")?,
        max_hold = live.read("max_hold").time,
    )]
    async fn locked(
        client: &LockClient,
        live: &Live,
        id: Option<u32>,
        lease: Option<Duration>,
    ) -> Result<bool, Box<dyn std::error::Error + Send + Sync>> {
        Ok(held(client, "live:north:8").await)
    }
    let (client, live, lease) = (LockClient::in_memory(), Live::new(), Duration::from_secs(1));

    assert!(locked(&client, &live, Some(3), Some(lease)).await.unwrap());
    assert_eq!(locked(&client, &live, Some(3), None).await.unwrap_err().to_string(), "no lease");
    assert_eq!(locked(&client, &live, None, None).await.unwrap_err().to_string(), "no id");
}

#[tokio::test]
async fn placeholders_may_lock_the_same_mutex() {
    #[distributed_lock(key = r#"<live.read("a").region>:<live.read("b").count>"#, client = client)]
    async fn locked(client: &LockClient, live: &Live) -> Result<bool, LockError> {
        Ok(held(client, "north:2").await)
    }
    let live = Live::new();

    assert!(locked(&LockClient::in_memory(), &live).await.unwrap());
    assert_eq!(live.readers(), "a b");
}

#[tokio::test]
async fn keys_of_a_list_may_lock_the_same_mutex() {
    lock_template!(REGION = "declared:<region>");

    #[distributed_lock(
        keys = [
            REGION.key(&live.read("a").region),
            r#"written:<live.read("b").region>"#,
            &REGION.key(&live.read("c").count),
        ],
        client = client,
    )]
    async fn locked(client: &LockClient, live: &Live) -> Result<[bool; 3], LockError> {
        Ok([
            held(client, "declared:north").await,
            held(client, "written:north").await,
            held(client, "declared:2").await,
        ])
    }
    let live = Live::new();

    assert_eq!(locked(&LockClient::in_memory(), &live).await.unwrap(), [true; 3]);
    assert_eq!(live.readers(), "a b c");
}

#[test]
fn lock_key_keeps_no_guard_of_its_placeholders() {
    let live = Live::new();

    let (key, count) = (
        lock_key!(r#"<live.read("a").region.to_uppercase().as_str()>:<live.read("b").count>"#),
        live.read("c").count,
    );

    assert_eq!((key.as_str(), count), ("NORTH:2", 2));
    assert_eq!(live.readers(), "a b c");
}

#[test]
fn options_of_a_template_may_lock_the_same_mutex() {
    static LIVE: Live = Live::new();
    lock_template!(TUNED = "live", wait = LIVE.read("wait").time, lease = LIVE.read("lease").time);

    assert_eq!(TUNED.key().as_str(), "live");
    assert_eq!(LIVE.readers(), "wait lease");
}

#[tokio::test]
async fn expressions_in_edition_2021_may_lock_the_same_mutex() {
    use pedantic_user::pedantic_prelude::tuned;

    let key = LockClient::in_memory().scope_default(tuned(&Mutex::new(2))).await;

    assert_eq!(key.unwrap().as_str(), "strict:tuned:2:2");
}
