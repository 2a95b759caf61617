//! Keys, and calls that take several.

mod hot_keys;
mod key;
mod large_carts;
mod several_keys;
