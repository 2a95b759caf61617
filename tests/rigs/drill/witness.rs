//! Receives the bodies' reports, independently of the store under test.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::FileExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use std::{io, thread};

use crate::clock;
use crate::critical_sections::Stretch;
use crate::judge::Judge;
use crate::report::Report;

/// Receives reports and passes them to the judge.
pub(crate) struct Witness {
    judge: Arc<Mutex<Judge>>,
    socket: PathBuf,
}

impl Witness {
    pub(crate) fn start(folder: &Path) -> io::Result<Self> {
        let socket = folder.join("witness");
        let listener = UnixListener::bind(&socket)?;
        let judge = Arc::new(Mutex::new(Judge::new(clock::now())));
        let for_thread = Arc::clone(&judge);
        // Ends with the process.
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let judge = Arc::clone(&for_thread);
                thread::spawn(move || listen(stream, &judge));
            }
        });
        // The folder is removed immediately, and the open file stays on the servers' disk.
        let file = File::create(testkit::server_folder().path().join("stalls"))?;
        let for_thread = Arc::clone(&judge);
        thread::spawn(move || watch_machine(&file, &for_thread));
        Ok(Self { judge, socket })
    }

    pub(crate) fn socket(&self) -> &Path {
        &self.socket
    }

    pub(crate) fn judge(&self) -> MutexGuard<'_, Judge> {
        self.judge.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

fn listen(stream: UnixStream, judge: &Mutex<Judge>) {
    let mut reports = BufReader::new(stream);
    let mut line = String::new();
    while reports.read_line(&mut line).is_ok_and(|length| length > 0) {
        // A killed process may leave its last line incomplete.
        if let Some(report) = line.strip_suffix('\n').and_then(|line| line.parse::<Report>().ok()) {
            judge.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).hear(report);
        }
        line.clear();
    }
}

/// Records the stalls of the machine, without the library's help. Like a renewal, each turn must be
/// woken several times, and then needs a processor and the disk.
fn watch_machine(file: &File, judge: &Mutex<Judge>) {
    let mut from = clock::now();
    loop {
        (0..SLEEPS).for_each(|_| thread::sleep(SLEEP));
        // The scheduler favours a thread that only sleeps, so such a thread would not notice an overload.
        let worked = clock::thread_time() + clock::nanos(WORK);
        while clock::thread_time() < worked {}
        file.write_all_at(b"turn", 0).and_then(|()| file.sync_data()).expect("the disk works");
        let to = clock::now();
        if clock::between(from, to) > SLEEPS * SLEEP + WORK + STALL {
            let mut judge = judge.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
            judge.causes.stalls.push(Stretch { from, to });
        }
        from = to;
    }
}

const SLEEPS: u32 = 10;
const SLEEP: Duration = Duration::from_millis(20);
const WORK: Duration = Duration::from_millis(10);
/// A turn that is this late is a stall. It is half of the time that the shortest lease leaves for a renewal.
const STALL: Duration = Duration::from_millis(250);
