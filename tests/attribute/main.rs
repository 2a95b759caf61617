//! `#[distributed_lock]`: its options work, and the function otherwise behaves as before.
//!
//! | file | what is tried |
//! |---|---|
//! | `options` | each option once |
//! | `every_option` | many options together, in any order |
//! | `option_values` | options with a choice, in each of their values; what wins over what |
//! | `if_busy` | the value for a busy lock |
//! | `fallback` | which errors the fallback's value replaces |
//! | `error_location` | the location that an error type records |
//! | `parameters` | patterns, placeholders into them, and when arguments are dropped |
//! | `shapes` | receivers, generics, borrows, every way out of a function |
//! | `syntax` | values, names and types whose spelling could mislead the macro |
//! | `variables_in_options`, `variables_in_functions` | the variables of a `macro_rules!`, which must keep their grouping |
//! | `temporaries` | mutex guards in options and placeholders, and the order of evaluation |
//! | `stacking` | recursion, several attributes, macros, `Send` |
//! | `conditional` | `cfg`, `cfg_attr` and `deprecated`, in each of the macros |
//! | `several_holders` | shared and limited locks |
//! | `jobs`, `repeat_submit` | locks whose keys stay |
//! | `max_hold` | a limit that is shorter than the inherited lease |
//! | `conflicts` | settings of different places that do not fit together |
//! | `without_effect` | places where an option does nothing, or less than its name suggests |
//! | `race`, `race_rounds` | the module `testing`, on the attribute and every other entrance |
//! | `async_trait`, `axum` | under `#[async_trait]`, on handlers |
//! | `async_block` | on a function that returns `impl Future` |
//! | `sync` | the same on functions that are not async |
//! | `pedantic` | in a user's crate with every lint on, and with names that collide with ours |
//! | `size` | what the attribute adds to a future, and to the stack |
//! | `coverage` | under `-C instrument-coverage` |

mod async_block;
mod async_trait;
mod axum;
mod conditional;
mod conflicts;
#[cfg(feature = "full")]
mod coverage;
mod error_location;
mod every_option;
mod fallback;
mod if_busy;
mod jobs;
mod max_hold;
mod option_values;
mod options;
mod parameters;
mod pedantic;
mod race;
mod race_rounds;
mod repeat_submit;
mod several_holders;
mod shapes;
mod size;
mod stacking;
mod sync;
mod syntax;
mod temporaries;
mod variables_in_functions;
mod variables_in_options;
mod without_effect;

use distlock::{LockClient, LockKey};

/// Whether somebody holds `key`.
async fn held(client: &LockClient, key: &str) -> bool {
    client.holder(LockKey::literal(key.to_owned())).await.unwrap().is_some()
}

/// Runs `test` with a default client of its own.
async fn with_default<T>(test: impl AsyncFnOnce(LockClient) -> T) -> T {
    let client = LockClient::in_memory();
    client.scope_default(test(client.clone())).await
}

/// A client of a server that refuses every connection.
fn client_without_server() -> LockClient {
    let url = format!("redis://127.0.0.1:{}", testkit::free_port());
    LockClient::builder().url(url).build().unwrap()
}
