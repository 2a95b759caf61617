//! Common shapes of sync functions compile and behave the same with the attribute.

#![deny(warnings)]
#![allow(
    clippy::needless_arbitrary_self_type,
    clippy::unnecessary_wraps,
    clippy::must_use_candidate,
    reason = "people write that, too"
)]

use std::fmt::{Debug, Display};
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use distlock::{LockClient, LockError, LockErrorKind, LockKey, distributed_lock};

use super::{Shop, kind};

struct Node {
    id: u32,
    children: Vec<String>,
}

impl Node {
    const KIND: &'static str = "node";

    #[distributed_lock(key = "sync:ref:<self.id>")]
    fn by_ref(&self) -> Result<Option<&str>, LockError> {
        Ok(self.children.first().map(String::as_str))
    }

    #[distributed_lock(key = "sync:mut:<self.id>")]
    fn by_mut(&mut self) -> Result<&mut String, LockError> {
        self.id += 1;
        Ok(&mut self.children[0])
    }

    #[distributed_lock(key = "sync:value:<self.id>")]
    fn by_value(mut self) -> Result<Self, LockError> {
        self.id += 1;
        Ok(self)
    }

    #[distributed_lock(key = "sync:arc:<self.id>")]
    fn by_arc(self: Arc<Self>) -> Result<u32, LockError> {
        Ok(self.id)
    }

    #[distributed_lock(key = "sync:box:<self.id>")]
    fn by_box(self: Box<Self>) -> Result<u32, LockError> {
        Ok(self.id)
    }

    #[distributed_lock(key = "sync:rc:<self.id>")]
    fn by_rc(self: Rc<Self>) -> Result<Rc<Self>, LockError> {
        Ok(self)
    }

    #[distributed_lock(key = "sync:pin:<self.id>")]
    fn by_pin(self: Pin<&mut Self>) -> Result<u32, LockError> {
        Ok(self.id)
    }

    #[distributed_lock(key = "sync:typed:<self.id>")]
    fn by_typed_ref(self: &Self) -> Result<u32, LockError> {
        Ok(self.id)
    }

    #[distributed_lock(key = "sync:<Self::KIND>:<id>")]
    fn associated(id: u32) -> Result<Self, LockError> {
        Ok(Self { id, children: vec![] })
    }
}

#[test]
fn every_receiver_works() {
    Shop::open(|_| {
        let mut node = Node { id: 1, children: vec!["a".into()] };
        assert_eq!(node.by_ref().unwrap(), Some("a"));
        node.by_mut().unwrap().push('!');
        assert_eq!(node.by_typed_ref().unwrap(), 2);
        assert_eq!(Pin::new(&mut node).by_pin().unwrap(), 2);
        let node = node.by_value().unwrap();
        assert_eq!((node.id, &*node.children[0]), (3, "a!"));
        assert_eq!(Arc::new(node).by_arc().unwrap(), 3);
        assert_eq!(Box::new(Node::associated(4).unwrap()).by_box().unwrap(), 4);
        assert_eq!(Rc::new(Node::associated(5).unwrap()).by_rc().unwrap().id, 5);
    });
}

trait Store {
    const NAME: &'static str;

    fn load(&self, id: u64) -> Result<String, LockError>;

    #[distributed_lock(key = "sync:<Self::NAME>:<id>")]
    fn store(&self, id: u64) -> Result<String, LockError> {
        self.load(id + 1)
    }
}

impl Store for Node {
    const NAME: &'static str = "trait";

    #[distributed_lock(key = "sync:load:<self.id>:<id>")]
    fn load(&self, id: u64) -> Result<String, LockError> {
        Ok(format!("{} {id}", self.id))
    }
}

#[distributed_lock(key = "sync:generic:<id>:<N>")]
fn generic<'a, T, F, const N: usize>(
    id: &'a T,
    with: F,
    items: [u8; N],
) -> Result<(&'a T, usize), LockError>
where
    T: ?Sized + Display,
    F: for<'x> Fn(&'x [u8]) -> &'x u8,
{
    with(&items);
    Ok((id, N))
}

