//! Signals, with who sent them.

use std::fs;
use std::io;
use std::thread;

use nix::sys::signal::{SigSet, Signal};
use nix::unistd::Pid;
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithOrigin;
use signal_hook::low_level::siginfo::Origin;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::processes;

/// By this the front and the keeper talk: it does nothing where nobody waits for it.
pub(super) const NOTICE: Signal = Signal::SIGURG;

/// By this the keeper tells the front that the command has stopped. Nobody else sends it.
pub(super) const STOPPED: Signal = Signal::SIGIO;

/// What a terminal stops programs with.
pub(super) fn stopping() -> SigSet {
    SigSet::from_iter([Signal::SIGTSTP, Signal::SIGTTIN, Signal::SIGTTOU])
}

/// A signal that has come.
#[derive(Clone, Copy, Debug)]
pub(super) struct Received {
    pub(super) signal: Signal,
    /// `None`: the system itself, as when a key is typed.
    pub(super) sender: Option<Pid>,
}

/// All that a program can be asked to end with, and that it could not survive without knowing them.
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

    /// Whether it asks to end.
    pub(super) fn is_ending(self) -> bool {
        ENDING.contains(&self.signal)
    }

    /// Whether a running command has got it without us: it was typed at the terminal, or sent by the keeper of a
    /// `distlock run` around this one, which reaches all that runs under it.
    pub(super) fn has_reached_the_command(self) -> bool {
        self.sender.is_none_or(|sender| is_keeper(sender) && processes::is_above(sender))
    }
}

/// Takes the signals from now on that the front and the keeper need. What was ignored when we were started stays so, for
/// us and for the command: by that `nohup` works.
pub(super) fn listen() -> io::Result<SignalsInfo<WithOrigin>> {
    let ending = ENDING.into_iter().filter(|signal| !is_in("self", "SigIgn", *signal));
    let own = [Signal::SIGCHLD, Signal::SIGCONT, NOTICE, STOPPED];
    SignalsInfo::new(ending.chain(own).map(|signal| signal as i32))
}

/// The same for code that is async.
pub(super) fn channel() -> io::Result<UnboundedReceiver<Received>> {
    let mut signals = listen()?;
    let (sender, receiver) = unbounded_channel();
    thread::Builder::new().name("signals".to_owned()).spawn(move || {
        for received in signals.forever().filter_map(|origin| Received::new(&origin)) {
            if sender.send(received).is_err() {
                return;
            }
        }
    })?;
    Ok(receiver)
}

/// Each signal as it comes, for the front.
pub(super) fn each(signals: &mut SignalsInfo<WithOrigin>) -> impl Iterator<Item = Received> {
    signals.forever().filter_map(|origin| Received::new(&origin))
}

/// Whether a signal has come that this process has blocked.
pub(super) fn is_pending(signal: Signal) -> bool {
    is_in("self", "ShdPnd", signal)
}

/// Whether `process` has a handler for the signal.
pub(super) fn is_caught_by(process: Pid, signal: Signal) -> bool {
    is_in(&process.to_string(), "SigCgt", signal)
}

/// Whether the system names the signal in this list of the process.
fn is_in(process: &str, list: &str, signal: Signal) -> bool {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(list)?.strip_prefix(':'));
    // A bit for each signal, the lowest for signal 1.
    let bits = line.and_then(|bits| u64::from_str_radix(bits.trim(), 16).ok()).unwrap_or_default();
    bits >> (signal as i32 - 1) & 1 == 1
}

fn is_keeper(process: Pid) -> bool {
    fs::read_to_string(format!("/proc/{process}/comm"))
        .is_ok_and(|name| name.trim_end() == super::keeper::NAME)
}
