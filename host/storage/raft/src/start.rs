//! How a member begins, and how it ends.

use crate::blocking::Blocking;
use crate::directory::{Directory, OpenError, corrupt, io};
use crate::identity::{self, Identity, Invitation};
use crate::log::LogStore;
use crate::peers::{Network, Peers};
use crate::proposer::{PIPELINE, Proposer, QUEUE};
use crate::published::Published;
use crate::readers::Readers;
use crate::reclaimer::{Order, Reclaimer};
use crate::replica::{READS, Replica};
use crate::space::Space;
use crate::state::{StateMachine, chain};
use crate::store::RaftStore;
use crate::transport::{PeerTransport, Wires, listen};
use crate::types::{Command, FOUNDER, MemberId, Node, TypeConfig};
use crate::{health, housekeeping, leases, log, stalls, state, status};
use openraft::{Config, Raft, SnapshotPolicy};
use orlop_store::encode_batch;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Log entries between two snapshots.
const SNAPSHOT_ENTRIES: u64 = 2000;
/// How long a lone member may take to lead. It has nobody to wait for.
const LEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a member that stops may take to hand over.
const FAREWELL: Duration = Duration::from_secs(3);

/// How to open a store.
#[derive(Clone, Debug)]
pub struct Options {
    /// This member's name among the others.
    pub name: String,
    /// Where the other members reach `peers`, as `ip:port`. It may be another one at each start.
    pub address: String,
    /// How members reach each other. A store without it has one member.
    pub peers: Option<PeerTransport>,
    /// What [`RaftStore::invite`] gave for this member, where it joins a cluster.
    pub join: Option<Invitation>,
    /// Size of the cache of disk blocks, in bytes.
    pub cache_bytes: u64,
    /// Threads that read.
    pub readers: usize,
    /// Writes are refused where the file system has less space than this, in bytes, and as much
    /// again as the largest table holds (192 MiB at most), which the engine needs to merge tables.
    /// Deletions, compactions and urgent writes pass until an eighth of it is left. 0 for no limit:
    /// the engine itself may then find the disk full, and must be opened again.
    pub min_free_bytes: u64,
    /// The same happens where the tables take more bytes than this; 0 for no limit.
    pub quota_bytes: u64,
    /// Where clients of the store reach this member, for whoever asks; empty where they do not.
    pub client_url: String,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            name: String::new(),
            address: String::new(),
            peers: None,
            join: None,
            cache_bytes: 8 << 20,
            readers: 2,
            min_free_bytes: 64 << 20,
            quota_bytes: 0,
            client_url: String::new(),
        }
    }
}

pub(crate) fn config() -> Config {
    Config {
        cluster_name: "orlop".to_owned(),
        // The leader shows itself every one and a half heartbeats. A follower waits for the larger
        // timeout, the lease, and then for a random one.
        heartbeat_interval: 100,
        election_timeout_min: 400,
        election_timeout_max: 600,
        max_payload_entries: 64,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_ENTRIES),
        // What leaves the log is decided in `housekeeping`.
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    }
}

/// All by which a member touches disks, threads and the network. A simulation has its own.
pub(crate) struct Parts {
    pub(crate) path: PathBuf,
    pub(crate) me: Identity,
    pub(crate) config: Config,
    pub(crate) log: LogStore,
    pub(crate) machine: StateMachine,
    pub(crate) published: Arc<Published>,
    pub(crate) readers: Arc<Readers>,
    pub(crate) reclaimer: std::sync::mpsc::Sender<Order>,
    pub(crate) wires: Option<Arc<dyn Wires>>,
    pub(crate) blocking: Blocking,
}

type Work = Box<dyn FnOnce() + Send>;

