//! Empty on purpose. Without a library, `cargo build`, `cargo check` and `cargo clippy` would have
//! nothing to do in the root package. With it, they compile its dependency `distlock`.
