use std::rc::Rc;

use distlock::{LockError, distributed_lock};

#[distributed_lock(key = "a")]
fn shared() -> impl Future<Output = Result<Rc<u8>, LockError>> + Send {
    async move { Ok(Rc::new(1)) }
}

fn main() {}
