//! The example of a user's own store, in several processes, of which a holder is killed.

use testkit::{code_block_with, example};

#[test]
fn sqlite_store_prints_what_its_docs_show() {
    let output = example("sqlite_store").output().unwrap();

    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
    let docs = include_str!("../../examples/sqlite_store/main.rs").replace("//! ", "");
    assert_eq!(said, code_block_with(&docs, "keeps its promises"));
}
