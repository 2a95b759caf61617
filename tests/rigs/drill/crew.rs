//! The processes of the drill, each behind proxies of its own.

use std::error::Error;
use std::io::Write;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use testkit::Proxy;

use crate::clock;
use crate::fault::{Fault, Kind};
use crate::plan::Plan;
use crate::store::Store;
use crate::witness::Witness;
use crate::worker::{Order, VARIABLE};

pub(crate) type Result<T> = std::result::Result<T, Box<dyn Error>>;

pub(crate) struct Crew<'a> {
    plan: &'a Plan,
    /// How this program starts itself as a worker.
    program: &'a dyn Fn() -> Command,
    store: Store,
    members: Vec<Member>,
    pub(crate) witness: Witness,
    /// The folder of the witness's socket. Dropped last.
    _folder: TempDir,
}

struct Member {
    number: u32,
    starts: u32,
    /// One for each server. None for files, Sentinel and Cluster.
    proxies: Vec<Proxy>,
    child: Option<Child>,
    frozen: bool,
}

impl<'a> Crew<'a> {
    pub(crate) fn start(plan: &'a Plan, program: &'a dyn Fn() -> Command) -> Result<Self> {
        let folder = TempDir::with_prefix("drill-")?;
        let store = Store::start(plan.store)?;
        let members = (0..plan.processes).map(|number| Member {
            number,
            starts: 0,
            proxies: store.proxies(),
            child: None,
            frozen: false,
        });
        let members = members.collect();
        let witness = Witness::start(folder.path())?;
        let mut crew = Self { plan, program, store, members, witness, _folder: folder };
        for number in 0..plan.processes {
            crew.start_process(number)?;
        }
        Ok(crew)
    }

    /// Makes a fault happen.
    pub(crate) fn begin(&mut self, fault: &Fault) -> Result<()> {
        let from = clock::now();
        self.witness.judge().fault_begins(fault.kind, from);
        self.witness.judge().causes.fault_begins(fault, from);
        match fault.kind {
            Kind::Kill => self.each(fault, Self::kill)?,
            Kind::Freeze => self.each(fault, Self::freeze)?,
            Kind::Cut => self.each_proxy(fault, Proxy::cut),
            Kind::Reset => self.each_proxy(fault, Proxy::reset),
            Kind::Delay => self.each_proxy(fault, |proxy| {
                proxy.delay_requests(fault.delay);
                proxy.delay_replies(fault.delay);
            }),
            Kind::Blackhole => self.each_proxy(fault, Proxy::blackhole),
            Kind::Stall => self.each_proxy(fault, Proxy::stall),
            Kind::Refuse => self.each_proxy(fault, |proxy| {
                proxy.refuse();
                proxy.cut();
            }),
            Kind::DropReplies => self.each_proxy(fault, |proxy| {
                proxy.drop_next_reply("SET");
                proxy.drop_next_reply("EVALSHA");
                proxy.cut_at_next_reply("EVALSHA");
            }),
            Kind::ForgetIdle => self.each_proxy(fault, |proxy| proxy.forget_idle(fault.delay)),
            Kind::Replica => {
                let Store::Redis(redis) = &self.store else { unreachable!("it has no replica") };
                self.each_proxy(fault, |proxy| {
                    proxy.lead_to(redis.replica.address());
                    proxy.cut();
                });
            }
            _ => {
                // The judge must not hear of the next holders before it knows of the loss.
                let judge = fault.kind.loses_locks().then(|| self.witness.judge());
                if self.store.begin(fault)? {
                    let key = fault.kind.is_of_one_key().then_some(fault.key);
                    let to = match fault.kind {
                        // The server is not back yet, so use the planned end of the fault.
                        Kind::RestartEmpty => from + clock::nanos(fault.lasts),
                        _ => clock::now(),
                    };
                    let mut judge = judge.unwrap_or_else(|| self.witness.judge());
                    judge.locks_lost(fault.kind, key, from, to);
                }
            }
        }
        Ok(())
    }

    /// Ends a fault.
    pub(crate) fn end(&mut self, fault: &Fault) -> Result<()> {
        match fault.kind {
            Kind::Kill => self.each(fault, Self::start_process)?,
            Kind::Freeze => self.each(fault, Self::thaw)?,
            // These faults are instantaneous.
            Kind::Cut | Kind::Reset => {}
            kind if kind.is_on_network() => self.each_proxy(fault, Proxy::heal),
            _ => self.store.end(fault)?,
        }
        self.witness.judge().causes.fault_ends(fault, clock::now());
        Ok(())
    }