/// Opens a folder, checks that it has lost nothing, and starts its threads, which `tracker` waits for. Blocks.
fn open_directory(path: &Path, options: &Options, tracker: &TaskTracker) -> Result<Parts, OpenError> {
    let directory = Directory::claim(path)?;
    let me = identity::claim(&directory, options.join)?;
    let space = Arc::new(Space::new(path, options.min_free_bytes, options.quota_bytes));
    // The two replay their journals side by side.
    let (log, state) = std::thread::scope(|scope| {
        let log = scope.spawn(|| log::disk::Disk::open(&directory, &space));
        let state = state::disk::Disk::open(&directory, options.cache_bytes, &space);
        (log.join(), state)
    });
    let (log_disk, bounds) =
        log.map_err(|_| corrupt(path, "the engine panicked while it read the log"))??;
    let (state_disk, progress) = state?;
    if let Some(loss) = log_disk.loss(&bounds) {
        return Err(corrupt(path, loss));
    }
    if bounds.purged > progress.applied {
        return Err(corrupt(path, "the state has lost writes that the log no longer has"));
    }
    let keyspaces = state_disk.all();
    let (machine, worker) =
        state::new(Box::new(state_disk), progress, me.member, space.clone(), directory.spool())
            .map_err(|e| corrupt(path, e))?;
    let published = worker.published.clone();
    let (log, log_jobs) = LogStore::new(bounds, published.clone());
    let (reclaimer, orders) = std::sync::mpsc::channel();
    let (state, lock) = (machine.jobs.clone(), directory.hold()?);
    let threads: [(&str, Work); 3] = [
        ("raft-log", Box::new(|| log_disk.run(log_jobs))),
        ("raft-state", Box::new(|| worker.run())),
        (
            "raft-space",
            Box::new(move || {
                Reclaimer { space, keyspaces, state }.run(&orders);
                drop(lock);
            }),
        ),
    ];
    for (name, work) in threads {
        let running = tracker.token();
        let tracked = move || {
            work();
            drop(running);
        };
        std::thread::Builder::new().name(name.to_owned()).spawn(tracked).map_err(io(path))?;
    }
    // Readers hold nothing of the folder, and end with the last handle to the store.
    let readers = Arc::new(Readers::start(options.readers.max(1), published.clone(), path)?);
    let wires = options.peers.clone().map(|transport| Arc::new(transport) as Arc<dyn Wires>);
    let (path, blocking) = (path.to_owned(), Blocking::Threads(tracker.clone()));
    Ok(Parts { path, me, config: config(), log, machine, published, readers, reclaimer, wires, blocking })
}

impl RaftStore {
    /// Opens the store in `directory`, which is created where it does not exist. Tasks run on `tracker`
    /// until `cancel`, upon which a leader first hands over.
    ///
    /// A lone member returns when every write that was ever acknowledged can be read. One of several
    /// returns at once and serves as soon as it finds the others; see [`RaftStore::ready`].
    ///
    /// # Errors
    /// [`OpenError`]
    pub async fn open(
        directory: &Path,
        options: Options,
        tracker: TaskTracker,
        cancel: CancellationToken,
    ) -> Result<Arc<Self>, OpenError> {
        let (path, wanted, threads) = (directory.to_owned(), options.clone(), tracker.clone());
        let opening = tracker.spawn_blocking(move || open_directory(&path, &wanted, &threads));
        // The engine panics on some kinds of damage.
        let parts = opening.await.map_err(|e| corrupt(directory, e))??;
        Self::start(parts, options, tracker, cancel).await
    }

