//! Receives signals together with their senders.

use std::io;
use std::thread;

use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use nix::unistd::{Pid, getsid};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithOrigin;
use signal_hook::low_level::siginfo::Origin;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::{names, processes};

/// The signal that the front and the keeper exchange. From the keeper, it announces the next
/// `Stage`. From the front, the first allows the command to start, and a second cancels the start.
/// The keeper also gets it when the front dies. A process without a handler ignores it.
pub(super) const NOTICE: Signal = Signal::SIGURG;

/// The keeper's signal to the front that the command has stopped. The front ignores it from any
/// other sender.
pub(super) const STOPPED: Signal = Signal::SIGIO;

/// The signals with which a terminal stops programs.
pub(super) fn stopping() -> SigSet {
    SigSet::from_iter([Signal::SIGTSTP, Signal::SIGTTIN, Signal::SIGTTOU])
}

/// A received signal.
#[derive(Clone, Copy, Debug)]
pub(super) struct Received {
    pub(super) signal: Signal,
    /// `None` if the kernel sent the signal, as for a key press.
    pub(super) sender: Option<Pid>,
}

/// The signals that ask a program to exit, and that kill it unless it handles them.
const ENDING: [Signal; 7] = [
    Signal::SIGHUP,
    Signal::SIGINT,
    Signal::SIGQUIT,
    Signal::SIGTERM,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
    Signal::SIGALRM,
];

impl Received {
    fn new(origin: &Origin) -> Option<Self> {
        let signal = Signal::try_from(origin.signal).ok()?;
        Some(Self { signal, sender: origin.process.map(|process| Pid::from_raw(process.pid)) })
    }

    /// Whether the signal asks the program to exit.
    pub(super) fn is_ending(self) -> bool {
        is_ending(self.signal)
    }

    /// Whether a running command already got this signal: it came from the terminal, or from the
    /// keeper of an enclosing `distlock run`, which signals all of its descendants.
    pub(super) fn has_reached_the_command(self) -> bool {
        match self.sender {
            Some(sender) => is_keeper(sender) && processes::is_ancestor(sender),
            // A terminal that hangs up tells only the leader of its session, as under `ssh -t`.
            None => self.signal != Signal::SIGHUP || getsid(None) != Ok(Pid::this()),
        }
    }
}

/// Whether `signal` asks a program to exit.
pub(super) fn is_ending(signal: Signal) -> bool {
    ENDING.contains(&signal)
}

/// Installs the signal handlers of the front and the keeper. Terminating signals that were ignored
/// at startup stay ignored, also for the command, so that `nohup` works.
pub(super) fn listen() -> io::Result<SignalsInfo<WithOrigin>> {
    let ending = ENDING.into_iter().filter(|signal| !is_in("self", "SigIgn", *signal));
    let own = [Signal::SIGCHLD, Signal::SIGCONT, NOTICE, STOPPED];
    // signal-hook drops a signal that arrives while it installs that signal's handler.
    let before = SigSet::from_iter(ENDING).thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
    let signals = SignalsInfo::new(ending.chain(own).map(|signal| signal as i32));
    before.thread_set_mask()?;
    signals
}

/// Like `listen`, but delivers the signals through an async channel.
pub(super) fn channel() -> io::Result<UnboundedReceiver<Received>> {
    let mut signals = listen()?;
    let (sender, receiver) = unbounded_channel();
    let forward = move || each(&mut signals).try_for_each(|received| sender.send(received));
    thread::Builder::new().name("signals".to_owned()).spawn(forward)?;
    Ok(receiver)
}

/// A blocking iterator over received signals, for the front.
pub(super) fn each(signals: &mut SignalsInfo<WithOrigin>) -> impl Iterator<Item = Received> {
    signals.forever().filter_map(|origin| Received::new(&origin))
}

/// Whether a signal that this process has blocked is pending.
pub(super) fn is_pending(signal: Signal) -> bool {
    is_in("self", "ShdPnd", signal)
}

/// Whether `process` has a handler for the signal.
pub(super) fn is_caught_by(process: Pid, signal: Signal) -> bool {
    is_in(&process.to_string(), "SigCgt", signal)
}

/// Whether the signal is in the mask `list` of `/proc/<process>/status`.
fn is_in(process: &str, list: &str, signal: Signal) -> bool {
    let status = processes::proc_file(process, "status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(list)?.strip_prefix(':'));
    // A bit for each signal, the lowest for signal 1.
    let bits = line.and_then(|bits| u64::from_str_radix(bits.trim(), 16).ok()).unwrap_or_default();
    bits >> (signal as i32 - 1) & 1 == 1
}

fn is_keeper(process: Pid) -> bool {
    processes::proc_file(process, "comm").is_some_and(|name| name.trim_end() == names::KEEPER)
}
