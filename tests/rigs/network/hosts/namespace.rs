//! A network namespace, and commands that run inside it.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;
use std::{env, fmt, fs};

use super::cleanup::Cleanup;

#[derive(Clone)]
pub(super) struct Namespace(String);

impl Namespace {
    pub(super) fn create(name: String, cleanup: &Cleanup) -> Self {
        cleanup.register(&name);
        output_of(Command::new("ip").args(["netns", "add", &name]));
        Self(name)
    }

    /// A command inside this namespace. It inherits only `PATH`, so that no proxy, locale or store
    /// of the developer's shell applies.
    pub(super) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.0]).arg(program);
        command.env_clear().envs(env::var_os("PATH").map(|path| ("PATH", path)));
        command
    }

    pub(super) fn ip(&self, arguments: &str) {
        output_of(Command::new("ip").args(["-netns", &self.0]).args(arguments.split(' ')));
    }

    /// Applies `script` atomically, and returns what it prints.
    pub(super) fn nft(&self, script: &str) -> String {
        output_of(self.command("nft").arg(script))
    }

    /// Writes a file that `ip netns exec` shows to its command in place of `/etc/{name}`.
    pub(super) fn replace_in_etc(&self, name: &str, text: &str) {
        let folder = Path::new("/etc/netns").join(&self.0);
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join(name), text).unwrap();
    }
}

impl fmt::Display for Namespace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Runs a command that must succeed.
pub(super) fn output_of(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
