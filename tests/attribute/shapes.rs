//! `#[distributed_lock]` on common function shapes: any function that compiles without it also
//! compiles with it, and behaves the same.

#![deny(warnings)]
#![allow(
    clippy::double_must_use,
    clippy::mixed_attributes_style,
    clippy::needless_arbitrary_self_type,
    reason = "people write that, too"
)]

use std::fmt::{Debug, Display};
use std::pin::Pin;
use std::sync::Arc;

use distlock::{LockError, LockKey, distributed_lock};

use super::{held, with_default};

struct Shop {
    id: u32,
}

struct Tuple(u8);

impl Shop {
    const KIND: &'static str = "shop";

    #[distributed_lock(key = "shape:ref:<self.id>")]
    async fn by_ref(&self) -> Result<u32, LockError> {
        Ok(self.id)
    }

    #[distributed_lock(key = "shape:mut:<self.id>")]
    async fn by_mut(&mut self) -> Result<u32, LockError> {
        self.id += 1;
        Ok(self.id)
    }

    #[distributed_lock(key = "shape:value:<self.id>")]
    async fn by_value(self) -> Result<u32, LockError> {
        Ok(self.id)
    }

    #[distributed_lock(key = "shape:mut_value:<self.id>")]
    async fn by_mut_value(mut self) -> Result<Self, LockError> {
        self.id += 1;
        Ok(self)
    }

    #[distributed_lock(key = "shape:arc:<self.id>")]
    async fn by_arc(self: Arc<Self>) -> Result<u32, LockError> {
        Ok(self.id)
    }

    #[distributed_lock(key = "shape:boxed:<self.id>")]
    async fn by_box(self: Box<Self>) -> Result<u32, LockError> {
        Ok(self.id)
    }

    #[distributed_lock(key = "shape:typed:<self.id>")]
    async fn by_typed_ref(self: &Self) -> Result<u32, LockError> {
        Ok(self.id)
    }

    #[distributed_lock(key = "shape:pin:<self.id>")]
    async fn by_pin(self: Pin<&mut Self>) -> Result<u32, LockError> {
        Ok(self.id)
    }

    #[distributed_lock(key = "shape:<Self::KIND>:<id>")]
    async fn associated(id: u32) -> Result<Self, LockError> {
        Ok(Self { id })
    }
}

impl Tuple {
    #[distributed_lock(key = "shape:tuple:<self.0>")]
    async fn field(&self) -> Result<u8, LockError> {
        Ok(self.0)
    }
}

#[tokio::test]
async fn every_receiver_works() {
    with_default(async |_| {
        let mut shop = Shop { id: 1 };
        assert_eq!(shop.by_ref().await.unwrap(), 1);
        assert_eq!(shop.by_mut().await.unwrap(), 2);
        assert_eq!(shop.by_typed_ref().await.unwrap(), 2);
        assert_eq!(Pin::new(&mut shop).by_pin().await.unwrap(), 2);
        assert_eq!(shop.by_mut_value().await.unwrap().id, 3);
        assert_eq!(Shop { id: 4 }.by_value().await.unwrap(), 4);
        assert_eq!(Arc::new(Shop { id: 5 }).by_arc().await.unwrap(), 5);
        assert_eq!(Box::new(Shop { id: 6 }).by_box().await.unwrap(), 6);
        assert_eq!(Shop::associated(7).await.unwrap().id, 7);
        assert_eq!(Tuple(8).field().await.unwrap(), 8);
    })
    .await;
}

struct Generic<'a, T, const N: usize> {
    items: &'a [T; N],
}

impl<'a, T: Display + Sync, const N: usize> Generic<'a, T, N>
where
    T: Debug,
{
    #[distributed_lock(key = "shape:generic:<self.items[0]>:<key.as_ref()>")]
    async fn first<K, F>(&self, key: K, with: F) -> Result<&'a T, LockError>
    where
        K: AsRef<str> + Send,
        F: for<'x> Fn(&'x T) -> &'x T,
    {
        let _ = key;
        with(&self.items[0]);
        Ok(&self.items[N - 1])
    }
}

#[distributed_lock(key = "shape:free:<id>")]
async fn generic<'a, T: ?Sized + Display, const N: usize>(
    id: &'a T,
    _: [u8; N],
) -> Result<(&'a T, usize), LockError> {
    Ok((id, N))
}

#[tokio::test]
async fn generics_lifetimes_and_where_clauses_are_kept() {
    with_default(async |_| {
        let items = [3, 4];
        let generic_shop = Generic { items: &items };
        assert_eq!(generic_shop.first("k", |x| x).await.unwrap(), &4);
        assert_eq!(generic("x", [0; 4]).await.unwrap(), ("x", 4));
    })
    .await;
}

#[distributed_lock(key = "shape:impl:<id>")]
async fn impl_argument(id: impl Display + Clone) -> Result<String, LockError> {
    Ok(id.to_string())
}

#[distributed_lock(key = "shape:impl_return")]
async fn impl_in_result(up_to: u32) -> Result<impl Iterator<Item = u32>, LockError> {
    Ok((0..up_to).filter(|number| number % 2 == 0))
}

#[distributed_lock(key = "shape:impl_only", fallback_with = |_error| 0)]
async fn impl_return(number: u32) -> impl Display + Debug {
    number
}

#[tokio::test]
async fn impl_trait_works_in_arguments_and_results() {
    with_default(async |_| {
        assert_eq!(impl_argument(5).await.unwrap(), "5");
        assert_eq!(impl_in_result(5).await.unwrap().collect::<Vec<_>>(), [0, 2, 4]);
        assert_eq!(impl_return(3).await.to_string(), "3");
    })
    .await;
}

struct Node {
    children: Vec<String>,
}

