use distlock::{LockError, distributed_lock};

#[distributed_lock(key = "a", if_busy = false)]
async fn no_answer_for_other_errors() -> bool {
    true
}

#[distributed_lock(key = "a", if_busy = false)]
async fn of_another_type() -> Result<bool, LockError> {
    Ok(true)
}

#[distributed_lock(key = "a", if_busy = |_| Ok(false))]
async fn closure() -> Result<bool, LockError> {
    Ok(true)
}

#[distributed_lock(key = "a", on_busy = Ok(false))]
async fn by_another_name() -> Result<bool, LockError> {
    Ok(true)
}

fn main() {}
