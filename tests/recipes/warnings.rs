//! The macros warn of likely mistakes, and the warnings break no build.
//!
//! In the programs of `warned/`, a comment marks each line that must get a warning.

use crate::user_crate::UserCrate;

const STANDALONE: &str = include_str!("warned/standalone.rs");
const REAL_TYPES: &str = include_str!("warned/real_types.rs");
const REAL_CRATES: [&str; 6] =
    ["async-trait", "axum", "distlock", "sqlx", "tokio", "tokio-postgres"];

#[test]
fn warnings_stay_warnings_in_a_crate_that_denies_them() {
    assert_warned_as_marked(STANDALONE, &["distlock"], &["-Dwarnings"]);
    for lint in ["", "#![deny(warnings)]", "#![deny(deprecated)]"] {
        assert_warned_as_marked(&format!("{lint}\n{STANDALONE}"), &["distlock"], &[]);
    }
}

#[test]
fn only_forbidding_deprecations_fails_the_build() {
    let check = |lint| UserCrate::new(&format!("{lint}\n{STANDALONE}"), ["distlock"]).check(&[]);

    check("#![forbid(warnings)]").unwrap_or_else(|errors| panic!("{errors}"));
    let errors = check("#![forbid(deprecated)]").unwrap_err();
    assert!(errors.contains("warn(deprecated) incompatible with previous forbid"), "{errors}");
}

#[test]
fn types_of_sqlx_tokio_postgres_and_axum_are_recognised() {
    assert_warned_as_marked(REAL_TYPES, &REAL_CRATES, &["-Dwarnings"]);
}

#[test]
fn warned_code_keeps_its_keys_and_results() {
    UserCrate::new(REAL_TYPES, REAL_CRATES).run().unwrap_or_else(|errors| panic!("{errors}"));
}

fn assert_warned_as_marked(code: &str, dependencies: &[&str], flags: &[&str]) {
    let marked = code
        .lines()
        .zip(1..)
        .filter_map(|(line, number)| Some((number, line.split_once("// warns: ")?.1)));

    let flags = [flags, &["--error-format=short"]].concat();
    let checked = UserCrate::new(code, dependencies.iter().copied()).check(&flags);

    let messages = checked.unwrap_or_else(|errors| panic!("{errors}"));
    let warned = messages.lines().filter_map(|line| {
        let (number, message) = line.split_once("user.rs:")?.1.split_once(':').unwrap();
        let item = message.split('`').nth(1).unwrap_or(message);
        Some((number.parse::<u32>().unwrap(), item.rsplit("::").next().unwrap()))
    });
    let mut warned: Vec<_> = warned.collect();
    warned.sort_unstable();
    assert_eq!(warned, marked.collect::<Vec<_>>(), "{messages}");
}
