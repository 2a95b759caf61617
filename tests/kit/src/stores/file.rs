//! Locks in files: a new folder for each test.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use distlock::LockClient;
use distlock::settings::LockClientBuilder;
use tempfile::TempDir;

use super::super::server_folder;
use super::{OtherStore, Store};

#[derive(Debug)]
struct LockFolder(TempDir);

impl Store {
    pub fn file() -> Self {
        // Each held lock is an open file.
        crate::machine::allow_many_open_files();
        Self::Other(Arc::new(LockFolder(server_folder())))
    }
}

impl LockFolder {
    /// The files for `key` with the extension `ending`, each with its owner.
    fn files(&self, key: &str, ending: &str) -> Vec<(PathBuf, String)> {
        let files = fs::read_dir(self.0.path()).unwrap().map(|entry| entry.unwrap().path());
        let files = files.filter(|path| path.extension().is_some_and(|end| end == ending));
        let named = files.filter_map(|path| {
            // The file may have been removed since it was listed.
            let text = fs::read_to_string(&path).ok()?;
            let (owner, rest) = text.split_once('\n')?;
            (rest.strip_suffix('\n') == Some(key)).then(|| (path, owner.to_owned()))
        });
        named.collect()
    }
}

#[async_trait]
impl OtherStore for LockFolder {
    fn builder(&self) -> LockClientBuilder {
        LockClient::builder().url(format!("file://{}", self.0.path().display()))
    }

    async fn owner_of(&self, key: &str) -> Option<String> {
        self.files(key, "lock").pop().map(|(_, owner)| owner)
    }

    async fn remove(&self, key: &str) {
        for (path, _) in self.files(key, "lock") {
            fs::remove_file(path).unwrap();
        }
    }

    async fn waiting(&self, key: &str) -> usize {
        self.files(key, "next").len()
    }
}
