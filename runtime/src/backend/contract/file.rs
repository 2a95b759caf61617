//! The `TestStore` for the file store.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::TestStore;
use crate::backend::Backend;
use crate::backend::file::FileBackend;
use crate::backend::file::tests::TestFolder;

impl TestStore for TestFolder {
    fn backend(&self) -> Arc<dyn Backend> {
        Arc::new(FileBackend::new(self.path().to_owned()))
    }

    fn get(&self, key: &str) -> Option<String> {
        // The second line of a lock's file is its key.
        let held =
            locks(self.path()).filter(|path| path.extension().is_some_and(|end| end == "lock"));
        let texts = held.filter_map(|path| fs::read_to_string(path).ok());
        let owner = |text: String| {
            let (owner, rest) = text.split_once('\n')?;
            (rest.strip_suffix('\n') == Some(key)).then(|| owner.to_owned())
        };
        texts.filter_map(owner).next()
    }

    fn is_empty(&self) -> bool {
        locks(self.path()).next().is_none()
    }
}

/// The files of holders and waiters.
fn locks(folder: &Path) -> impl Iterator<Item = PathBuf> {
    let files = fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path());
    files.filter(|path| path.extension().is_some())
}
