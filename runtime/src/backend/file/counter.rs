//! Fencing tokens: a counter that all processes share, and that no process can block.
//!
//! Each draw appends one byte to a file, and derives its token from the new length. A later draw
//! always finds a longer file, so tokens grow without a lock that a frozen process could keep. The
//! bytes mean nothing, and their disk space is freed periodically.
//!
//! The file starts with the base that is added to the length: its creation time in microseconds. So
//! tokens keep growing even if the file is deleted.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use rustix::fs::{FallocateFlags, fallocate};
use uuid::Uuid;

use crate::util::clock::{Clock, unix_micros};

/// The counter of one folder.
#[derive(Debug)]
pub(super) struct Counter {
    path: PathBuf,
    opened: Mutex<Option<Arc<Opened>>>,
}

#[derive(Debug)]
struct Opened {
    file: File,
    counts_from: u64,
}

impl Counter {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, opened: Mutex::new(None) }
    }

    /// Returns a token greater than all tokens drawn before this call.
    pub(super) fn draw(&self) -> io::Result<u64> {
        loop {
            let counter = self.open()?;
            (&counter.file).write_all(b"\n")?;
            let metadata = counter.file.metadata()?;
            if metadata.nlink() > 0 {
                let length = metadata.len();
                if length.is_multiple_of(FREED_EVERY) {
                    // A file system that cannot punch holes keeps one byte per token.
                    let freed = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
                    let _ = fallocate(&counter.file, freed, FIRST_PAGE, length - FIRST_PAGE);
                }
                return Ok(counter.counts_from + length);
            }
            // The file was deleted, and other processes use a new file: reopen it.
            *self.opened.lock().unwrap_or_else(PoisonError::into_inner) = None;
        }
    }

    fn open(&self) -> io::Result<Arc<Opened>> {
        // Poisoning is harmless: each change is a single assignment.
        let mut opened = self.opened.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(opened) = &*opened {
            return Ok(Arc::clone(opened));
        }
        let counter = Arc::new(Opened::open(&self.path)?);
        *opened = Some(Arc::clone(&counter));
        Ok(counter)
    }
}

impl Opened {
    fn open(path: &Path) -> io::Result<Self> {
        let file = loop {
            match OpenOptions::new().read(true).append(true).open(path) {
                Ok(file) => break file,
                Err(error) if error.kind() == ErrorKind::NotFound => create(path)?,
                Err(error) => return Err(error),
            }
        };
        let mut first = [0; DIGITS];
        file.read_exact_at(&mut first, 0)?;
        let counts_from = str::from_utf8(&first).ok().and_then(|digits| digits.parse().ok());
        let counts_from = counts_from.ok_or_else(|| {
            let text = "it does not begin with a number, so it is not a counter: remove it";
            io::Error::new(ErrorKind::InvalidData, text)
        })?;
        let metadata = file.metadata()?;
        let started_at = unix_micros().saturating_sub(Clock::Boot.now().as_nanos() / 1000);
        if u64::try_from(metadata.mtime()).unwrap_or(0) < started_at / 1_000_000 {
            // The last write predates this boot. Skip any draws that a power failure may have lost.
            let extended = OpenOptions::new().write(true).open(path)?;
            extended.write_all_at(b"\n", metadata.len() + MAX_LOST_DRAWS)?;
        }
        Ok(Self { file, counts_from })
    }
}

/// Creates the file atomically, unless another process creates it first.
fn create(path: &Path) -> io::Result<()> {
    let new = path.with_extension(Uuid::new_v4().simple().to_string());
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o666).open(&new)?;
    let made =
        writeln!(file, "{:0DIGITS$}", unix_micros()).and_then(|()| fs::hard_link(&new, path));
    fs::remove_file(&new)?;
    match made {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

/// Enough for the microseconds of the next 200 years.
const DIGITS: usize = 16;

const FIRST_PAGE: u64 = 4096;
const FREED_EVERY: u64 = 1 << 20;

/// More tokens than can be drawn in the 30 seconds that a write may take to reach the disk.
const MAX_LOST_DRAWS: u64 = 1 << 24;

#[cfg(test)]
mod tests {
    use std::thread;

    use super::super::tests::TestFolder;
    use super::*;

    #[test]
    fn tokens_grow_for_all_who_draw_and_after_the_file_was_deleted() {
        let folder = TestFolder::new();
        let path = folder.path().join("counter");
        let counters = [Counter::new(path.clone()), Counter::new(path.clone())];
        let mut last = 0;
        for round in 0..100 {
            if round == 50 {
                fs::remove_file(&path).unwrap();
            }
            for counter in &counters {
                let token = counter.draw().unwrap();
                assert!(token > last && token < 1 << 53, "{token} after {last}");
                last = token;
            }
        }
    }

    /// Concurrent draws may get the same token, but never a token returned before they began.
    #[test]
    fn a_draw_is_higher_than_all_that_had_ended_before_it_began() {
        let folder = TestFolder::new();
        let path = folder.path().join("counter");
        thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    let counter = Counter::new(path.clone());
                    let mut last = 0;
                    for _ in 0..2_000 {
                        let token = counter.draw().unwrap();
                        assert!(token > last, "{token} after {last}");
                        last = token;
                    }
                });
            }
        });
    }

    #[test]
    fn the_counter_goes_on_above_what_a_crash_of_the_machine_forgot() {
        let folder = TestFolder::new();
        let path = folder.path().join("counter");
        let last = Counter::new(path.clone()).draw().unwrap();
        let file = File::options().write(true).open(&path).unwrap();
        file.set_modified(std::time::UNIX_EPOCH).unwrap();

        let next = Counter::new(path).draw().unwrap();

        assert!(next > last + MAX_LOST_DRAWS, "{next} after {last}");
    }

    #[test]
    fn another_file_in_its_place_is_refused() {
        let folder = TestFolder::new();
        let path = folder.path().join("counter");
        fs::write(&path, "notes of somebody else's").unwrap();
        let error = Counter::new(path).draw().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidData);
    }
}
