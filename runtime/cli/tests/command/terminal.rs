//! `distlock run` in a terminal: what is typed, stopped jobs, the terminal afterwards.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::num::NonZeroU16;
use std::os::fd::OwnedFd;
use std::process::Child;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use pty_process::Size;
use pty_process::blocking::{Command, open};
use rustix::process::{Pid, Signal, getpgid, kill_process, kill_process_group};

use crate::kit::{HEED, Place, code, until};

/// An interactive shell in a terminal of 24 lines and 80 columns.
pub(crate) struct Terminal {
    keyboard: File,
    screen: Arc<Mutex<vt100::Parser>>,
    shell: Child,
}

impl Terminal {
    pub(crate) fn open(place: &Place) -> Self {
        let (terminal, other_end) = open().unwrap();
        terminal.resize(Size::new(24, 80)).unwrap();
        let shell = Command::new("env")
            .args([HEED, "bash", "--norc", "--noprofile", "--noediting", "-i"])
            .envs(place.variables())
            .env("PS1", "> ")
            .env("TERM", "xterm")
            .current_dir(place.folder.path())
            .spawn(other_end)
            .unwrap();
        let keyboard = File::from(OwnedFd::from(terminal));
        let mut output = keyboard.try_clone().unwrap();
        let [lines, columns] = [24, 80].map(|number| NonZeroU16::new(number).unwrap());
        let screen = Arc::new(Mutex::new(vt100::Parser::new(lines, columns, 0)));
        let writing = Arc::clone(&screen);
        thread::spawn(move || {
            let mut bytes = [0; 4096];
            // The read fails once no process has the terminal open.
            while let Ok(length @ 1..) = output.read(&mut bytes) {
                writing.lock().unwrap().process(&bytes[..length]);
            }
        });
        let terminal = Self { keyboard, screen, shell };
        terminal.wait_for("> ");
        terminal
    }

    pub(crate) fn press(&self, keys: &str) {
        (&self.keyboard).write_all(keys.as_bytes()).unwrap();
    }

    /// Types a line.
    pub(crate) fn enter(&self, line: &str) {
        self.press(&format!("{line}\n"));
    }

    /// The current contents of the screen.
    pub(crate) fn text(&self) -> String {
        self.screen.lock().unwrap().screen().contents()
    }

