//! Simulated machines that take turns on one thread. Each process is a separate runtime whose clock is advanced
//! manually. Killing a process drops its runtime.

use super::clients::{Clients, TTL};
use super::disk::Disk;
use super::network::{Interface, Network};
use super::random::{below, one_in, within};
use crate::blocking::Blocking;
use crate::identity::Identity;
use crate::log::LogStore;
use crate::readers::Readers;
use crate::space::Space;
use crate::start::{Parts, config};
use crate::{ClusterId, MemberId, Options, RaftStore, Role, state};
use orlop_store_suite::history::Recorder;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Instrument;

pub(super) const TICK: Duration = Duration::from_millis(10);
/// Three members, and a spare one.
pub(super) const MACHINES: usize = 4;
/// The number of ticks during which faults are injected.
const FAULT_TICKS: u64 = 300;
/// The number of ticks within which the cluster must recover.
const RECOVERY: u64 = 3000;

pub(super) fn id(machine: usize) -> MemberId {
    machine as u64 + 1
}

struct Process {
    runtime: Runtime,
    store: Arc<OnceLock<Arc<RaftStore>>>,
    tracker: TaskTracker,
    cancel: CancellationToken,
}

#[derive(Default)]
pub(super) struct Machine {
    process: Option<Process>,
    pub(super) disk: Disk,
    /// The tick at which the process starts, if it is not running.
    start: u64,
    /// The tick until which the process is paused, and whether its clock keeps running.
    pub(super) paused: (u64, bool),
    /// How far the clock jumps before the process runs again.
    pub(super) jump: Duration,
    /// How far the clock advances per tick.
    pace: Duration,
}

pub(super) struct World {
    pub(super) tick: u64,
    pub(super) machines: [Machine; MACHINES],
    pub(super) network: Arc<Mutex<Network>>,
    /// How far clocks may have run ahead during one lease.
    pub(super) slack: Duration,
    clock: Arc<AtomicU64>,
    /// `None` while the cluster is being created.
    clients: Option<Arc<Clients>>,
    directory: tempfile::TempDir,
}

impl World {
    fn start(&mut self, at: usize) {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let _within = runtime.enter();
        let (path, disk) = (self.directory.path().join(at.to_string()), self.machines[at].disk.clone());
        let (bounds, progress) = disk.open();
        assert!(bounds.purged <= progress.applied, "member {} has purged what its state lacks", id(at));
        let space = Arc::new(Space::new(self.directory.path(), 0, 0));
        let (machine, mut worker) =
            state::new(Box::new(disk.clone()), progress, id(at), space, path.clone()).unwrap();
        let published = worker.published.clone();
        let (log, mut log_jobs) = LogStore::new(bounds, published.clone());
        let mut log_disk = disk.clone();
        runtime.spawn(async move {
            while let Some(job) = log_jobs.recv().await {
                log_disk.wait().await;
                if job.run(&mut log_disk).is_break() {
                    break;
                }
            }
        });
        runtime.spawn(async move {
            while let Some(job) = worker.work.recv().await {
                disk.wait().await;
                if worker.step(job).is_break() {
                    break;
                }
            }
        });
        // openraft would choose the timeout with randomness that the seed does not control.
        let timeout = within(config().election_timeout_min..config().election_timeout_max);
        let parts = Parts {
            me: Identity { cluster: ClusterId([0; 16]), member: id(at) },
            config: openraft::Config {
                election_timeout_min: timeout,
                election_timeout_max: timeout + 1,
                ..config()
            },
            readers: Arc::new(Readers::start(0, published.clone(), &path).unwrap()),
            reclaimer: std::sync::mpsc::channel().0,
            transport: Some(Arc::new(Interface::new(&self.network, at))),
            blocking: Blocking::Simulated,
            path,
            log,
            machine,
            published,
        };
        let options = Options { name: at.to_string(), address: at.to_string(), ..Options::default() };
        let (store, tracker, cancel) =
            (Arc::new(OnceLock::new()), TaskTracker::new(), CancellationToken::new());
        let (started, opened) =
            (RaftStore::start(parts, options, tracker.clone(), cancel.clone()), store.clone());
        let (clients, ended) = (self.clients.clone().filter(|_| at < MACHINES - 1), cancel.clone());
        let process = async move {
            match started.await {
                Ok(store) => {
                    opened.get_or_init(|| store.clone());
                    if let Some(clients) = clients {
                        clients.run(store).await;
                    }
                }
                Err(error) => {
                    tracing::info!(%error, "the member does not start");
                    ended.cancel();
                }
            }
        };
        runtime.spawn(process.instrument(tracing::info_span!("clients")));
        self.machines[at].process = Some(Process { runtime, store, tracker, cancel });
    }

    pub(super) fn kill(&mut self, at: usize, with_power: bool, until: u64) {
        if with_power {
            self.network.lock().power_off(at);
            self.machines[at].disk.lose_power();
        }
        (self.machines[at].process, self.machines[at].start) = (None, until);
    }

    pub(super) fn stop(&mut self, at: usize, until: u64) {
        self.machines[at].start = until;
        self.machines[at].process.iter().for_each(|process| process.cancel.cancel());
    }

    fn store(&self, at: usize) -> Option<&Arc<RaftStore>> {
        self.machines[at].process.as_ref()?.store.get()
    }

    pub(super) fn leader(&self) -> Option<usize> {
        (0..MACHINES)
            .find(|at| self.store(*at).is_some_and(|store| store.progress().status.role == Role::Leader))
    }

