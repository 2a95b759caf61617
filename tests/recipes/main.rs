//! The recipes of the manual and the code of the README, run as they are printed.
//!
//! `printed/` has the code, and `pages` checks that the pages show exactly that. `table` runs each
//! recipe under each fault, in two processes on Redis and PostgreSQL, and compares the outcome with
//! the table on the page. `controls` are the wrong recipes: they show that the faults do harm.
//! `races` runs both through `testing::race_rounds`, and `shop` buys from the printed program.
//! `reruns`, `backlog`, `consumer` and `existing_key` each test one recipe that needs no database.
//! `seats` calls the provider in `billing`, and `scoped_server` tests a server with its own client.
//! `cache` sends a crowd to that recipe, and `outbox` runs the relay through failures and a deploy.
//! `statements` runs the SQL of the page on fencing, `equal_tokens` interleaves it for two holders,
//! and `owners` stamps from each kind of call. `two_primaries` has the recipes that `table` lacks.
//! `traps` has the mistakes that the manual warns of, and `mishaps` has panics, hangs and pauses.
//! `pasted` compiles the recipes as a user's crate would, and `warnings` does so with the likely
//! mistakes in `warned/`. `shortest` sells stock through one attribute or one layer, with no opt-in.

mod backlog;
mod behind_nginx;
mod billing;
mod cache;
mod consumer;
mod controls;
mod database;
mod deploying_page;
mod equal_tokens;
mod errors_page;
mod existing_key;
mod instance;
mod mishaps;
mod outbox;
mod owners;
mod pages;
mod pasted;
mod races;
mod redis_data;
mod redisson_page;
mod reruns;
mod scoped_server;
mod seats;
mod shop;
mod shortest;
mod shutdown_page;
mod statements;
mod table;
mod transactions;
mod traps;
mod trial;
mod two_primaries;
mod user_crate;
mod warnings;

// Written for a user's crate, so `pub`, and without this workspace's lints.
#[allow(unreachable_pub)]
mod printed {
    use crate::billing;

    pub mod cache {
        include!("../../examples/recipes/cache.rs");
    }
    pub mod cart {
        include!("../../examples/recipes/cart.rs");
    }
    pub mod consumer {
        include!("../../examples/recipes/consumer.rs");
    }
    pub mod fenced {
        include!("../../examples/recipes/fenced.rs");
    }
    pub mod outbox {
        include!("../../examples/recipes/outbox.rs");
    }
    pub mod payment;
    pub mod redis_stock {
        include!("../../examples/recipes/redis_stock.rs");
    }
    pub mod rerun {
        include!("../../examples/recipes/rerun.rs");
    }
    #[expect(dead_code, reason = "`start` is tested in a copy whose minutes are short")]
    pub mod seats;
    pub mod transfer;

    include!("printed/main.rs");

    /// Does nothing, unless a test has started this program as the shop.
    #[test]
    fn child() {
        if env::var_os(crate::shop::IS_SHOP).is_some() {
            main().unwrap();
        }
    }
}