#[distributed_lock(key = "sync:impl:<id>")]
fn impl_argument(id: impl Display + Clone) -> Result<impl Iterator<Item = String>, LockError> {
    Ok(std::iter::repeat_n(id.to_string(), 2))
}

#[distributed_lock(key = "sync:impl_return", fallback_with = |_error| 0)]
fn impl_return(number: u32) -> impl Display + Debug {
    number
}

#[distributed_lock(key = "sync:elided")]
fn elided(node: &mut Node, _: &str) -> Result<Option<&'static str>, LockError> {
    Ok(node.children.pop().map(|_| "popped"))
}

#[distributed_lock(key = "sync:iterator:<node.id>")]
fn iterator<'a>(
    node: &'a Node,
    _: &str,
) -> Result<impl Iterator<Item = &'a str> + use<'a>, LockError> {
    Ok(node.children.iter().map(String::as_str))
}

#[distributed_lock(key = "sync:dyn:<number>")]
fn coerces(number: u8) -> Result<Box<dyn Fn() -> u8 + Send>, LockError> {
    Ok(Box::new(move || number))
}

/// The macro must accept a return type that only contains a future.
type Task = Box<dyn Fn(u8) -> Pin<Box<dyn Future<Output = u8>>>>;

#[distributed_lock(key = "sync:task", fallback_with = |_| None)]
fn makes_tasks() -> Option<Task> {
    Some(Box::new(|number| Box::pin(async move { number })))
}

#[test]
fn generics_borrows_and_opaque_types_work() {
    Shop::open(|_| {
        let mut node = Node { id: 1, children: vec!["a".into(), "b".into()] };
        assert_eq!(node.store(2).unwrap(), "1 3");
        assert_eq!(generic("x", |items| &items[0], [0; 4]).unwrap(), ("x", 4));
        assert_eq!(impl_argument(5).unwrap().collect::<String>(), "55");
        assert_eq!(impl_return(3).to_string(), "3");
        assert_eq!(iterator(&node, "").unwrap().count(), 2);
        assert_eq!(elided(&mut node, "").unwrap(), Some("popped"));
        assert_eq!(coerces(3).unwrap()(), 3);
        assert!(makes_tasks().is_some());
    });
}

#[distributed_lock(key = "sync:never", fallback_with = |error| panic!("{error}"))]
fn never() -> ! {
    panic!("on purpose")
}

#[test]
fn a_panic_releases() {
    let shop = Shop::new();
    let locks = shop.locks.blocking();

    thread::spawn(move || locks.scope_default(|| never())).join().unwrap_err();

    let deadline = Instant::now() + Duration::from_secs(5);
    while shop.is_held("sync:never") {
        assert!(Instant::now() < deadline, "not released");
        thread::yield_now();
    }
}

#[distributed_lock(key = "sync:flow")]
fn control_flow(way: u8) -> Result<u8, LockError> {
    let found = 'search: {
        for number in 0..10 {
            match number {
                3 if way == 0 => return Ok(number),
                4 if way == 1 => break 'search number,
                6 if way == 3 => LockKey::literal("").check()?,
                _ => {}
            }
        }
        9
    };
    let add = |by| {
        if by == 0 {
            return found;
        }
        found + by
    };
    Ok(add(0))
}

#[test]
fn every_way_out_releases_and_keeps_its_value() {
    Shop::open(|shop| {
        for (way, value) in [(0, 3), (1, 4), (2, 9)] {
            assert_eq!(control_flow(way).unwrap(), value);
            assert!(!shop.is_held("sync:flow"));
        }
        assert_eq!(kind(control_flow(3)), LockErrorKind::InvalidKey);
        assert!(!shop.is_held("sync:flow"));
    });
}

