//! The recipes compile in a crate of edition 2021 that has only the dependencies that their page names.
//!
//! rustc gets the libraries that the workspace has built, so a missing Cargo feature goes unnoticed.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use serde_json::Value;
use testkit::repository;

use crate::pages::{FENCING, RECIPES, STOCK, blocks};

#[test]
fn recipes_compile_with_the_dependencies_that_their_page_names() {
    let artifacts = artifacts();
    let [stock, service, main] = blocks(STOCK, "rust").try_into().unwrap();
    let [cart, in_redis, cache, payment, rerun, consumer] =
        blocks(RECIPES, "rust").try_into().unwrap();
    let shop_needs = blocks(STOCK, "toml").concat();
    let [redis_needs, consumer_needs] = blocks(RECIPES, "toml").try_into().unwrap();
    let shop = |modules: &[String]| {
        let main = main.replace("mod stock;", &format!("mod stock {{ {stock} }}"));
        main.replace("mod service;", &format!("mod service {{ {service} }}")) + &as_modules(modules)
    };
    let page = |name: &str| {
        let page = format!("runtime/docs/{name}.md");
        let languages = ["rust", "rust,no_run", "rust,ignore"];
        as_modules(&languages.map(|language| blocks(&page, language)).concat())
    };
    let fenced = blocks(FENCING, "rust").concat();

    let crates = [
        ("shop", shop(&[cart, cache, payment, rerun, fenced]), shop_needs.clone()),
        ("stock in Redis", shop(&[in_redis]), shop_needs + &redis_needs),
        ("consumer", consumer, consumer_needs),
        ("by-hand", page("by-hand"), "distlock".to_owned()),
        ("coming-from", page("coming-from"), "distlock\ntokio".to_owned()),
        ("jobs", page("jobs"), "distlock\ntokio".to_owned()),
        ("leader", page("leader"), "axum\ndistlock\ntokio".to_owned()),
        (
            "two servers",
            include_str!("printed/two_servers.rs").into(),
            "axum\ndistlock\ntokio".into(),
        ),
    ];

    // Cargo may give each library a folder of its own.
    let folders: BTreeSet<_> = files(&artifacts).filter_map(Path::parent).collect();

    for (name, code, dependencies) in crates {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("lib.rs"), code).unwrap();
        let mut rustc = Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
        rustc.args(["--edition=2021", "--crate-type=lib", "--emit=metadata", "--allow=dead_code"]);
        rustc.arg(folder.path().join("lib.rs")).arg("--out-dir").arg(folder.path());
        for line in dependencies.lines() {
            let dependency = line.split(' ').next().unwrap().replace('-', "_");
            let file = library(&artifacts, &dependency);
            rustc.arg(format!("--extern={dependency}={}", file.display()));
        }
        rustc.args(folders.iter().map(|folder| format!("-Ldependency={}", folder.display())));
        let output = rustc.output().unwrap();
        assert!(output.status.success(), "{name}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

fn as_modules(blocks: &[String]) -> String {
    let modules = blocks.iter().enumerate().map(|(n, code)| format!("mod block_{n} {{\n{code}}}"));
    modules.collect::<Vec<_>>().join("\n")
}

/// What cargo reports about the dependencies of this package, which `tests/run --all` has built.
fn artifacts() -> Vec<Value> {
    let mut cargo = Command::new(env!("CARGO"));
    // Not this program, which cargo could replace while other tests start it as their child.
    cargo.args(["test", "--no-run", "--workspace", "--all-features", "--test=examples"]);
    cargo.args(["--quiet", "--message-format=json-render-diagnostics"]);
    // Cargo has set these for the test. Build scripts that watch them would run again.
    testkit::remove_variables(&mut cargo, "CARGO_PKG_");
    testkit::remove_variables(&mut cargo, "CARGO_MANIFEST_");
    let output = cargo.current_dir(repository()).stderr(Stdio::inherit()).output().unwrap();
    assert!(output.status.success(), "{cargo:?} failed");
    serde_json::Deserializer::from_slice(&output.stdout).into_iter().map(Result::unwrap).collect()
}

/// The metadata of the library `name`.
fn library(artifacts: &[Value], name: &str) -> PathBuf {
    let named = artifacts.iter().filter(|artifact| artifact["target"]["name"] == name);
    let files: Vec<_> =
        files(named).filter(|file| file.extension().is_some_and(|it| it == "rmeta")).collect();
    let [file] = files[..] else { panic!("expected one build of {name}: {files:?}") };
    file.to_owned()
}

/// The files that cargo has built for `artifacts`.
fn files<'a>(artifacts: impl IntoIterator<Item = &'a Value>) -> impl Iterator<Item = &'a Path> {
    let files = artifacts.into_iter().filter_map(|artifact| artifact["filenames"].as_array());
    files.flatten().map(|file| Path::new(file.as_str().unwrap()))
}
