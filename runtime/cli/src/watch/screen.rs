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
    Letter(char),
    /// A quit key, or a terminating signal.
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

    /// Replaces the screen's contents with `lines`, which must fit.
    pub(super) fn show(&mut self, lines: &[String]) -> io::Result<()> {
        let mut text = String::from("\x1b[H");
        for (number, line) in lines.iter().enumerate() {
            text.push_str(if number == 0 { "" } else { "\r\n" });
            text.push_str(line);
            // Reset the attributes and erase the rest of the line.
            text.push_str("\x1b[0m\x1b[K");
        }
        text.push_str("\x1b[J");
        self.device.write_all(text.as_bytes())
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
    match bytes {
        // The terminal is gone, or Ctrl-C, or the escape key alone.
        [] | [0x03 | 0x1b] => vec![Key::Quit],
        [0x1b, b'[' | b'O', b'A', ..] => vec![Key::Up],
        [0x1b, b'[' | b'O', b'B', ..] => vec![Key::Down],
        [0x1b, ..] => Vec::new(),
        typed => typed
            .iter()
            .map(|byte| match byte {
                0x03 | b'q' => Key::Quit,
                b'k' => Key::Up,
                b'j' => Key::Down,
                letter => Key::Letter(char::from(*letter)),
            })
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_told_apart() {
        assert_eq!(parse(b"\x1b[A"), [Key::Up]);
        assert_eq!(parse(b"\x1b"), [Key::Quit]);
        assert_eq!(parse(b"\x1b[5~"), []);
        assert_eq!(parse(b"jx"), [Key::Down, Key::Letter('x')]);
    }
}
