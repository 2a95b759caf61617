//! Likely mistakes fail the build of the crate that makes them.
//!
//! In the programs of `warned/`, a comment marks each line that must be refused.

use crate::user_crate::UserCrate;

const STANDALONE: &str = include_str!("warned/standalone.rs");
const REAL_TYPES: &str = include_str!("warned/real_types.rs");
const REAL_CRATES: [&str; 7] =
    ["async-trait", "axum", "distlock", "sqlx", "tokio", "tokio-postgres", "tonic"];

#[test]
fn likely_mistakes_fail_the_build_whatever_the_crate_allows() {
    for lint in ["", "#![allow(warnings)]", "#![allow(deprecated)]", "#![deny(warnings)]"] {
        assert_refused_as_marked(&format!("{lint}\n{STANDALONE}"), &["distlock"]);
    }
}

#[test]
fn types_of_sqlx_tokio_postgres_axum_and_tonic_are_recognised() {
    assert_refused_as_marked(REAL_TYPES, &REAL_CRATES);
}

#[test]
fn refusal_of_a_grpc_stream_names_the_layer() {
    let code = "
        #[distlock::distributed_lock(key = \"import\")]
        pub async fn import(_: tonic::Request<tonic::Streaming<u8>>) -> tonic::Result<()> {
            Ok(())
        }";

    let messages = UserCrate::new(code, ["distlock", "tonic"]).check(&[]).unwrap_err();

    assert!(messages.contains("`LockLayer`"), "{messages}");
}

#[test]
fn allowed_mistake_builds_without_a_message() {
    let code = "
        pub struct Transaction<'c>(pub &'c ());
        pub struct Body;

        #[allow(deprecated)]
        #[distlock::distributed_lock(key = \"nightly:{shop}\")]
        pub async fn run(_: &mut Transaction<'_>, _: Body) -> Result<(), distlock::LockError> {
            Ok(())
        }";

    assert_eq!(UserCrate::new(code, ["distlock"]).check(&[]), Ok(String::new()));
}

#[test]
fn dependency_with_likely_mistakes_builds_and_keeps_its_keys_and_results() {
    let dependency = UserCrate::new(REAL_TYPES, REAL_CRATES).like_a_dependency();

    dependency.run().unwrap_or_else(|errors| panic!("{errors}"));
}

fn assert_refused_as_marked(code: &str, dependencies: &[&str]) {
    let marked = code
        .lines()
        .zip(1..)
        .filter_map(|(line, number)| Some((number, line.split_once("// refused: ")?.1)));

    let checked =
        UserCrate::new(code, dependencies.iter().copied()).check(&["--error-format=short"]);

    let messages = checked.expect_err("the build fails");
    let refused = messages.lines().filter_map(|line| {
        let (number, message) = line.split_once("user.rs:")?.1.split_once(':').unwrap();
        assert!(message.contains(": error: "), "{line}");
        let item = message.split('`').nth(1).unwrap_or(message);
        Some((number.parse::<u32>().unwrap(), item.rsplit("::").next().unwrap()))
    });
    let mut refused: Vec<_> = refused.collect();
    refused.sort_unstable();
    assert_eq!(refused, marked.collect::<Vec<_>>(), "{messages}");
}