    #[track_caller]
    pub(crate) fn wait_for(&self, text: &str) {
        let start = Instant::now();
        while !self.text().contains(text) {
            assert!(start.elapsed() < LIMIT, "no {text:?} in:\n{}", self.text());
            thread::sleep(Duration::from_millis(5));
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.shell.kill();
        let _ = self.shell.wait();
    }
}

const LIMIT: Duration = Duration::from_mins(1);
const CTRL_C: &str = "\x03";
const CTRL_Z: &str = "\x1a";

#[test]
fn command_reads_from_the_terminal_and_in_a_pipeline() {
    let place = Place::shared();
    let terminal = Terminal::open(&place);
    terminal.enter("distlock run $K -- sh -c 'echo up; read x </dev/tty; echo got $x'");
    terminal.wait_for("\nup");
    terminal.enter("this");
    terminal.wait_for("\ngot this");
    // All commands of a pipeline can read from the terminal.
    terminal
        .enter("distlock run $K -- echo one | sh -c 'read x; read y </dev/tty; echo $x and $y'");
    terminal.enter("two");
    terminal.wait_for("one and two");
}

#[test]
fn ctrl_c_counts_once_and_ends_loops() {
    let place = Place::shared();
    let terminal = Terminal::open(&place);
    terminal.enter("stty -g > before");
    let script =
        "trap \"echo int >> ints\" INT; echo > up; while [ ! -e end ]; do sleep 0.02; done; exit 3";
    terminal.enter(&format!("distlock run $K -- sh -c '{script}'; echo code $?"));
    place.wait_for("up");
    terminal.press(CTRL_C);
    place.wait_for("ints");
    fs::write(place.folder.path().join("end"), "").unwrap();
    terminal.wait_for("code 3");
    assert_eq!(place.read("ints"), "int\n");

    // A script only aborts if its command died of SIGINT. The command uses only builtins, since a
    // shell that is spawning a program may miss the key.
    let script =
        "for i in 1 2; do distlock run $K -- sh -c \"echo try $i; while :; do :; done\"; done";
    terminal.enter(&format!("bash -c '{script}'"));
    terminal.wait_for("try 1");
    terminal.press(CTRL_C);
    terminal.enter("echo code $?");
    terminal.wait_for("code 130");
    assert!(!terminal.text().contains("try 2"));
    terminal.enter("stty -g > after");
    place.wait_for("after");
    assert_eq!(place.read("after"), place.read("before"));
}

#[test]
#[ignore = "needs root on Linux, for a PID namespace: .ci/run network"]
fn ctrl_c_ends_the_first_process_of_a_container_with_130() {
    let place = Place::shared();
    let terminal = Terminal::open(&place);
    // As in a container, the first process leads a session of its own, which has the terminal.
    let container = "unshare --pid --fork --mount-proc setsid --ctty";
    let run = "distlock run $K -- sh -c 'echo > up; read x'";
    terminal.enter(&format!("({container} {run}; echo $? > code)"));
    place.wait_for("up");

    terminal.press(CTRL_C);

    place.wait_for("code");
    assert_eq!(place.read("code"), "130\n");
    assert!(place.is_free());
}

#[test]
fn terminal_is_as_before_a_command_that_was_stopped() {
    let place = Place::shared();
    let terminal = Terminal::open(&place);
    terminal.enter("stty -g > before");
    terminal.enter("distlock run $K -- sh -c 'stty -echo -icanon; echo > up; exec sleep 99'");
    place.wait_for("up");
    assert_eq!(code(&mut place.distlock("unlock --yes K")), 0);
    until("the shell is back", || terminal.text().lines().last() == Some("> "));
    terminal.enter("stty -g > after");
    place.wait_for("after");
    assert_eq!(place.read("after"), place.read("before"));
}

#[test]
fn ctrl_c_ends_the_waiting() {
    let place = Place::shared();
    let terminal = Terminal::open(&place);
    terminal.enter("distlock run $K -- sh -c 'echo > up; exec sleep 99' &");
    place.wait_for("up");
    terminal.enter("distlock run $K -- sh -c 'echo > wrong'");
    terminal.wait_for("waiting for");
    terminal.press(CTRL_C);
    terminal.enter("echo code $?");
    terminal.wait_for("code 130");
    terminal.enter("kill %1; wait; distlock run -n $K -- true; echo then $?");
    terminal.wait_for("then 0");
    assert_eq!(place.read("wrong"), "");
}

#[test]
fn stopped_job_keeps_its_lock() {
    let place = Place::shared();
    let terminal = Terminal::open(&place);
    let script = "while [ ! -e end ]; do date +%s%N > last; sleep 0.02; done; echo ended";
    terminal.enter(&format!("distlock run --lease 4s $K -- sh -c '{script}'"));
    place.wait_for("last");
    terminal.press(CTRL_Z);
    terminal.wait_for("Stopped");
    let last = place.read("last");
    let start = Instant::now();
    until("it would be lost", || {
        assert!(!place.is_free());
        start.elapsed() > Duration::from_secs(6)
    });
    assert_eq!(place.read("last"), last);
    terminal.enter("fg");
    until("it goes on", || place.read("last") != last);
    fs::write(place.folder.path().join("end"), "").unwrap();
    terminal.wait_for("\nended");
}

#[test]
fn stopped_job_that_lost_its_lock_does_not_go_on() {
    let place = Place::shared();
    let terminal = Terminal::open(&place);
    terminal.enter("distlock run $K -- sh -c 'while :; do date +%s%N > last; sleep 0.02; done'");
    place.wait_for("last");
    terminal.press(CTRL_Z);
    terminal.wait_for("Stopped");
    let last = place.read("last");
    terminal.enter("distlock unlock --yes $K; distlock run $K -- true; echo next $?");
    terminal.wait_for("next 0");
    terminal.enter("fg; echo code $?");
    terminal.wait_for("code 123");
    assert_eq!(place.read("last"), last);
}

/// Writes the time to the file `last` until the file `end` exists.
const COUNT: &str = "while [ ! -e end ]; do date +%s%N > last; sleep 0.02; done; echo ended";

/// Resumes the stopped job with `fg`, and waits until it runs.
fn goes_on(place: &Place, terminal: &Terminal) {
    let last = place.read("last");
    terminal.enter("fg");
    until("it goes on", || place.read("last") != last);
}

/// Lets the foreground job finish.
fn ends(place: &Place, terminal: &Terminal) {
    fs::write(place.folder.path().join("end"), "").unwrap();
    terminal.wait_for("\nended");
    terminal.enter("echo code $?");
    terminal.wait_for("code 0");
}

#[test]
fn command_that_stops_alone_stops_the_job() {
    let place = Place::shared();
    let terminal = Terminal::open(&place);
    terminal.enter(&format!("distlock run $K -- sh -c 'echo $$ > id; {COUNT}'"));
    place.wait_for("last");
    let id = Pid::from_raw(place.read("id").trim().parse().unwrap()).unwrap();
    kill_process(id, Signal::STOP).unwrap();
    terminal.wait_for("Stopped");
    goes_on(&place, &terminal);
    kill_process(id, Signal::STOP).unwrap();
    terminal.enter("echo code $?");
    terminal.wait_for("code 147");
    // Resuming only the command resumes the whole job.
    kill_process(id, Signal::CONT).unwrap();
    until("the job runs", || {
        terminal.enter("clear; jobs");
        thread::sleep(Duration::from_millis(100));
        terminal.text().contains("Running")
    });
    fs::write(place.folder.path().join("end"), "").unwrap();
    terminal.enter("wait; echo code $?");
    terminal.wait_for("code 0");
}

#[test]
fn whole_job_is_stopped_from_elsewhere() {
    let place = Place::shared();
    let terminal = Terminal::open(&place);
    terminal.enter(&format!("distlock run $K -- sh -c 'echo $$ > id; {COUNT}'"));
    place.wait_for("last");
    let id = Pid::from_raw(place.read("id").trim().parse().unwrap());
    let group = getpgid(id).unwrap();
    for turn in 1..=10 {
        kill_process_group(group, Signal::STOP).unwrap();
        terminal.enter(&format!("echo turn {turn}, code $?"));
        terminal.wait_for(&format!("turn {turn}, code 147"));
        goes_on(&place, &terminal);
    }
    ends(&place, &terminal);
}

#[test]
fn command_may_put_the_terminal_in_order_before_it_stops() {
    let place = Place::shared();
    let terminal = Terminal::open(&place);
    // The script handles SIGTSTP like a line editor. It uses only builtins, since Ctrl-Z would stop
    // child processes at once.
    let script =
        "trap 'echo > tidying; while [ ! -e tidy ]; do :; done; kill -STOP $$; echo > back' TSTP
        echo > up; while [ ! -e end ]; do :; done; echo ended";
    fs::write(place.folder.path().join("script"), script).unwrap();
    terminal.enter("distlock run $K -- sh script");
    place.wait_for("up");
    terminal.press(CTRL_Z);
    place.wait_for("tidying");
    terminal.enter("echo > shell");
    let start = Instant::now();
    until("a shell would have done it", || {
        assert_eq!(place.read("shell"), "", "the shell has the terminal already");
        start.elapsed() > Duration::from_secs(2)
    });
    fs::write(place.folder.path().join("tidy"), "").unwrap();
    place.wait_for("shell");
    assert_eq!(place.read("back"), "");
    terminal.enter("fg");
    place.wait_for("back");
    ends(&place, &terminal);
}

#[test]
fn stopped_and_continued_by_turns() {
    let place = Place::shared();
    let terminal = Terminal::open(&place);
    terminal.enter(&format!("distlock run $K -- sh -c '{COUNT}'"));
    place.wait_for("last");
    for turn in 1..=20 {
        terminal.press(CTRL_Z);
        terminal.enter(&format!("echo code $? in turn {turn}"));
        // Code 148 tells a shell that Ctrl-Z was typed, so it leaves its loop.
        terminal.wait_for(&format!("code 148 in turn {turn}"));
        goes_on(&place, &terminal);
    }
    ends(&place, &terminal);
}

#[test]
fn interactive_shell_works_under_a_lock() {
    let place = Place::shared();
    let terminal = Terminal::open(&place);
    terminal.enter("distlock run $K -- env 'PS1=inner> ' bash --norc --noprofile --noediting -i");
    // Use only builtins, as above.
    terminal.enter("sh -c 'while :; do echo > up; done'");
    place.wait_for("up");
    terminal.press(CTRL_Z);
    terminal.wait_for("Stopped");
    terminal.enter("suspend");
    until("the outer shell is back", || terminal.text().lines().last() == Some("> "));
    terminal.enter("fg");
    // The inner shell's job resumes in the foreground too.
    fs::remove_file(place.folder.path().join("up")).unwrap();
    terminal.enter("fg");
    place.wait_for("up");
    terminal.press(CTRL_C);
    terminal.enter("echo back $?");
    terminal.wait_for("back 130");
    terminal.enter("exit 6");
    terminal.enter("echo code $?");
    terminal.wait_for("code 6");
}
