//! The process tree of this machine.

use std::fmt::Display;
use std::fs;
use std::iter::successors;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

#[derive(Clone, Copy, Debug)]
pub(super) struct Process {
    pub(super) id: Pid,
    pub(super) parent: Pid,
    /// Stopped by a signal, such as Ctrl-Z (state `T`).
    pub(super) is_stopped: bool,
    /// In uninterruptible sleep (state `D`).
    is_blocked: bool,
}

/// Lists all live processes.
pub(super) fn all() -> Vec<Process> {
    if cfg!(target_os = "linux") { from_proc() } else { from_ps() }
}

/// The processes that match `is_root`, and their descendants, parents first.
pub(super) fn with_descendants(
    processes: &[Process],
    is_root: impl Fn(&Process) -> bool,
) -> Vec<Process> {
    let mut found: Vec<Process> = processes.iter().copied().filter(is_root).collect();
    let mut at = 0;
    while let Some(parent) = found.get(at).map(|one| one.id) {
        let is_new =
            |one: &&Process| one.parent == parent && found.iter().all(|other| other.id != one.id);
        let children: Vec<Process> = processes.iter().filter(is_new).copied().collect();
        found.extend(children);
        at += 1;
    }
    found
}

/// Whether `process` is an ancestor of this one.
pub(super) fn is_ancestor(process: Pid) -> bool {
    let processes = all();
    let parent = |id: Pid| processes.iter().find(|one| one.id == id).map(|one| one.parent);
    successors(parent(Pid::this()), |id| parent(*id)).any(|id| id == process)
}

/// Sends a signal to each process, ignoring any that has exited meanwhile.
pub(super) fn signal(processes: &[Process], signal: Signal) {
    for process in processes {
        let _ = kill(process.id, signal);
    }
}

pub(super) fn is_stopped(id: Pid) -> bool {
    all().iter().any(|process| process.id == id && process.is_stopped)
}

/// Whether Ctrl-Z has stopped a child that `id` was just spawning. Many shells block until the
/// child calls `exec`, and so do not stop themselves.
pub(super) fn is_blocked_by_child(id: Pid) -> bool {
    // Check the one process first, which is cheaper than listing all.
    let is_blocked = || read(id.as_raw()).is_some_and(|process| process.is_blocked);
    is_blocked() && all().iter().any(|one| one.parent == id && one.is_stopped) && is_blocked()
}

/// Reads `/proc/<process>/<file>`. The name of the process in it need not be UTF-8: Linux cuts it
/// after 15 bytes, even within a character.
pub(super) fn proc_file(process: impl Display, file: &str) -> Option<String> {
    let bytes = fs::read(format!("/proc/{process}/{file}")).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

fn from_proc() -> Vec<Process> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    ids.filter_map(read).collect()
}

fn read(id: i32) -> Option<Process> {
    let stat = proc_file(id, "stat")?;
    // `<id> (<name>) <state> <parent> ...`, where the name may have anything in it.
    let mut rest = stat.rsplit_once(')')?.1.split_ascii_whitespace();
    let (state, parent) = (rest.next()?, rest.next()?.parse().ok()?);
    Process::new(id, parent, state)
}

/// The fallback for systems without `/proc`.
fn from_ps() -> Vec<Process> {
    let mut ps = Command::new("ps");
    ps.args(["-A", "-o", "pid=,ppid=,stat="]).stdin(Stdio::null()).stderr(Stdio::null());
    let Ok(ps) = ps.stdout(Stdio::piped()).spawn() else { return Vec::new() };
    let (id_of_ps, output) = (Pid::from_raw(ps.id().cast_signed()), ps.wait_with_output());
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    let processes = text.iter().flat_map(|text| text.lines()).filter_map(|line| {
        let mut words = line.split_ascii_whitespace();
        let (id, parent) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        Process::new(id, parent, words.next()?)
    });
    // `ps` lists itself. A caller that waits until it has no children would otherwise wait forever.
    processes.filter(|one| one.id != id_of_ps).collect()
}

impl Process {
    /// Returns `None` for a zombie or dead process.
    fn new(id: i32, parent: i32, state: &str) -> Option<Self> {
        let (id, parent) = (Pid::from_raw(id), Pid::from_raw(parent));
        let (is_stopped, is_blocked) = (state.starts_with('T'), state.starts_with('D'));
        (!state.starts_with(['Z', 'X'])).then_some(Self { id, parent, is_stopped, is_blocked })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_lists_have_this_process_and_its_parent() {
        for processes in [from_proc(), from_ps()] {
            let this = processes.iter().find(|one| one.id == Pid::this()).unwrap();
            assert_eq!(this.parent, Pid::parent());
        }
        assert!(is_ancestor(Pid::parent()) && !is_ancestor(Pid::this()));
    }

    #[test]
    fn list_from_ps_does_not_have_that_ps() {
        // Other tests have children of their own.
        if testkit::ran_in_own_process() {
            return;
        }
        assert!(from_ps().iter().all(|one| one.parent != Pid::this()));
    }
}
