//! Temporary folders for the files of servers.

use tempfile::TempDir;

use super::storage;

/// Creates a folder that is removed on drop.
pub fn server_folder() -> TempDir {
    let folder = TempDir::with_prefix_in("distlock-server-", storage::parent());
    folder.expect("a temporary folder")
}
