//! Saves the terminal's state, and restores it if the command may have been killed.

use std::fs::File;

use nix::errno::Errno;
use nix::sys::signal::{SigSet, Signal, killpg};
use nix::sys::termios::{SetArg, Termios, tcgetattr, tcsetattr};
use nix::unistd::{Pid, getpgrp, tcgetpgrp, tcsetpgrp};

/// Makes `to` the foreground process group, if `from` is in the foreground.
pub(super) fn pass(from: Pid, to: Pid) {
    if let Some(device) = open()
        && tcgetpgrp(&device) == Ok(from)
    {
        let _ = tcsetpgrp(&device, to);
    }
}

fn open() -> Option<File> {
    File::options().read(true).write(true).open("/dev/tty").ok()
}

/// The settings of the terminal that we were started in.
pub(super) struct Terminal {
    device: File,
    settings: Termios,
}

impl Terminal {
    /// Saves the settings. `None` if there is no terminal, or this process is in the background.
    pub(super) fn remember() -> Option<Self> {
        let device = open()?;
        if tcgetpgrp(&device) != Ok(getpgrp()) {
            return None;
        }
        let settings = tcgetattr(&device).ok()?;
        Some(Self { device, settings })
    }

    /// Restores the terminal after a killed command, such as a shell, an editor or a password
    /// prompt.
    pub(super) fn restore(&self) {
        // Changing the terminal from the background raises SIGTTOU. It stays blocked, since a
        // pending one would stop us just before we exit.
        let _ = SigSet::from(Signal::SIGTTOU).thread_block();
        // Take the terminal back if an inner shell gave it to a job that is dead now.
        if tcgetpgrp(&self.device).is_ok_and(|group| killpg(group, None) == Err(Errno::ESRCH)) {
            let _ = tcsetpgrp(&self.device, getpgrp());
        }
        if tcgetpgrp(&self.device) == Ok(getpgrp()) {
            let _ = tcsetattr(&self.device, SetArg::TCSADRAIN, &self.settings);
        }
    }
}
