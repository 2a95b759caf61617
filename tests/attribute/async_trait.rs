//! `#[distributed_lock]` under `#[async_trait]`: the lock is held while the body runs, not while its
//! future is made.

#![deny(warnings)]

use std::error::Error;
use std::rc::Rc;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockKey, distributed_lock, lock_key};
use testkit::logged::ThreadLog;

use super::{held, with_default};

struct Order {
    sku: u64,
    name: String,
}

#[async_trait]
trait Shop: Send + Sync {
    async fn by_ref(&self, client: &LockClient, id: u64) -> Result<bool, LockError>;
    async fn by_mut(&mut self, client: &LockClient) -> Result<bool, LockError>;
    async fn by_value(self, client: LockClient) -> Result<bool, LockError>
    where
        Self: Sized;
    async fn by_arc(self: Arc<Self>, client: &LockClient) -> Result<bool, LockError>;
    async fn patterns(
        &self,
        client: &LockClient,
        Order { sku, name: _ }: Order,
        mut count: u32,
        _: (),
    ) -> Result<u32, LockError>;
    async fn unit(&self, log: &Mutex<Vec<bool>>, client: &LockClient);
    async fn generic<T: AsRef<str> + Send>(&self, name: T) -> Result<T, LockError>
    where
        Self: Sized;
    async fn associated(id: u64) -> Result<u64, LockError>
    where
        Self: Sized;
    async fn unsent(&self, client: &LockClient) -> Result<Rc<bool>, Box<dyn Error>>;

    #[distributed_lock(key = "boxed:default:<self.tenant()>:<id>")]
    async fn default_method(&self, client: &LockClient, id: u64) -> Result<bool, LockError> {
        Ok(held(client, &format!("boxed:default:{}:{id}", self.tenant())).await)
    }

    fn tenant(&self) -> String;
}

#[derive(Clone)]
struct North {
    id: u64,
}

#[async_trait]
impl Shop for North {
    #[distributed_lock(key = "boxed:ref:<self.id>:<id>")]
    async fn by_ref(&self, client: &LockClient, id: u64) -> Result<bool, LockError> {
        tokio::task::yield_now().await;
        if id == 0 {
            return Ok(false);
        }
        Ok(held(client, &format!("boxed:ref:{}:{id}", self.id)).await)
    }

    #[distributed_lock(key = "boxed:mut:<self.id>")]
    async fn by_mut(&mut self, client: &LockClient) -> Result<bool, LockError> {
        self.id += 1;
        Ok(held(client, &format!("boxed:mut:{}", self.id - 1)).await)
    }

    #[distributed_lock(key = "boxed:value:<self.id>")]
    #[allow(unused_variables)]
    async fn by_value(self, client: LockClient) -> Result<bool, LockError> {
        let unused = 1;
        Ok(held(&client, &format!("boxed:value:{}", self.id)).await)
    }

    #[distributed_lock(key = "boxed:arc:<self.id>", guard = lock)]
    async fn by_arc(self: Arc<Self>, client: &LockClient) -> Result<bool, LockError> {
        Ok(held(client, lock.key()).await)
    }

    #[distributed_lock(key = "boxed:patterns:<sku>:<count>")]
    async fn patterns(
        &self,
        client: &LockClient,
        Order { sku, name: _ }: Order,
        mut count: u32,
        _: (),
    ) -> Result<u32, LockError> {
        assert!(held(client, &format!("boxed:patterns:{sku}:{count}")).await);
        count += 1;
        Ok(count)
    }

    #[distributed_lock(key = "boxed:unit", fallback_with = drop)]
    async fn unit(&self, log: &Mutex<Vec<bool>>, client: &LockClient) {
        let held = held(client, "boxed:unit").await;
        log.lock().unwrap().push(held);
    }

    #[distributed_lock(key = "boxed:generic:<name.as_ref()>")]
    async fn generic<T: AsRef<str> + Send>(&self, name: T) -> Result<T, LockError> {
        Ok(name)
    }

    // The value must not be kept in the future, which is `Send`.
    #[distributed_lock(key = "boxed:unsent", guard = lock)]
    async fn unsent(&self, client: &LockClient) -> Result<Rc<bool>, Box<dyn Error>> {
        Ok(Rc::new(held(client, lock.key()).await))
    }

