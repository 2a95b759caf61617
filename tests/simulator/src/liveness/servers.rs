//! One Redis or a quorum in paused time, with a [`Link`] for each server.

use std::rc::Rc;

use distlock::__simulator::set_world;
use distlock::LockClient;

use super::link::Link;
use super::network::{Clock, Surroundings, in_paused_time};

pub(super) type Links = Rc<[Rc<Link>]>;

/// Runs `play` with this many `servers`. Their links are fast until `play` slows them down.
pub(super) fn on_links<T>(servers: usize, play: impl AsyncFnOnce(&Links, Clock) -> T) -> T {
    let output = in_paused_time(async |clock| {
        let start = |number| Link::start(&format!("node{number}:6379"), 1_000_000, clock);
        let links: Links = (0..servers).map(start).collect();
        set_world(Some(Rc::new(Surroundings::of_redis(links.to_vec(), clock))));
        play(&links, clock).await
    });
    set_world(None);
    output
}

/// A `LockClient` with default settings. More than one server form a quorum.
pub(super) async fn connect(links: &Links) -> LockClient {
    let urls = Vec::from_iter(links.iter().map(|link| format!("redis://{}/", link.address)));
    let builder = match &urls[..] {
        [url] => LockClient::builder().url(url),
        urls => LockClient::builder().quorum(urls.to_vec()),
    };
    builder.connect().await.expect("the servers are up")
}