    /// Runs an operation in a machine's process, if it is running.
    pub(super) fn operate<F: Future<Output: Send> + Send + 'static>(
        &self,
        at: usize,
        work: impl FnOnce(Arc<RaftStore>) -> F,
    ) -> Option<tokio::task::JoinHandle<F::Output>> {
        Some(self.machines[at].process.as_ref()?.runtime.spawn(work(self.store(at)?.clone())))
    }

    fn step(&mut self) {
        self.tick += 1;
        self.clock.store(self.tick, Ordering::Relaxed);
        self.network.lock().step(self.tick);
        for at in 0..MACHINES {
            let _member = tracing::info_span!("at", tick = self.tick, member = id(at)).entered();
            // Restart a failed member, as a master and its service manager would.
            let has_failed =
                |store: &Arc<RaftStore>| store.failure().is_some_and(|why| !why.contains("removed"));
            if self.tick.is_multiple_of(50) && self.store(at).is_some_and(has_failed) {
                self.kill(at, false, self.tick + 1);
            }
            if self.machines[at].process.is_none() && self.machines[at].start <= self.tick {
                self.start(at);
            }
            let machine = &mut self.machines[at];
            let Some(process) = &machine.process else { continue };
            if machine.paused.0 > self.tick {
                machine.jump += machine.pace * u32::from(machine.paused.1);
                continue;
            }
            let (jump, pace) = (std::mem::take(&mut machine.jump), machine.pace);
            process.runtime.block_on(async {
                if !jump.is_zero() {
                    tokio::time::advance(jump).await;
                }
                tokio::time::sleep(pace).await;
            });
            if process.cancel.is_cancelled() && process.tracker.is_empty() {
                machine.process = None;
            }
        }
    }

    /// Repeats an operation on a machine until it returns a value.
    fn until<T: Send + 'static, F: Future<Output = Option<T>> + Send + 'static>(
        &mut self,
        what: &str,
        at: usize,
        work: impl Fn(Arc<RaftStore>) -> F,
    ) -> T {
        let mut task = None;
        for _ in 0..RECOVERY {
            task = task.or_else(|| self.operate(at, &work));
            self.step();
            if let Some(task) = task.take_if(|task| task.is_finished())
                && let Ok(Some(found)) = futures::executor::block_on(task)
            {
                return found;
            }
        }
        panic!("member {} timed out waiting for {what}", id(at));
    }
}

/// Runs a schedule and checks its invariants. Returns a digest of its history.
pub(super) fn run(seed: u64) -> String {
    // Without this hook, a panic in a task would only end that task.
    let tell = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        tell(panic);
        std::process::exit(1);
    }));
    let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    let (machines, network, clock) = Default::default();
    let mut world = World { tick: 0, machines, network, slack: TTL / 5, clock, clients: None, directory };
    world.machines.iter_mut().for_each(|machine| machine.pace = Duration::from_millis(within(9..12)));
    let members = 0..MACHINES - 1;
    for new in members.clone().skip(1) {
        world.until("a new member", 0, move |store| async move {
            store.add_member(id(new), &new.to_string(), &new.to_string()).await.ok()
        });
    }

    let clock = world.clock.clone();
    let recorder = Recorder::new(0, move || TICK * clock.load(Ordering::Relaxed) as u32);
    let clients = Arc::new(Clients { recorder, are_busy: true.into() });
    world.clients = Some(clients.clone());
    for at in members.clone() {
        let clients = clients.clone();
        world.operate(at, async move |store| clients.run(store).await);
    }
    let (strikes, purges) = (within(30..120) as usize, within(20..300) as usize);
    for _ in 0..FAULT_TICKS {
        if one_in(strikes) {
            world.inject_fault();
        }
        if one_in(purges) {
            world.purge(world.leader().unwrap_or_else(|| below(MACHINES)));
        }
        world.step();
    }

    clients.are_busy.store(false, Ordering::Relaxed);
    let recorder = &clients.recorder;
    let read = |world: &mut World, what, at, wanted: fn(usize) -> bool| {
        world.until(what, at, |store| {
            let clients = clients.clone();
            async move {
                let read = clients.recorder.read(&*store).await.filter(|(_, leased)| wanted(*leased));
                let Some((revision, _)) = read else {
                    tokio::time::sleep(TICK * 30).await;
                    return None;
                };
                Some((revision, store.hash(revision).await.ok()?))
            }
        })
    };
    // Only one schedule in four waits for leases to expire, because that doubles its run time.
    if seed.is_multiple_of(4) {
        read(&mut world, "the end of all leases", 0, |leased| leased == 0);
    }
    let hashes: Vec<_> = members.map(|at| read(&mut world, "a read", at, |_| true)).collect();
    assert!(
        hashes.iter().all(|a| hashes.iter().all(|b| a.0 != b.0 || a.1 == b.1)),
        "members differ: {hashes:?}"
    );
    let history = world.until("the first watch", 0, |_| {
        std::future::ready(
            Some(recorder.history()).filter(|history| history.is_whole()).map(|history| history.clone()),
        )
    });
    if let Err(broken) = history.check(world.slack) {
        panic!("{broken}");
    }
    format!(
        "{:08x}, {} writes, {} ticks",
        crc32fast::hash(format!("{history:?}").as_bytes()),
        history.writes(),
        world.tick
    )
}
