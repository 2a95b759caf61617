//! Full-screen terminal output and keyboard input.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Write, stdin, stdout};
use std::thread;

use nix::sys::termios::{LocalFlags, SetArg, Termios, tcgetattr, tcsetattr};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Key {
    Up,
    Down,
    PageUp,
    PageDown,
    Enter,
    Backspace,
    Escape,
    Letter(char),
    /// Ctrl-C, or a terminating signal.
    Quit,
}

/// The terminal in full-screen mode. Dropping it restores the previous state.
pub(super) struct Screen {
    device: File,
    before: Termios,
}

impl Screen {
    /// `None`: there is no terminal.
    pub(super) fn open() -> io::Result<Option<Self>> {
        if !stdin().is_terminal() || !stdout().is_terminal() {
            return Ok(None);
        }
        let device = File::options().read(true).write(true).open("/dev/tty")?;
        let before = tcgetattr(&device)?;
        let mut settings = before.clone();
        // Disable line buffering and echo, and read Ctrl-C as a key.
        settings.local_flags.remove(LocalFlags::ICANON | LocalFlags::ECHO | LocalFlags::ISIG);
        tcsetattr(&device, SetArg::TCSADRAIN, &settings)?;
        let mut screen = Self { device, before };
        // Switch to the alternate screen and hide the cursor.
        screen.device.write_all(b"\x1b[?1049h\x1b[?25l")?;
        Ok(Some(screen))
    }

    /// Replaces the screen's contents with `lines`, which must fill it and fit.
    pub(super) fn show(&mut self, lines: &[String]) -> io::Result<()> {
        // Erase first: after a full line, erasing would take its last character.
        let lines: Vec<_> = lines.iter().map(|line| format!("\x1b[K{line}\x1b[0m")).collect();
        self.device.write_all(format!("\x1b[H{}", lines.join("\r\n")).as_bytes())
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        let _ = self.device.write_all(b"\x1b[?25h\x1b[?1049l");
        let _ = tcsetattr(&self.device, SetArg::TCSADRAIN, &self.before);
    }
}

/// The keys as they are pressed, from now on.
pub(super) fn keys() -> io::Result<UnboundedReceiver<Key>> {
    let (sender, keys) = unbounded_channel();
    let mut signals = Signals::new([SIGHUP, SIGINT, SIGTERM])?;
    let ending = sender.clone();
    thread::spawn(move || signals.forever().try_for_each(|_| ending.send(Key::Quit)));
    thread::spawn(move || read(&sender));
    Ok(keys)
}

fn read(keys: &UnboundedSender<Key>) {
    let mut bytes = [0; 64];
    loop {
        let length = stdin().lock().read(&mut bytes).unwrap_or_default();
        let pressed = parse(&bytes[..length]);
        if pressed.into_iter().any(|key| keys.send(key).is_err()) || length == 0 {
            return;
        }
    }
}

/// Parses the bytes of one read into keys. An arrow key is several bytes.
fn parse(bytes: &[u8]) -> Vec<Key> {
    // The terminal is gone.
    if bytes.is_empty() {
        return vec![Key::Quit];
    }
    let text = String::from_utf8_lossy(bytes);
    let (mut typed, mut keys) = (text.chars().peekable(), Vec::new());
    while let Some(character) = typed.next() {
        keys.extend(match character {
            '\x1b' if typed.next_if(|next| matches!(next, '[' | 'O')).is_some() => {
                let first = typed.peek().copied();
                match (first, typed.find(|last| ('@'..='~').contains(last))) {
                    (_, Some('A')) => Some(Key::Up),
                    (_, Some('B')) => Some(Key::Down),
                    (Some('5'), Some('~')) => Some(Key::PageUp),
                    (Some('6'), Some('~')) => Some(Key::PageDown),
                    _ => None,
                }
            }
            // Alt and a letter.
            '\x1b' if typed.next_if(|next| !next.is_control()).is_some() => None,
            '\x1b' => Some(Key::Escape),
            '\x03' => Some(Key::Quit),
            '\r' | '\n' => Some(Key::Enter),
            '\x08' | '\x7f' => Some(Key::Backspace),
            letter => (!letter.is_control()).then_some(Key::Letter(letter)),
        });
    }
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terminal_input_is_parsed_into_keys() {
        assert_eq!(parse(b"\x1b[A\x1bOB\x1b[5~"), [Key::Up, Key::Down, Key::PageUp]);
        assert_eq!(parse(b"\x1b"), [Key::Escape]);
        assert_eq!(parse(b"\x1b[15~\x1by"), []);
        assert_eq!(parse("锁\x7f\n".as_bytes()), [Key::Letter('锁'), Key::Backspace, Key::Enter]);
    }
}
