//! Layers of the runtime: each file imports from its own layer and from layers below, never upward, and in no
//! published crate do files import each other in circles.
//!
//! The test reads the paths that start with `crate`, `super`, `self` or the name of a child module. Code for
//! tests is left out: it may use the whole library. The model of the protocol is checked all the same.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// The layers, from the top down.
const LAYERS: &[&[&str]] = &[
    &["lib", "__private", "guide"],
    &["layer"],
    &["testing"],
    &["page"],
    &["survey"],
    &["duty"],
    &["client"],
    &["call"],
    &["scope"],
    &["hold"],
    &["driver"],
    &["state"],
    &["observe"],
    &["lease"],
    &["protocol"],
    &["backend"],
    &["error", "fencing", "key", "options"],
    &["util"],
];

#[test]
fn layers_import_downwards_only() {
    let files = Files::read("runtime/src");
    let mut upward = Vec::new();
    for (file, imports) in &files.imports {
        for import in imports {
            if layer(import) < layer(file) {
                upward.push(format!("{file} imports {import}"));
            }
        }
    }
    assert!(upward.is_empty(), "imports from a layer above:\n{}", upward.join("\n"));
}

#[test]
fn code_that_holds_and_waits_knows_only_the_interface_of_stores() {
    let files = Files::read("runtime/src");
    let is_interface =
        |module: &str| module == "backend" || module.starts_with("backend::interface");
    let mut beyond = Vec::new();
    for (file, imports) in &files.imports {
        // The model checks the protocol against the memory store.
        let is_core = (layer("call")..=layer("protocol")).contains(&layer(file))
            && !file.starts_with("protocol::model");
        // Otherwise a re-export could pass a store on.
        if is_core || is_interface(file) {
            let stores = imports.iter().filter(|it| it.starts_with("backend") && !is_interface(it));
            beyond.extend(stores.map(|import| format!("{file} imports {import}")));
        }
    }
    assert!(beyond.is_empty(), "imports of a store or of the toolkit:\n{}", beyond.join("\n"));
}

#[test]
fn files_do_not_import_each_other_in_circles() {
    for folder in ["runtime/src", "runtime/cli/src", "runtime/template/src", "macros/src"] {
        let circles = Files::read(folder).circles();
        assert!(circles.is_empty(), "files in {folder} that import each other: {circles:#?}");
    }
}

/// `.ci/run mutex_order` sees only the mutex of `util/mutex.rs`.
#[test]
fn mutexes_of_std_are_used_only_through_our_own() {
    let is_lock = |path: &Vec<String>| {
        // An import of the module `sync` counts too, since any lock could be named through it.
        let path = path.join("::");
        ["sync", "sync::Mutex", "sync::RwLock"]
            .iter()
            .any(|it| path.ends_with(&format!("std::{it}")))
    };
    let files = Files::read("runtime/src");
    let users = files.paths.iter().filter(|(_, paths)| paths.iter().any(is_lock));
    let users: Vec<_> = users.map(|(file, _)| file.as_str()).collect();
    // `io_task` only tries to lock its mutex, so no thread can be stuck at it.
    assert_eq!(users, ["backend::redis::connection::io_task", "util::mutex", "util::mutex_order"]);
}

/// The index of `module`'s layer in `LAYERS`.
fn layer(module: &str) -> usize {
    let first = module.split("::").next().unwrap_or_default();
    LAYERS.iter().position(|layers| layers.contains(&first)).unwrap_or_else(|| {
        panic!("{module} is in no layer: name its layer in tests/repository/architecture.rs and runtime/ARCHITECTURE.md")
    })
}

/// The modules that have a file of their own, each with those that it imports.
struct Files {
    imports: BTreeMap<String, BTreeSet<String>>,
    /// All paths that each names. A path into another crate follows the module's own.
    paths: BTreeMap<String, Vec<Vec<String>>>,
}

impl Files {
    fn read(folder: &str) -> Self {
        let root = testkit::repository().join(folder);
        let mut paths = Vec::new();
        collect(&root, &mut paths);
        let sources: BTreeMap<String, TokenStream> = paths
            .iter()
            .map(|path| {
                let text = fs::read_to_string(path).unwrap();
                let tokens = text.parse().unwrap_or_else(|error| panic!("{path:?}: {error}"));
                (module_of(path.strip_prefix(&root).unwrap()), tokens)
            })
            .collect();
        let paths: BTreeMap<_, _> = sources
            .iter()
            .map(|(module, tokens)| {
                let mut paths = Vec::new();
                let place =
                    if module == "lib" || module == "main" { Vec::new() } else { split(module) };
                find_paths(tokens.clone(), &place, &mut paths);
                (module.clone(), paths)
            })
            .collect();
        let imports = paths
            .iter()
            .map(|(module, paths)| {
                let imported = paths.iter().filter_map(|path| file_of(path, &sources));
                (module.clone(), imported.filter(|import| import != module).collect())
            })
            .collect();
        Self { imports, paths }
    }

    /// The import cycles: the strongly connected components with more than one file.
    fn circles(&self) -> BTreeSet<BTreeSet<String>> {
        let reached: BTreeMap<&String, BTreeSet<&String>> =
            self.imports.keys().map(|file| (file, self.reachable(file))).collect();
        let circle_of = |file| {
            let both_ways = |other: &&&String| reached[**other].contains(file);
            reached[file].iter().filter(both_ways).map(|other| (*other).clone()).collect()
        };
        reached
            .keys()
            .map(|file| circle_of(*file))
            .filter(|circle: &BTreeSet<_>| circle.len() > 1)
            .collect()
    }

