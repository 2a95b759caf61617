//! `distlock watch`: a live view of holders and waiters.

use std::time::Duration;

use distlock::{LockClient, LockHolder, LockKey};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::interval;

use self::screen::{Key, Screen};
use self::search::Found;
use self::view::View;
use crate::args::WatchArguments;
use crate::unlock;

mod screen;
mod search;
mod view;

pub(crate) async fn watch(locks: &LockClient, arguments: &WatchArguments) -> Result<u8, String> {
    // If the store cannot list locks, fail now: an error on the alternate screen would vanish at
    // once.
    locks.locks(&arguments.prefix).next().await.map_err(|error| error.to_string())?;
    let screen = Screen::open().map_err(|error| format!("cannot use the terminal: {error}"))?;
    let Some(mut screen) = screen else {
        return Err("this is for a terminal: use \"distlock ls\"".to_owned());
    };
    let mut keys = screen::keys().map_err(|error| error.to_string())?;
    let (sender, mut found) = search::start(locks, &arguments.prefix);
    let (told, mut messages) = unbounded_channel();
    let mut look = interval(LOOK_EVERY);
    let mut view = View::default();
    loop {
        let (columns, lines) =
            terminal_size::terminal_size().map_or((80, 24), |(width, height)| (width.0, height.0));
        let (columns, lines) = (usize::from(columns), usize::from(lines));
        screen.show(&view.lines(columns, lines)).map_err(|error| error.to_string())?;
        tokio::select! {
            key = keys.recv() => match key {
                None | Some(Key::Quit) => return Ok(0),
                Some(key) => {
                    if let Some(holder) = view.press(key) {
                        end_hold(locks, holder, told.clone());
                    }
                }
            },
            Some(found) = found.recv() => match found {
                Found::Page(page) => view.note_page(page),
                Found::All => view.note_all(),
                Found::Status(status) => view.note_status(&status),
                Found::Failed(error) => view.trouble = Some(error.to_string()),
            },
            Some(message) = messages.recv() => view.message = message,
            _ = look.tick() => look_at(locks, view.shown(lines), sender.clone()),
        }
    }
}

/// Asks who waits for the locks on the screen.
fn look_at(locks: &LockClient, keys: Vec<String>, tell: UnboundedSender<Found>) {
    let locks = locks.clone();
    tokio::spawn(async move {
        for key in keys {
            let Ok(status) = locks.inspect(LockKey::verbatim(key)).await else { return };
            if tell.send(Found::Status(status)).is_err() {
                return;
            }
        }
    });
}

fn end_hold(locks: &LockClient, holder: LockHolder, tell: UnboundedSender<String>) {
    let locks = locks.clone();
    tokio::spawn(async move {
        let text = match locks.force_unlock(&holder).await {
            Ok(unlocked) => unlock::describe(&holder, unlocked),
            Err(error) => error.to_string(),
        };
        let _ = tell.send(text);
    });
}

const LOOK_EVERY: Duration = Duration::from_millis(500);
