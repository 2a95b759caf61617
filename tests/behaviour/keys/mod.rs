//! Keys, and calls that take several.

mod hot_keys;
mod key;
mod many_keys;
mod several_keys;
