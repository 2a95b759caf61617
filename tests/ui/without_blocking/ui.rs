//! The error messages that users see if they have not enabled the feature `blocking`.

#[test]
fn functions_that_are_not_async_need_a_feature() {
    trybuild::TestCases::new().compile_fail("fail/*.rs");
}
