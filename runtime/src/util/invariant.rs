//! Assertions that only this project's tests and its simulator check.

/// Asserts that `condition` holds, under `cfg(test)` and with the feature `__simulator`.
///
/// Unlike `debug_assert!`, this also checks in the simulator's release builds, and never in a user's
/// debug build. So the code that follows must still cope with a broken invariant. Nothing is checked
/// while the thread is panicking, because a second panic in a `Drop` would abort the process.
///
/// Keep the condition cheap and free of side effects: the benchmarks have that feature too.
macro_rules! invariant {
    ($condition:expr, $rule:literal) => {
        if cfg!(any(test, feature = "__simulator")) && !std::thread::panicking() {
            let holds: bool = $condition;
            assert!(holds, concat!("broken invariant: ", $rule));
        }
    };
}

pub(crate) use invariant;

#[cfg(test)]
mod tests {
    struct BreaksOnDrop;

    impl Drop for BreaksOnDrop {
        fn drop(&mut self) {
            invariant!(false, "the second");
        }
    }

    #[test]
    #[should_panic(expected = "broken invariant: the first")]
    fn broken_invariant_panics_unless_the_thread_is_panicking() {
        let _dropped_by_the_panic = BreaksOnDrop;

        invariant!(false, "the first");
    }
}
