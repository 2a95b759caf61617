//! The names that Redisson derives from a key.

/// The channels of all locks, as a pattern.
pub(crate) const EVERY_CHANNEL: &str = "redisson_lock__channel:*";

/// The pub/sub channel on which releases of `key` are announced.
pub(crate) fn channel_of(key: &str) -> String {
    with_prefix("redisson_lock__channel", key)
}

/// The counter that the fencing tokens of `key` come from.
pub(crate) fn token_of(key: &str) -> String {
    with_prefix("redisson_lock_token", key)
}

/// Puts `key` in braces so that the name is in the key's slot, unless the key already has a `{`.
fn with_prefix(prefix: &str, key: &str) -> String {
    if key.contains('{') { format!("{prefix}:{key}") } else { format!("{prefix}:{{{key}}}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_of_redisson() {
        assert_eq!(channel_of("stock:7"), "redisson_lock__channel:{stock:7}");
        assert_eq!(channel_of("{stock}:7"), "redisson_lock__channel:{stock}:7");
        assert_eq!(token_of("stock:7"), "redisson_lock_token:{stock:7}");
    }
}