    pub(crate) async fn start(
        parts: Parts,
        options: Options,
        tracker: TaskTracker,
        cancel: CancellationToken,
    ) -> Result<Arc<Self>, OpenError> {
        let Parts { path, me, config, log, machine, published, readers, reclaimer, wires, blocking } = parts;
        let failed = |message: String| OpenError::Raft { path: path.clone(), message };
        let (jobs, built) = (machine.jobs.clone(), machine.built.clone());
        // The transport must outlive `cancel`, so that a leader can hand over.
        let ended = CancellationToken::new();
        let listening = ended.clone();
        let peers = Peers::new(
            me,
            options.address.clone(),
            wires.clone(),
            blocking,
            published.clone(),
            tracker.clone(),
            ended.clone(),
        );
        let config = Arc::new(config.validate().map_err(|e| failed(e.to_string()))?);
        let raft = Raft::new(me.member, config, Network(peers.clone()), log.clone(), machine)
            .await
            .map_err(|e| corrupt(&path, chain(&e)))?;
        let (proposals, proposed) = mpsc::channel(QUEUE);
        let (reads, read) = mpsc::channel(READS);
        let replica = Arc::new(Replica {
            me,
            client_url: options.client_url,
            metrics: raft.server_metrics(),
            raft: raft.clone(),
            published: published.clone(),
            peers,
            proposals,
            reads,
            pipeline: Arc::new(Semaphore::new(PIPELINE as usize)),
            callers: parking_lot::Mutex::default(),
            change: tokio::sync::Mutex::new(()),
            hopeless: AtomicBool::new(false),
            tracker: tracker.clone(),
            cancel: cancel.clone(),
            removed: CancellationToken::new(),
        });
        {
            // Ends everything in order.
            let (replica, cancel, log) = (replica.clone(), cancel.clone(), log.clone());
            let reclaimer = reclaimer.clone();
            tracker.spawn(async move {
                cancel.cancelled().await;
                if let Some(next) = replica.next_leader() {
                    let _ = tokio::time::timeout(FAREWELL, replica.hand_over(next)).await;
                }
                let _ = replica.raft.shutdown().await;
                ended.cancel();
                log.stop();
                let _ = (jobs.send(state::Job::Stop), reclaimer.send(Order::Stop));
                replica.published.close();
            });
        }
        let node = Node { name: options.name, address: options.address };
        let alone = lead_alone(&raft, me.member, &node).await.map_err(&failed)?;
        let proposer = Proposer {
            metrics: replica.metrics.clone(),
            data: raft.data_metrics(),
            raft,
            log: log.clone(),
            published: published.clone(),
            pipeline: replica.pipeline.clone(),
            tracker: tracker.clone(),
        };
        tracker.spawn(proposer.run(proposed, cancel.clone()));
        tracker.spawn(replica.clone().confirm(read));
        tracker.spawn(published.hub.clone().run(cancel.clone()));
        let until = |work: std::pin::Pin<Box<dyn Future<Output = ()> + Send>>| {
            let cancel = cancel.clone();
            tracker.spawn(async move {
                tokio::select! {
                    () = cancel.cancelled() => {}
                    () = work => {}
                }
            })
        };
        until(Box::pin(housekeeping::purge(replica.clone(), log.clone(), built)));
        until(Box::pin(housekeeping::tend(replica.clone(), log, node, path.clone())));
        let (status, seen) = watch::channel(status::of(&replica));
        until(Box::pin(status::publish(replica.clone(), status)));
        until(Box::pin(stalls::watch(replica.clone())));
        until(Box::pin(leases::expire(replica.clone())));
        until(Box::pin(health::watch(replica.clone())));
        match wires {
            Some(wires) => {
                tracker.spawn(listen(wires, replica.clone(), tracker.clone(), listening));
            }
            None if !alone => return Err(OpenError::NoPeers { path }),
            None => {}
        }
        Ok(Arc::new(Self { replica, readers, status: seen, reclaimer }))
    }
}

/// Makes a member that has no others lead, at once. `false` where there are others, or will be.
async fn lead_alone(raft: &Raft<TypeConfig>, member: MemberId, node: &Node) -> Result<bool, String> {
    if !raft.is_initialized().await.map_err(|e| e.to_string())? {
        if member != FOUNDER {
            return Ok(false);
        }
        raft.initialize(BTreeMap::from([(member, node.clone())])).await.map_err(|e| e.to_string())?;
    } else {
        let metrics = raft.server_metrics().borrow().clone();
        if metrics.membership_config.voter_ids().any(|id| id != member) {
            return Ok(false);
        }
        if metrics.current_leader != Some(member) {
            raft.trigger().elect().await.map_err(|e| e.to_string())?;
        }
    }
    raft.wait(Some(LEAD_TIMEOUT)).current_leader(member, "lead").await.map_err(|e| e.to_string())?;
    // An entry of this term commits, and so applies, all entries of earlier ones.
    raft.client_write(Command(encode_batch(&[]).into())).await.map_err(|e| chain(&e))?;
    Ok(true)
}
