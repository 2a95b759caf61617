//! A program that uses another lock library, controlled by lines on its stdin.

use std::env;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::{Duration, Instant};

/// A running program, killed on drop.
pub(crate) struct Program {
    process: Child,
    input: ChildStdin,
    answers: Arc<Answers>,
}

/// The replies not yet read, each with the name of the thread that sent it.
#[derive(Default)]
struct Answers {
    lines: Mutex<Vec<(String, String)>>,
    came: Condvar,
}

impl Program {
    /// Starts the program and waits until it is ready.
    pub(crate) fn start(mut command: Command) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let (input, output) = (process.stdin.take().unwrap(), process.stdout.take().unwrap());
        let answers = Arc::new(Answers::default());
        let heard = Arc::clone(&answers);
        thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                if let Some((thread, answer)) = line.split_once(' ') {
                    heard.lines.lock().unwrap().push((thread.to_owned(), answer.to_owned()));
                    heard.came.notify_all();
                }
            }
        });
        let program = Self { process, input, answers };
        assert_eq!(program.answer("main"), "ready");
        program
    }

    /// Has a thread of the program do something: a verb, a key, and perhaps a number.
    pub(crate) fn tell(&mut self, thread: &str, order: &str) {
        writeln!(self.input, "{thread} {order}").and_then(|()| self.input.flush()).unwrap();
    }

    /// Waits for the next reply of `thread`.
    pub(crate) fn answer(&self, thread: &str) -> String {
        self.answer_within(thread, LONG).unwrap_or_else(|| panic!("{thread} does not answer"))
    }

    /// Waits up to `limit` for the next reply of `thread`.
    pub(crate) fn answer_within(&self, thread: &str, limit: Duration) -> Option<String> {
        let end = Instant::now() + limit;
        let mut lines = self.answers.lines.lock().unwrap();
        loop {
            if let Some(at) = lines.iter().position(|(name, _)| name == thread) {
                return Some(lines.remove(at).1);
            }
            let left = end.checked_duration_since(Instant::now())?;
            lines = self.answers.came.wait_timeout(lines, left).unwrap().0;
        }
    }

    pub(crate) fn ask(&mut self, thread: &str, order: &str) -> String {
        self.tell(thread, order);
        self.answer(thread)
    }

    /// SIGKILL.
    pub(crate) fn kill(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The command that runs the class `Peer`, with the class path in the environment `variable`.
pub(crate) fn java(variable: &str) -> Command {
    let mut java = Command::new("java");
    // The JVM runs for seconds only, too short for full optimisation to pay off.
    java.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp"]);
    java.arg(env::var_os(variable).expect("run by ./tests/peers/run")).arg("Peer");
    java
}

/// Longer than anything takes on a busy machine.
const LONG: Duration = Duration::from_mins(1);