/// Documented.
#[distributed_lock(key = "sync:attributes:<id>")]
#[must_use = "of use"]
#[inline]
#[cfg(not(any()))]
pub(crate) fn keeps_attributes(
    #[cfg(any())] missing: Missing,
    #[allow(unused_variables)] unused: String,
    #[cfg(not(any()))] id: u64,
) -> Result<u64, LockError> {
    #![allow(unused_mut)]
    let mut id = id;
    Ok(id)
}

#[distributed_lock(key = "sync:instrumented:<id>")]
#[tracing::instrument(skip(shop))]
fn above_instrument(shop: &Shop, id: u64) -> Result<bool, LockError> {
    Ok(shop.is_held(&format!("sync:instrumented:{id}")))
}

#[tracing::instrument(skip(shop))]
#[distributed_lock(key = "sync:instrumented:<id>")]
fn below_instrument(shop: &Shop, id: u64) -> Result<bool, LockError> {
    Ok(shop.is_held(&format!("sync:instrumented:{id}")))
}

#[distributed_lock(key = "sync:upper:<id>:<name>")]
#[distributed_lock(key = "sync:lower:<id>", when = *id > 0)]
fn stacked(shop: &Shop, Request { id, name, .. }: Request, _: ()) -> Result<bool, LockError> {
    Ok(shop.is_held(&format!("sync:upper:{id}:{name}"))
        && shop.is_held(&format!("sync:lower:{id}")))
}

struct Request {
    id: u64,
    name: String,
    #[allow(dead_code)]
    note: String,
}

macro_rules! locked {
    ($name:ident, $key:literal, $param:ident) => {
        #[distributed_lock(key = $key, wait = "1s")]
        fn $name($param: u64) -> Result<u64, LockError> {
            Ok($param)
        }
    };
}

locked!(from_macro, "sync:macro:<id>", id);

#[test]
fn attributes_stacking_and_macros_work() {
    Shop::open(|shop| {
        assert_eq!(keeps_attributes(String::new(), 5).unwrap(), 5);
        assert!(above_instrument(shop, 1).unwrap());
        assert!(below_instrument(shop, 1).unwrap());
        let request = Request { id: 1, name: "x".into(), note: "y".into() };
        assert!(stacked(shop, request, ()).unwrap());
        assert_eq!(from_macro(1).unwrap(), 1);
    });
}

#[test]
#[distributed_lock(key = "sync:test", client = LockClient::in_memory(), fallback_with = |error| panic!("{error}"))]
fn a_test_may_be_locked() {}

/// Notes, when it is dropped, its name and whether the lock is held.
struct Probe<'a>(&'static str, &'a Shop, &'a Mutex<Vec<(&'static str, bool)>>);

impl Drop for Probe<'_> {
    fn drop(&mut self) {
        self.2.lock().unwrap().push((self.0, self.1.is_held("sync:drop")));
    }
}

#[allow(unused_variables)]
#[distributed_lock(key = "sync:drop", client = shop.locks)]
fn owns_much<'a>(
    shop: &'a Shop,
    unused: Probe<'a>,
    _underscored: Probe<'a>,
    _: Probe<'a>,
    (half, _): (Probe<'a>, Probe<'a>),
) -> Result<(), LockError> {
    Ok(())
}

#[test]
fn all_arguments_are_dropped_in_order_and_before_the_lock_is_free() {
    let (shop, log) = (Shop::new(), Mutex::default());
    let probe = |name| Probe(name, &shop, &log);

    owns_much(
        &shop,
        probe("unused"),
        probe("underscored"),
        probe("wild"),
        (probe("half"), probe("other half")),
    )
    .unwrap();

    let log = log.into_inner().unwrap();
    let order: Vec<_> = log.iter().map(|(name, _)| *name).collect();
    assert_eq!(order, ["half", "other half", "wild", "underscored", "unused"]);
    assert!(log.iter().all(|(_, held)| *held), "{log:?}");
}
