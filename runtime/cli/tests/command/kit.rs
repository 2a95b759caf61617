//! Helpers to start the command and wait for its effects.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use testkit::RedisServer;

/// A store, a folder for what commands write, and a key that no other test has.
pub(crate) struct Place {
    pub(crate) server: Arc<RedisServer>,
    pub(crate) folder: TempDir,
    pub(crate) key: String,
}

impl Place {
    /// Uses the server that all tests share.
    pub(crate) fn shared() -> Self {
        Self::on(RedisServer::shared())
    }

    /// Starts a separate server, which the test may stop.
    pub(crate) fn alone() -> Self {
        Self::on(Arc::new(RedisServer::start()))
    }

    fn on(server: Arc<RedisServer>) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let key = format!("job:{}", NEXT.fetch_add(1, Ordering::Relaxed));
        Self { server, folder: TempDir::new().unwrap(), key }
    }

    /// `distlock` with these arguments. `K` stands for the key.
    pub(crate) fn distlock(&self, words: &str) -> Command {
        let mut command = heeding_signals(PROGRAM);
        command.args(words.split_whitespace().map(|word| word.replace('K', &self.key)));
        self.prepare(&mut command);
        command
    }

    /// `distlock run` with these options, and a script for the command.
    pub(crate) fn run(&self, options: &str, script: &str) -> Command {
        let mut command = self.distlock(&format!("run {options} K"));
        command.args(["--", "sh", "-c", script]);
        command
    }

    /// A shell in which `distlock` is found, and `$K` is the key.
    pub(crate) fn shell(&self, script: &str) -> Command {
        let mut command = heeding_signals("sh");
        command.args(["-c", script]);
        self.prepare(&mut command);
        command
    }

    fn prepare(&self, command: &mut Command) {
        // The developer's own settings could lead `distlock`, `psql` or `redis-cli` to another server.
        for prefix in ["DISTLOCK_", "PG", "REDISCLI_"] {
            testkit::remove_variables(command, prefix);
        }
        command.envs(self.variables()).current_dir(self.folder.path()).stdin(Stdio::null());
    }

    pub(crate) fn variables(&self) -> [(&'static str, String); 3] {
        let programs = PathBuf::from(PROGRAM).parent().unwrap().display().to_string();
        let path = format!("{programs}:{}", std::env::var("PATH").unwrap());
        [("DISTLOCK_URL", self.server.url()), ("K", self.key.clone()), ("PATH", path)]
    }

    /// Reads a file in the test's folder. Empty if it does not exist yet.
    pub(crate) fn read(&self, file: &str) -> String {
        fs::read_to_string(self.folder.path().join(file)).unwrap_or_default()
    }

    pub(crate) fn wait_for(&self, file: &str) {
        until(&format!("{file} is there"), || !self.read(file).is_empty());
    }

    /// Whether exactly one caller is queued.
    pub(crate) fn is_waited_for(&self) -> bool {
        let status = output(&mut self.distlock("inspect --json K"));
        text(&status.stdout).contains("\"waiting_total\":1")
    }

    /// Whether a second caller gets the lock at this moment.
    pub(crate) fn is_free(&self) -> bool {
        code(&mut self.distlock("run -n K -- true")) == 0
    }
}

/// Runs `program` with the default handling of terminal signals. They would be ignored if the tests
/// run under `nohup` or in the background of a script.
fn heeding_signals(program: &str) -> Command {
    let mut command = Command::new("env");
    command.args([HEED, program]);
    command
}

/// The `env` option that resets the terminal signals to their defaults.
pub(crate) const HEED: &str = "--default-signal=HUP,INT,QUIT";

/// A running `distlock`, which ends with the test.
pub(crate) struct Running(pub(crate) Child);

impl Running {
    pub(crate) fn start(command: &mut Command) -> Self {
        Self(command.spawn().unwrap())
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
    }

    /// Waits for the process to exit, and returns its exit code.
    pub(crate) fn code(&mut self) -> i32 {
        until("it ends", || self.0.try_wait().unwrap().is_some());
        self.0.wait().unwrap().code().expect("no signal")
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The id of a process that has been waited for may belong to another one by now.
        if !matches!(self.0.try_wait(), Ok(None)) {
            return;
        }
        let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        let start = Instant::now();
        while matches!(self.0.try_wait(), Ok(None)) {
            if start.elapsed() > LIMIT {
                let _ = self.0.kill();
                let _ = self.0.wait();
                // A second panic would abort all tests.
                assert!(thread::panicking(), "in vain: it ends after SIGTERM");
                return;
            }
            thread::sleep(Duration::from_millis(5));
        }
    }
}

pub(crate) fn code(command: &mut Command) -> i32 {
    output(command).status.code().expect("no signal")
}

pub(crate) fn output(command: &mut Command) -> Output {
    command.output().unwrap()
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The findings of `doctor`, each as `state what: text`, and with its remedy.
pub(crate) fn findings(url: &str) -> Vec<(String, String)> {
    let output = output(Place::shared().distlock("doctor --json").env("DISTLOCK_URL", url));
    assert_eq!(text(&output.stderr), "");
    let finding = |line: &str| {
        let json: serde_json::Value = serde_json::from_str(line).unwrap();
        let [state, what, text, remedy] =
            ["state", "what", "text", "mend"].map(|field| json[field].as_str().unwrap_or_default());
        (format!("{state} {what}: {text}"), remedy.to_owned())
    };
    text(&output.stdout).lines().map(finding).collect()
}

/// The remedy of the finding that begins with `start`.
#[track_caller]
pub(crate) fn remedy<'a>(findings: &'a [(String, String)], start: &str) -> &'a str {
    let found = findings.iter().find(|(finding, _)| finding.starts_with(start));
    &found.unwrap_or_else(|| panic!("no {start:?} in {findings:#?}")).1
}

/// Runs each `redis-cli` and `psql` command that `doctor` has printed, unchanged and as the
/// administrator. Returns how many there were.
#[track_caller]
pub(crate) fn run_printed_commands(said: &str) -> usize {
    let remedies = said.lines().filter_map(|line| line.trim().strip_prefix("to fix:"));
    let is_command = |it: &&str| it.starts_with("redis-cli ") || it.starts_with("psql ");
    let commands: Vec<_> = remedies.map(str::trim).filter(is_command).collect();
    for command in &commands {
        // Without an address, it would go to a server that is not the test's.
        assert!(command.contains(" -h ") || command.contains(" -s "), "no address in: {command}");
        let output = output(Place::shared().shell(command).env("PGUSER", "postgres"));
        assert!(output.status.success(), "{command}: {output:?}");
    }
    commands.len()
}

/// Waits for a condition.
#[track_caller]
pub(crate) fn until(what: &str, condition: impl FnMut() -> bool) {
    testkit::eventually_blocking(what, LIMIT, condition);
}

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_distlock");

/// Far longer than the busiest machine takes.
const LIMIT: Duration = Duration::from_mins(1);