    fn reachable<'a>(&'a self, file: &'a String) -> BTreeSet<&'a String> {
        let mut reached = BTreeSet::new();
        let mut open = vec![file];
        while let Some(file) = open.pop() {
            let imports = self.imports[file].iter();
            open.extend(imports.filter(|import| reached.insert(*import)));
        }
        reached
    }
}

/// Source files, without those that only tests use.
fn collect(folder: &Path, paths: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        if FOR_TESTS.contains(&name) {
            continue;
        }
        if path.is_dir() {
            collect(&path, paths);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            paths.push(path);
        }
    }
}

const FOR_TESTS: &[&str] = &["contract", "tests"];

fn module_of(path: &Path) -> String {
    let path = path.with_extension("");
    let mut parts: Vec<_> = path.iter().map(|part| part.to_str().unwrap()).collect();
    if parts.last() == Some(&"mod") {
        parts.pop();
    }
    if parts == ["private"] {
        parts = vec!["__private"];
    }
    parts.join("::")
}

fn split(path: &str) -> Vec<String> {
    path.split("::").map(str::to_owned).collect()
}

/// The module file that holds the item at `path`. `None` for items that `lib.rs` defines or
/// re-exports: only docs use such paths.
fn file_of(path: &[String], sources: &BTreeMap<String, TokenStream>) -> Option<String> {
    (1..=path.len())
        .rev()
        .map(|length| path[..length].join("::"))
        .find(|module| sources.contains_key(module))
}

/// Adds each path in `tokens` that starts at the crate, at a parent, at the module `place` or at a child.
fn find_paths(tokens: TokenStream, place: &[String], paths: &mut Vec<Vec<String>>) {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    let mut at = 0;
    while at < tokens.len() {
        match &tokens[at] {
            // Skip a test-only item, up to its block or semicolon.
            TokenTree::Punct(hash) if hash.as_char() == '#' && is_for_tests(tokens.get(at + 1)) => {
                at += 2;
                while !ends_item(&tokens[at]) {
                    at += 1;
                }
            }
            TokenTree::Ident(first) if !follows_colon(&tokens, at) => {
                let start = match first.to_string().as_str() {
                    "crate" => Some(Vec::new()),
                    "self" => Some(place.to_vec()),
                    "super" => Some(place[..place.len().saturating_sub(1)].to_vec()),
                    _ if follows_pub_use(&tokens, at) => None,
                    // It may be a child. Any other name leads back to this file.
                    name => Some([place, &[name.to_owned()]].concat()),
                };
                if let Some(start) = start
                    && is_path_separator(&tokens[at + 1..])
                {
                    at = follow(&tokens, at + 3, start, paths);
                    continue;
                }
            }
            TokenTree::Group(group) => find_paths(group.stream(), place, paths),
            _ => {}
        }
        at += 1;
    }
}

/// Parses one path, including a `{...}` tree, into `paths`. Returns the index where it ends in
/// `tokens`.
fn follow(
    tokens: &[TokenTree],
    mut at: usize,
    mut path: Vec<String>,
    paths: &mut Vec<Vec<String>>,
) -> usize {
    loop {
        match tokens.get(at) {
            Some(TokenTree::Ident(part)) if part == "super" => drop(path.pop()),
            Some(TokenTree::Ident(part)) if part == "self" => {}
            Some(TokenTree::Ident(part)) => path.push(part.to_string()),
            Some(TokenTree::Group(group)) if group.delimiter() == Delimiter::Brace => {
                let tokens: Vec<TokenTree> = group.stream().into_iter().collect();
                for branch in tokens.split(
                    |token| matches!(token, TokenTree::Punct(comma) if comma.as_char() == ','),
                ) {
                    follow(branch, 0, path.clone(), paths);
                }
                return at + 1;
            }
            _ => {
                paths.push(path);
                return at;
            }
        }
        at += 1;
        if !is_path_separator(&tokens[at.min(tokens.len())..]) {
            paths.push(path);
            return at;
        }
        at += 2;
    }
}

fn is_path_separator(tokens: &[TokenTree]) -> bool {
    let is_colon =
        |token: &TokenTree| matches!(token, TokenTree::Punct(colon) if colon.as_char() == ':');
    tokens.len() > 1 && tokens[..2].iter().all(is_colon)
}

fn follows_colon(tokens: &[TokenTree], at: usize) -> bool {
    at > 1 && is_path_separator(&tokens[at - 2..])
}

/// A module that only re-exports an item of its child does not depend on it.
fn follows_pub_use(tokens: &[TokenTree], at: usize) -> bool {
    matches!(&tokens[..at], [.., TokenTree::Ident(a), TokenTree::Ident(b)] if a == "pub" && b == "use")
}

fn is_for_tests(attribute: Option<&TokenTree>) -> bool {
    matches!(attribute, Some(TokenTree::Group(group)) if group.stream().to_string().replace(' ', "") == "cfg(test)")
}

fn ends_item(token: &TokenTree) -> bool {
    match token {
        TokenTree::Group(group) => group.delimiter() == Delimiter::Brace,
        TokenTree::Punct(semicolon) => semicolon.as_char() == ';',
        _ => false,
    }
}
