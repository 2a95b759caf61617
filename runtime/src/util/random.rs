//! Random numbers, and maps that hash with them.

use foldhash::fast::SeedableRandomState;

/// A number straight from the operating system. A generator in this process would give the same
/// numbers to its copies, after a `fork` or from a snapshot.
pub(crate) fn draw() -> u64 {
    #[cfg(feature = "__simulator")]
    if let Some(world) = super::simulated::world() {
        return world.draw();
    }
    // std's maps and `uuid` cannot do without it either.
    getrandom::u64().expect("the operating system has a source of random numbers")
}

/// A map with a fast hasher. Its seed is random, so outsiders who choose keys cannot make them collide.
pub(crate) type Map<K, V> = std::collections::HashMap<K, V, SeedableRandomState>;

/// An empty map. In a simulator, its order follows from the seed.
pub(crate) fn map<K, V>() -> Map<K, V> {
    #[cfg(feature = "__simulator")]
    if let Some(world) = super::simulated::world() {
        let shared = foldhash::SharedSeed::global_fixed();
        return Map::with_hasher(SeedableRandomState::with_seed(world.draw(), shared));
    }
    Map::with_hasher(SeedableRandomState::random())
}