struct Ref<'a>(&'a str);

#[distributed_lock(key = "shape:borrow:<id>")]
async fn borrows<'a>(node: &'a Node, id: usize) -> Result<Option<Ref<'a>>, LockError> {
    Ok(node.children.get(id).map(|child| Ref(child)))
}

#[distributed_lock(key = "shape:elided")]
async fn elided(node: &mut Node) -> Result<Option<&mut String>, LockError> {
    Ok(node.children.first_mut())
}

#[tokio::test]
async fn results_borrow_from_arguments() {
    with_default(async |_| {
        let mut node = Node { children: vec!["a".into(), "b".into()] };
        assert_eq!(borrows(&node, 1).await.unwrap().unwrap().0, "b");
        elided(&mut node).await.unwrap().unwrap().push('!');
        assert_eq!(node.children[0], "a!");
    })
    .await;
}

#[distributed_lock(key = "shape:dyn")]
async fn boxed_iterator(node: &Node) -> Result<Box<dyn Iterator<Item = &str> + '_>, LockError> {
    Ok(Box::new(node.children.iter().map(String::as_str)))
}

#[distributed_lock(key = "shape:impl_borrow")]
async fn impl_iterator<'a>(
    node: &'a Node,
    _: &str,
) -> Result<impl Iterator<Item = &'a str> + use<'a>, LockError> {
    Ok(node.children.iter().map(String::as_str))
}

trait Named {
    type Error;
    type Name<'a>
    where
        Self: 'a;

    async fn named(&self) -> Result<Self::Name<'_>, Self::Error>;
}

impl Named for Node {
    type Error = LockError;
    type Name<'a> = &'a str;

    #[distributed_lock(key = "shape:projection")]
    async fn named(&self) -> Result<Self::Name<'_>, Self::Error> {
        Ok(&self.children[0])
    }
}

#[tokio::test]
async fn opaque_and_projected_results_borrow_as_well() {
    with_default(async |_| {
        let node = Node { children: vec!["a".into(), "b".into()] };
        assert_eq!(boxed_iterator(&node).await.unwrap().count(), 2);
        assert_eq!(impl_iterator(&node, "").await.unwrap().count(), 2);
        assert_eq!(node.named().await.unwrap(), "a");
    })
    .await;
}

#[distributed_lock(key = "shape:never", fallback_with = |error| panic!("{error}"))]
async fn never() -> ! {
    panic!("on purpose")
}

#[tokio::test(start_paused = true)]
async fn a_function_that_never_returns_frees_its_key_a_moment_after_it_panics() {
    with_default(async |client| {
        let default = client.clone();
        let diverges =
            tokio::spawn(async move { default.scope_default(async { never().await }).await });
        assert!(diverges.await.unwrap_err().is_panic());
        assert!(held(&client, "shape:never").await);
        tokio::time::sleep(std::time::Duration::from_secs(3)).await;
        assert!(!held(&client, "shape:never").await);
    })
    .await;
}

type Callback = Box<dyn Fn() -> u8 + Send + Sync>;

#[distributed_lock(key = "shape:coercion")]
async fn coerces(number: u8) -> Result<Callback, LockError> {
    Ok(Box::new(move || number))
}

#[distributed_lock(key = "shape:none")]
async fn infers(flag: bool) -> Result<Option<u8>, LockError> {
    if flag {
        return Ok(None);
    }
    Ok(Some(1))
}

#[distributed_lock(key = "shape:unit", fallback = (), on_lost = "signal")]
async fn unit(flag: bool) {
    if flag {
        return;
    }
    assert!(!flag);
}

#[tokio::test]
async fn inference_and_coercion_reach_into_the_locked_function() {
    with_default(async |_| {
        assert_eq!(coerces(3).await.unwrap()(), 3);
        assert_eq!(infers(true).await.unwrap(), None);
        assert_eq!(infers(false).await.unwrap(), Some(1));
        unit(true).await;
        unit(false).await;
    })
    .await;
}

#[distributed_lock(key = "shape:flow")]
async fn control_flow(way: u8) -> Result<u8, LockError> {
    let found = 'search: {
        for number in 0..10 {
            match number {
                3 if way == 0 => return Ok(number),
                4 if way == 1 => break 'search number,
                5 if way == 2 => {
                    let nested = async {
                        if number == 5 {
                            return 50;
                        }
                        0
                    };
                    return Ok(nested.await);
                }
                6 if way == 3 => Err(LockKey::literal("").check().unwrap_err())?,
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

#[tokio::test]
async fn every_way_out_releases_and_keeps_its_value() {
    with_default(async |client| {
        for (way, value) in [(0, 3), (1, 4), (2, 50), (4, 9)] {
            assert_eq!(control_flow(way).await.unwrap(), value);
            assert!(!held(&client, "shape:flow").await);
        }
        assert!(control_flow(3).await.is_err());
        assert!(!held(&client, "shape:flow").await);
    })
    .await;
}

trait Store {
    const NAME: &'static str;

    async fn load(&self, id: u64) -> Result<String, LockError>;

    #[distributed_lock(key = "shape:<Self::NAME>:<id>")]
    async fn store(&self, id: u64) -> Result<String, LockError> {
        self.load(id + 1).await
    }
}

impl Store for Shop {
    const NAME: &'static str = "trait";

    #[distributed_lock(key = "shape:<Self::NAME>:<self.id>:<id>")]
    async fn load(&self, id: u64) -> Result<String, LockError> {
        Ok(format!("{} {id}", self.id))
    }
}

#[tokio::test]
async fn traits_and_their_default_methods_work() {
    with_default(async |_| {
        assert_eq!(Shop { id: 1 }.store(2).await.unwrap(), "1 3");
    })
    .await;
}