    #[distributed_lock(key = "boxed:outer:<id>")]
    #[distributed_lock(key = "boxed:inner:<id>")]
    async fn associated(id: u64) -> Result<u64, LockError> {
        Ok(id)
    }

    fn tenant(&self) -> String {
        "north".into()
    }
}

#[tokio::test]
async fn the_lock_is_held_while_the_locked_function_runs() {
    with_default(async |client| {
        let mut north = North { id: 1 };
        assert!(north.by_ref(&client, 2).await.unwrap());
        assert!(!north.by_ref(&client, 0).await.unwrap());
        assert!(north.by_mut(&client).await.unwrap());
        assert!(north.clone().by_value(client.clone()).await.unwrap());
        assert!(Arc::new(north.clone()).by_arc(&client).await.unwrap());
        assert_eq!(north.generic("x").await.unwrap(), "x");
        assert_eq!(North::associated(3).await.unwrap(), 3);
        let order = Order { sku: 1, name: "x".into() };
        assert_eq!(order.name, "x");
        assert_eq!(north.patterns(&client, order, 4, ()).await.unwrap(), 5);
    })
    .await;
}

#[tokio::test]
async fn a_value_that_is_not_send_is_returned_before_the_release() {
    with_default(async |client| {
        assert!(*North { id: 1 }.unsent(&client).await.unwrap());
        let again = client.lock(LockKey::literal("boxed:unsent")).acquire().await.unwrap();
        again.release().await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn default_methods_are_locked() {
    with_default(async |client| {
        assert!(North { id: 1 }.default_method(&client, 2).await.unwrap());
    })
    .await;
}

#[tokio::test]
async fn a_method_without_a_value_is_locked() {
    with_default(async |client| {
        let log = Mutex::default();
        North { id: 1 }.unit(&log, &client).await;
        assert_eq!(*log.lock().unwrap(), [true]);
    })
    .await;
}

#[async_trait(?Send)]
trait Local {
    async fn local(&self, id: Rc<str>) -> Result<Rc<str>, LockError>;
}

#[async_trait(?Send)]
impl Local for () {
    #[distributed_lock(key = "boxed:local:<id>")]
    async fn local(&self, id: Rc<str>) -> Result<Rc<str>, LockError> {
        tokio::task::yield_now().await;
        Ok(id)
    }
}

#[tokio::test]
async fn methods_that_are_not_send_work() {
    with_default(async |_| assert_eq!(&*().local("x".into()).await.unwrap(), "x")).await;
}

struct South {
    locks: LockClient,
    id: u64,
}

#[async_trait]
trait Options {
    async fn by_ref(&self) -> Result<bool, LockError>;
    async fn by_mut(&mut self) -> Result<bool, LockError>;
    async fn by_arc(self: Arc<Self>) -> Result<bool, LockError>;
    async fn fallback(&self, default: String) -> String;
}

#[async_trait]
impl Options for South {
    #[distributed_lock(key = "boxed:options:<self.id>", client = self.locks, when = self.id > 0)]
    async fn by_ref(&self) -> Result<bool, LockError> {
        Ok(held(&self.locks, "boxed:options:1").await)
    }

    #[distributed_lock(key = lock_key!("boxed:options:<self.id>"), client = &self.locks)]
    async fn by_mut(&mut self) -> Result<bool, LockError> {
        self.id = 1;
        Ok(held(&self.locks, "boxed:options:1").await)
    }

    #[distributed_lock(key = "boxed:options:<self.id>", client = self.locks)]
    async fn by_arc(self: Arc<Self>) -> Result<bool, LockError> {
        Ok(held(&self.locks, "boxed:options:1").await)
    }

    #[distributed_lock(
        key = "boxed:options:<self.id>",
        client = self.locks,
        wait = std::time::Duration::from_secs(self.id - 1),
        on_lost = "signal",
        fallback = format!("{default} {}", self.id),
    )]
    async fn fallback(&self, default: String) -> String {
        format!("ran {default}")
    }
}

#[tokio::test]
async fn options_see_self() {
    let locks = LockClient::in_memory();
    let mut south = South { locks: locks.clone(), id: 1 };

    assert!(south.by_ref().await.unwrap());
    assert!(south.by_mut().await.unwrap());
    assert_eq!(south.fallback("x".into()).await, "ran x");
    let guard = locks.lock(LockKey::literal("boxed:options:1")).acquire().await.unwrap();
    assert_eq!(south.fallback("x".into()).await, "x 1");
    guard.release().await.unwrap();
    assert!(Arc::new(south).by_arc().await.unwrap());
}

#[async_trait]
trait Instrumented {
    async fn above(&self, client: &LockClient, id: u64) -> Result<bool, LockError>;
    async fn below(&self, client: &LockClient) -> Result<bool, LockError>;
    async fn unit(&self, log: &Mutex<Vec<bool>>, client: &LockClient);
}

#[async_trait]
impl Instrumented for () {
    #[tracing::instrument(skip(self, client))]
    #[distributed_lock(key = "boxed:instrument:<id>", client = client)]
    #[tracing::instrument(skip_all)]
    async fn above(&self, client: &LockClient, id: u64) -> Result<bool, LockError> {
        Ok(held(client, &format!("boxed:instrument:{id}")).await)
    }

    #[tracing::instrument(skip_all)]
    #[distributed_lock(key = "boxed:instrument:unit", fallback_with = drop)]
    async fn unit(&self, log: &Mutex<Vec<bool>>, client: &LockClient) {
        let held = held(client, "boxed:instrument:unit").await;
        log.lock().unwrap().push(held);
    }

    #[distributed_lock(key = "boxed:instrument")]
    #[tracing::instrument(skip_all)]
    async fn below(&self, client: &LockClient) -> Result<bool, LockError> {
        Ok(held(client, "boxed:instrument").await)
    }
}

#[tokio::test]
async fn instrument_works_above_and_below() {
    with_default(async |client| {
        assert!(().below(&client).await.unwrap());
        assert!(().above(&client, 7).await.unwrap());
        let log = Mutex::default();
        Instrumented::unit(&(), &log, &client).await;
        assert_eq!(*log.lock().unwrap(), [true]);
    })
    .await;
}

/// Records whether the key is held each time that `instrument` opens a span.
struct Probe {
    store: MemoryStore,
    seen: Mutex<Vec<bool>>,
}

impl Probe {
    fn look(&self) -> bool {
        let is_held = self.store.get("boxed:wrapped:7").is_some();
        self.seen.lock().unwrap().push(is_held);
        is_held
    }
}

/// `instrument` stands for any attribute with code of its own, such as one that commits a transaction.
/// A `ThreadLog` enables only targets that begin with "distlock".
#[async_trait]
trait Wrapped: Send + Sync {
    #[tracing::instrument(target = "distlock_user", skip_all, fields(held = probe.look()))]
    #[distributed_lock(key = "boxed:wrapped:<id>")]
    async fn above(&self, probe: &Probe, id: u64) -> Result<(), LockError> {
        Ok(())
    }

    #[distributed_lock(key = "boxed:wrapped:<id>")]
    #[tracing::instrument(target = "distlock_user", skip_all, fields(held = probe.look()))]
    async fn below(&self, probe: &Probe, id: u64) -> Result<(), LockError> {
        Ok(())
    }

    async fn everything(
        &mut self,
        probe: &Probe,
        order: Order,
        pair: &(u8, u8),
        count: u32,
        _: (),
    ) -> Result<Rc<String>, LockError>;
}

#[async_trait]
impl Wrapped for North {
    #[tracing::instrument(target = "distlock_user", skip_all, fields(held = probe.look()))]
    #[distributed_lock(key = "boxed:wrapped:<sku>", guard = held)]
    #[distributed_lock(key = "boxed:wrapped:<self.id>:<first>:<name>")]
    async fn everything(
        &mut self,
        probe: &Probe,
        Order { sku, name }: Order,
        &(first, _): &(u8, u8),
        mut count: u32,
        _: (),
    ) -> Result<Rc<String>, LockError> {
        assert!(probe.store.get("boxed:wrapped:1:2:x").is_some());
        self.id += 1;
        count += 1;
        Ok(Rc::new(format!("{} {count}", held.key())))
    }
}

#[tokio::test]
async fn attribute_above_the_lock_runs_inside_it_and_one_below_runs_outside() {
    let _log = ThreadLog::listen();
    let probe = Probe { store: MemoryStore::new(), seen: Mutex::default() };
    let client = LockClient::builder().memory_store(probe.store.clone()).build().unwrap();
    let (mut north, order) = (North { id: 1 }, Order { sku: 7, name: "x".into() });

    let calls = async {
        north.above(&probe, 7).await?;
        north.below(&probe, 7).await?;
        north.everything(&probe, order, &(2, 3), 4, ()).await
    };

    assert_eq!(*client.scope_default(calls).await.unwrap(), "boxed:wrapped:7 5");
    assert_eq!(north.id, 2);
    assert_eq!(*probe.seen.lock().unwrap(), [true, false, true]);
}

#[derive(Debug)]
struct Purchase {
    sku: u64,
    buyer: String,
}

/// The same options and code for each place of `instrument`.
macro_rules! purchases {
    ($shop:ident, $(#[$attribute:meta])*) => {
        struct $shop(u32);

        #[async_trait]
        impl Purchases for $shop {
            $(#[$attribute])*
            #[distributed_lock(
                key = "boxed:purchase:<sku>",
                wait = std::time::Duration::from_millis(sku - 7),
                when = sku > 0 && !buyer.is_empty() && lines.pop().is_some(),
                if_busy = Ok(buyer),
            )]
            async fn buy(
                &self,
                Purchase { sku, buyer }: Purchase,
                mut lines: Vec<u8>,
            ) -> Result<String, LockError> {
                Ok(format!("{} {lines:?}", self.0))
            }

            $(#[$attribute])*
            #[distributed_lock(key = "boxed:purchase", when = { self.0 += 1; true })]
            async fn close(mut self: Box<Self>) -> Result<u32, LockError> {
                Ok(self.0)
            }
        }
    };
}

#[async_trait]
trait Purchases: Send + Sync {
    async fn buy(&self, purchase: Purchase, lines: Vec<u8>) -> Result<String, LockError>;
    async fn close(self: Box<Self>) -> Result<u32, LockError>;
}

purchases!(Bare,);
purchases!(Traced, #[tracing::instrument(skip(self))]);

#[tokio::test]
async fn options_use_bindings_and_mut_parameters_also_below_instrument() {
    with_default(async |client| {
        for shop in [Box::new(Bare(1)) as Box<dyn Purchases>, Box::new(Traced(1))] {
            let buy = || shop.buy(Purchase { sku: 7, buyer: "ann".into() }, vec![1, 2]);
            assert_eq!(buy().await.unwrap(), "1 [1]");

            let held = client.lock(LockKey::literal("boxed:purchase:7")).acquire().await.unwrap();
            assert_eq!(buy().await.unwrap(), "ann");
            held.release().await.unwrap();

            assert_eq!(shop.close().await.unwrap(), 2);
        }
    })
    .await;
}

#[tokio::test]
async fn when_reads_a_mut_variable_of_a_pattern_below_instrument() {
    use axum::Json;

    #[async_trait]
    trait Carts {
        async fn pop(&self, items: Json<Vec<u8>>) -> Result<Option<u8>, LockError>;
    }
    #[async_trait]
    impl Carts for () {
        #[tracing::instrument(skip_all)]
        #[distributed_lock(key = "boxed:cart", when = !items.is_empty())]
        async fn pop(&self, Json(mut items): Json<Vec<u8>>) -> Result<Option<u8>, LockError> {
            Ok(items.pop())
        }
    }

    with_default(async |client| {
        let held = client.lock(LockKey::literal("boxed:cart")).acquire().await.unwrap();
        assert_eq!(().pop(Json(Vec::new())).await.unwrap(), None);
        held.release().await.unwrap();

        assert_eq!(().pop(Json(vec![7])).await.unwrap(), Some(7));
    })
    .await;
}

const PREFIX: &str = "shop";

#[tokio::test]
async fn constant_of_the_module_is_named_by_self_with_or_without_a_receiver() {
    #[distributed_lock(key = "<self::PREFIX>:<id>", guard = held)]
    async fn free(id: u8) -> Result<String, LockError> {
        Ok(held.key().to_owned())
    }
    #[async_trait]
    trait Keyed {
        async fn key(&self) -> Result<String, LockError>;
    }
    #[async_trait]
    impl Keyed for u8 {
        #[distributed_lock(key = "<self::PREFIX>:<self>", guard = held)]
        async fn key(&self) -> Result<String, LockError> {
            Ok(held.key().to_owned())
        }
    }

    let keys = async { [free(7).await.unwrap(), 7_u8.key().await.unwrap()] };

    assert_eq!(LockClient::in_memory().scope_default(keys).await, ["shop:7"; 2]);
}
