//! Records the commands that clients send to a server, using `MONITOR`.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use super::eventually::unique_key;
use super::redis_server::RedisServer;

/// A log of the commands that clients send to a server. Commands inside scripts are left out, and so
/// are the heartbeats of subscribers, which can fall between any two marks.
///
/// It lasts until it is dropped or the server ends. Its methods block for about a round trip and need
/// no async runtime.
#[derive(Debug)]
pub struct CommandLog {
    seen: Arc<Seen>,
    monitor: TcpStream,
    /// The connection on which `mark` sends its `ECHO`.
    marker: Mutex<TcpStream>,
}

/// A moment in the log.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Mark(usize);

#[derive(Debug, Default)]
struct Seen {
    commands: Mutex<Vec<String>>,
    more: Condvar,
}

impl CommandLog {
    /// Starts logging. Every command sent after this call is recorded.
    pub fn start(server: &RedisServer) -> Self {
        let connect = || TcpStream::connect(server.address()).expect("the server runs");
        let mut monitor = connect();
        monitor.write_all(b"MONITOR\r\n").expect("the server runs");
        let mut lines = BufReader::new(monitor.try_clone().expect("a socket"));
        let mut first = String::new();
        lines.read_line(&mut first).expect("the server runs");
        assert_eq!(first, "+OK\r\n", "MONITOR was refused");
        let seen = Arc::new(Seen::default());
        let for_thread = Arc::clone(&seen);
        thread::spawn(move || {
            // Invalid UTF-8 would silently end the log, but `MONITOR` escapes its output.
            let mut line = String::new();
            while lines.read_line(&mut line).is_ok_and(|length| length > 0) {
                if let Some(command) = command_of_client(line.trim_end())
                    && !is_heartbeat(&command)
                {
                    for_thread.commands().push(command);
                    for_thread.more.notify_all();
                }
                line.clear();
            }
        });
        Self { seen, monitor, marker: Mutex::new(connect()) }
    }

    /// Marks the current position: every command that the server has run so far precedes the mark.
    pub fn mark(&self) -> Mark {
        let name = unique_key("mark");
        let request = format!("ECHO {name}\r\n");
        self.marker.lock().unwrap().write_all(request.as_bytes()).expect("the server runs");
        let is_mark = |command: &String| command.starts_with("ECHO ") && command.ends_with(&name);
        let index = self.wait("the mark", |commands| commands.iter().rposition(is_mark));
        Mark(index + 1)
    }

    /// The commands since `mark`, each with its arguments joined by blanks, in the order in which the
    /// server ran them.
    pub fn since(&self, mark: Mark) -> Vec<String> {
        self.between(mark, self.mark())
    }

    /// The commands between two marks.
    pub fn between(&self, start: Mark, end: Mark) -> Vec<String> {
        let commands = self.seen.commands();
        commands[start.0..end.0].iter().filter(|command| !is_any_mark(command)).cloned().collect()
    }

    /// Whether any command so far matches `is_it`, which gets its words joined by spaces.
    pub fn has(&self, is_it: impl Fn(&str) -> bool) -> bool {
        // Search backwards: callers often look for the latest command.
        self.seen.commands().iter().rev().any(|command| is_it(command))
    }

    /// Waits until a command after `mark` begins with `start`, such as `"EVALSHA"`.
    pub fn wait_for(&self, mark: Mark, start: &str) -> String {
        self.wait(start, |commands| {
            commands[mark.0..].iter().find(|command| command.starts_with(start)).cloned()
        })
    }

    fn wait<T>(&self, what: &str, find: impl Fn(&[String]) -> Option<T>) -> T {
        let start = Instant::now();
        let mut commands = self.seen.commands();
        loop {
            if let Some(found) = find(&commands) {
                return found;
            }
            let left = LIMIT.checked_sub(start.elapsed());
            let left = left.unwrap_or_else(|| panic!("not seen within {LIMIT:?}: {what}"));
            commands = self.seen.more.wait_timeout(commands, left).unwrap().0;
        }
    }
}

impl Drop for CommandLog {
    fn drop(&mut self) {
        // Ends the thread that reads.
        let _ = self.monitor.shutdown(std::net::Shutdown::Both);
    }
}

impl Seen {
    fn commands(&self) -> MutexGuard<'_, Vec<String>> {
        self.commands.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

/// Parses `+1700000000.123456 [0 127.0.0.1:1234] "SET" "a key" "1"`. Returns `None` for a command
/// that a script ran.
fn command_of_client(line: &str) -> Option<String> {
    let (_, rest) = line.split_once('[')?;
    let (client, rest) = rest.split_once("] ")?;
    if client.split_whitespace().nth(1) == Some("lua") {
        return None;
    }
    let mut words: Vec<String> = Vec::new();
    let mut inside = false;
    let mut characters = rest.chars();
    while let Some(character) = characters.next() {
        match (inside, character) {
            (false, '"') => {
                inside = true;
                words.push(String::new());
            }
            (true, '"') => inside = false,
            (true, character) => {
                let word = words.last_mut().expect("pushed at the opening quote");
                match character {
                    '\\' => unescape(&mut characters, word),
                    character => word.push(character),
                }
            }
            (false, _) => {}
        }
    }
    if let Some(command) = words.first_mut() {
        command.make_ascii_uppercase();
    }
    Some(words.join(" "))
}

fn unescape(characters: &mut std::str::Chars<'_>, word: &mut String) {
    match characters.next() {
        Some('n') => word.push('\n'),
        Some('r') => word.push('\r'),
        Some('t') => word.push('\t'),
        // Bytes that are not printable ASCII stay escaped: `\xc3`.
        Some('x') => word.push_str("\\x"),
        Some(other) => word.push(other),
        None => {}
    }
}

/// A heartbeat subscribes to a single channel or pattern.
fn is_heartbeat(command: &str) -> bool {
    matches!(command.split(' ').collect::<Vec<_>>()[..], ["SUBSCRIBE" | "PSUBSCRIBE", _])
}

fn is_any_mark(command: &str) -> bool {
    command.starts_with("ECHO mark:")
}

const LIMIT: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_clients_are_read_and_those_of_scripts_skipped() {
        let read = |line| command_of_client(line);
        assert_eq!(
            read(r#"+1.2 [0 127.0.0.1:1] "set" "a \"b\"" "\\ \xc3""#).as_deref(),
            Some(r#"SET a "b" \ \xc3"#)
        );
        assert_eq!(read(r#"+1.2 [0 lua] "get" "a""#), None);
    }
}