    /// Whether all callers that a fault can have affected have completed work begun after `since`.
    pub(crate) fn have_worked(&self, since: clock::Moment) -> bool {
        self.witness.judge().have_worked(
            since,
            0..self.plan.processes,
            (0..self.plan.keys).map(|key| self.plan.store.key(key)),
        )
    }

    /// Fails if a process ended by itself.
    pub(crate) fn check(&mut self) -> Result<()> {
        for member in &mut self.members {
            if let Some(child) = &mut member.child
                && let Some(status) = child.try_wait()?
            {
                return Err(format!("process {} ended by itself: {status}", member.number).into());
            }
        }
        Ok(())
    }

    /// Tells all processes to shut down, and waits until they have exited.
    pub(crate) fn stop(&mut self) -> Result<()> {
        for member in &mut self.members {
            if let Some(child) = &mut member.child {
                child.stdin.as_mut().ok_or("the worker listens")?.write_all(b"stop\n")?;
            }
        }
        let start = Instant::now();
        for member in &mut self.members {
            let Some(mut child) = member.child.take() else { continue };
            let status = loop {
                if let Some(status) = child.try_wait()? {
                    break status;
                }
                if start.elapsed() > STOP_WITHIN {
                    let _ = child.kill();
                    let _ = child.wait();
                    return Err(format!("process {} does not end", member.number).into());
                }
                thread::sleep(Duration::from_millis(10));
            };
            if !status.success() {
                return Err(format!("process {} ended with {status}", member.number).into());
            }
        }
        Ok(())
    }

    /// The keys left in the store that should be gone.
    pub(crate) fn left_behind(&self) -> Result<Vec<String>> {
        let mut keys = self.store.left_behind()?;
        keys.retain(|key| !crate::job::is_of_a_tick(key));
        Ok(keys)
    }

    fn start_process(&mut self, number: u32) -> Result<()> {
        let member = &mut self.members[number as usize];
        if member.child.is_some() {
            return Ok(());
        }
        member.starts += 1;
        let addresses: Vec<_> = member.proxies.iter().map(Proxy::address).collect();
        let order = Order {
            process: number,
            start: member.starts,
            tasks: self.plan.tasks,
            keys: self.plan.keys,
            store: self.plan.store,
            url: self.store.url_by(&addresses),
            witness: self.witness.socket().to_owned(),
        };
        let child = (self.program)()
            .env(VARIABLE, order.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()?;
        member.child = Some(child);
        Ok(())
    }

    fn kill(&mut self, number: u32) -> Result<()> {
        let member = &mut self.members[number as usize];
        if let Some(mut child) = member.child.take() {
            child.kill()?;
            child.wait()?;
            let mut judge = self.witness.judge();
            judge.gone(number, member.starts, clock::now());
            judge.thaw(number, clock::now());
            member.frozen = false;
        }
        Ok(())
    }

    fn freeze(&mut self, number: u32) -> Result<()> {
        let member = &mut self.members[number as usize];
        if let Some(child) = &member.child {
            self.witness.judge().freeze(number, clock::now());
            member.frozen = true;
            kill_process(Pid::from_child(child), Signal::STOP)?;
        }
        Ok(())
    }

    fn thaw(&mut self, number: u32) -> Result<()> {
        let member = &mut self.members[number as usize];
        if let Some(child) = member.child.as_ref().filter(|_| member.frozen) {
            self.witness.judge().thaw(number, clock::now());
            member.frozen = false;
            kill_process(Pid::from_child(child), Signal::CONT)?;
        }
        Ok(())
    }

    fn each(&mut self, fault: &Fault, act: impl Fn(&mut Self, u32) -> Result<()>) -> Result<()> {
        let numbers = match fault.process {
            Some(number) => number..number + 1,
            None => 0..self.plan.processes,
        };
        numbers.into_iter().try_for_each(|number| act(self, number))
    }

    fn each_proxy(&self, fault: &Fault, act: impl Fn(&Proxy)) {
        for member in &self.members {
            if fault.process.is_none_or(|number| number == member.number) {
                member.proxies.iter().for_each(&act);
            }
        }
    }
}

impl Drop for Crew<'_> {
    fn drop(&mut self) {
        for member in &mut self.members {
            if let Some(mut child) = member.child.take() {
                let _ = child.kill();
                let _ = child.wait();
            }
        }
    }
}

/// Enough time for the longest call plus the shutdown.
const STOP_WITHIN: Duration = Duration::from_secs(30);
