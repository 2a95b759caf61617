//! The input that the macros reject, and their error messages. `TRYBUILD=overwrite` regenerates the
//! expected messages; review them as carefully as code.
//!
//! Input that they accept belongs in `tests/attribute/`. One such case here would make trybuild
//! compile all dependencies to machine code, where checking them is enough.

#[test]
fn what_is_refused_says_what_to_write() {
    let cases = trybuild::TestCases::new();
    cases.compile_fail("fail/*.rs");
    cases.compile_fail("fail_sync/*.rs");
}
