//! The services that are played, each written as a user would write it.

mod hand_over;
mod job;
mod leader;
mod min_hold;
mod nested;
mod readers;
mod route;
mod shop;
mod worker;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use crate::instance::Instance;

pub(crate) struct Service {
    pub(crate) name: &'static str,
    pub(crate) serve: Serve,
    /// The ways in which the service is written, with spaces between them.
    pub(crate) ways: &'static str,
}

/// Runs the service on one instance, until its load ends or the instance closes.
pub(crate) type Serve = fn(Instance) -> BoxFuture<'static, ()>;

pub(crate) const SERVICES: &[Service] = &[
    Service {
        name: "shop",
        serve: |it| shop::serve(it).boxed(),
        ways: "plain try hang-up timeout finish retry mixed guard plain+own-store hang-up+own-store \
               plain+one-connection",
    },
    Service {
        name: "worker",
        serve: |it| worker::serve(it).boxed(),
        ways: "one-key tight lock-all second-key",
    },
    Service { name: "nested", serve: |it| nested::serve(it).boxed(), ways: "same other semaphore" },
    Service {
        name: "signal",
        serve: |it| nested::serve(it).boxed(),
        ways: "same other semaphore same+max-hold semaphore+max-hold semaphore+looping",
    },
    Service {
        name: "readers",
        serve: |it| readers::serve(it).boxed(),
        ways: "only arriving looping semaphore",
    },
    Service {
        name: "min-hold",
        serve: |it| min_hold::serve(it).boxed(),
        ways: "skip rate backlog hang-up hang-up+own-store",
    },
    Service {
        name: "job",
        serve: |it| async move { job::start(&it) }.boxed(),
        ways: "every daily slow failing at once spawn every+own-store \
               until-done until-done+failing until-done+one-fails until-done+own-store",
    },
    Service {
        name: "leader",
        serve: |it| async { leader::start(it) }.boxed(),
        ways: "steady failing locking deaf spawn steady+own-store \
               steady+one-connection locking+one-connection",
    },
    Service { name: "hand-over", serve: |it| hand_over::serve(it).boxed(), ways: "plain put-back" },
    Service {
        name: "get",
        serve: |it| route::serve(it).boxed(),
        ways: "plain leave long-poll stream stream+leave",
    },
    Service {
        name: "post",
        serve: |it| route::serve(it).boxed(),
        ways: "plain leave finish+leave large stall expect buffered",
    },
];
