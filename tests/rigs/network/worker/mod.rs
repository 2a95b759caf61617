//! Starts a worker on a host, instructs it, and reads what became of its calls.

use std::cell::{Ref, RefCell};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

pub(crate) use self::process::carry_out;
pub(crate) use self::protocol::{Call, Failure, Hold, Load, Order, Startup};
use self::protocol::{Instruction, Report};
use crate::clock::{Moment, now, until};
use crate::hosts::Host;

mod process;
mod protocol;

/// A worker process, as a scenario sees it.
pub(crate) struct Worker {
    pub(crate) name: String,
    /// Workers in different namespaces of the store share no locks.
    pub(crate) namespace: String,
    /// The loads that it was given, unless it was stopped since.
    loads: RefCell<Vec<Load>>,
    process: RefCell<Child>,
    reports: RefCell<Reports>,
    log: PathBuf,
}

impl Worker {
    pub(crate) fn spawn(program: &Path, host: &Host, number: usize, order: &Order) -> Self {
        let [reports, log] = ["calls", "log"].map(|kind| host.log(&format!("{number}.{kind}")));
        let mut command = host.command(program);
        command.args(["--order", &serde_json::to_string(order).unwrap()]).stdin(Stdio::piped());
        command.stdout(File::create(&reports).unwrap()).stderr(File::create(&log).unwrap());
        let namespace = order.settings.get("namespace").and_then(|value| value.as_str());
        Self {
            name: format!("{}.{number}", host.name),
            namespace: namespace.unwrap_or_default().to_owned(),
            loads: RefCell::new(order.loads.clone()),
            process: RefCell::new(command.spawn().unwrap()),
            reports: RefCell::new(Reports::open(&reports)),
            log,
        }
    }

    /// Waits for the outcome of its [`Startup`].
    #[track_caller]
    pub(crate) fn started(&self) -> Result<(), Failure> {
        until("the worker starts", || self.has_exited() || self.reports().started.is_some());
        let started = self.reports().started.clone();
        started.unwrap_or_else(|| panic!("{} exited without a report: {}", self.name, self.log()))
    }

    /// Starts `load`, without waiting for it.
    pub(crate) fn start(&self, load: &Load) {
        self.instruct(&Instruction::Start(load.clone()));
        self.loads.borrow_mut().push(load.clone());
    }

    /// Starts `load`, and waits for its first grant.
    #[track_caller]
    pub(crate) fn acquire(&self, load: &Load) {
        self.start(load);
        until(&format!("{} gets {}", self.name, load.key), || self.was_granted(load));
    }

    /// Lets its locked functions return, and waits until it has exited.
    #[track_caller]
    pub(crate) fn stop(&self) {
        self.instruct(&Instruction::Stop);
        self.loads.borrow_mut().clear();
        until("the worker exits", || self.has_exited());
    }

    /// Its calls that were granted or have returned, in the order in which they began.
    pub(crate) fn calls(&self) -> Vec<Call> {
        self.calls_since(Moment::ZERO)
    }

    pub(crate) fn calls_since(&self, since: Moment) -> Vec<Call> {
        self.reports().calls.values().filter(|call| call.began >= since).cloned().collect()
    }

    pub(crate) fn failures_since(&self, since: Moment) -> Vec<Failure> {
        self.calls_since(since).iter().filter_map(Call::failure).cloned().collect()
    }

    pub(crate) fn grants_since(&self, since: Moment) -> usize {
        self.calls_since(since).iter().filter(|call| call.hold.is_some()).count()
    }

    pub(crate) fn was_granted(&self, load: &Load) -> bool {
        self.reports().calls.values().any(|call| call.key == load.key && call.hold.is_some())
    }

    pub(crate) fn lost_locks(&self) -> usize {
        self.failures_since(Moment::ZERO).iter().filter(|failure| failure.is_lost).count()
    }

    /// Whether each of its endless loads of short calls has completed a call since that moment.
    pub(crate) fn is_served_since(&self, since: Moment) -> bool {
        let (calls, loads) = (self.calls_since(since), self.loads.borrow());
        let mut repeating = loads.iter().filter(|load| load.work.is_some() && load.calls.is_none());
        repeating.all(|load| calls.iter().any(|call| call.key == load.key && call.is_served()))
    }

    /// Waits until a call that begins from now on has been granted or has failed.
    #[track_caller]
    pub(crate) fn await_next_call(&self) {
        let since = now();
        until(&format!("{} makes a call", self.name), || !self.calls_since(since).is_empty());
    }

    /// What it has written to stderr.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    pub(crate) fn has_exited(&self) -> bool {
        self.process.borrow_mut().try_wait().unwrap().is_some()
    }

    fn instruct(&self, instruction: &Instruction) {
        let line = serde_json::to_string(instruction).unwrap();
        let sent = writeln!(self.process.borrow().stdin.as_ref().expect("piped"), "{line}");
        sent.unwrap_or_else(|error| panic!("{} has exited ({error}): {}", self.name, self.log()));
    }

    fn reports(&self) -> Ref<'_, Reports> {
        self.reports.borrow_mut().catch_up();
        self.reports.borrow()
    }
}

/// Follows the file of a worker's reports. Unlike a pipe, a file never makes the worker wait.
struct Reports {
    file: BufReader<File>,
    /// The part of the next line that has been written so far.
    line: Vec<u8>,
    started: Option<Result<(), Failure>>,
    calls: BTreeMap<u64, Call>,
}

impl Reports {
    fn open(path: &Path) -> Self {
        let file = BufReader::new(File::open(path).unwrap());
        Self { file, line: Vec::new(), started: None, calls: BTreeMap::new() }
    }

    fn catch_up(&mut self) {
        while self.file.read_until(b'\n', &mut self.line).unwrap() > 0 && self.line.ends_with(b"\n")
        {
            match serde_json::from_slice(&self.line).expect("a worker prints only reports") {
                Report::Started(outcome) => self.started = Some(outcome),
                Report::Call(call) => drop(self.calls.insert(call.number, call)),
            }
            self.line.clear();
        }
    }
}
