//! Startup and shutdown of a member.

use crate::blocking::Blocking;
use crate::directory::{Directory, OpenError, corrupt, io, start_failed};
use crate::identity::{self, Identity, Invitation};
use crate::log::LogStore;
use crate::peers::{Network, Peers};
use crate::proposer::{PIPELINE, Proposer, QUEUE};
use crate::published::Published;
use crate::readers::Readers;
use crate::reclaimer::{ReclaimCommand, Reclaimer};
use crate::replica::{READS, Replica};
use crate::space::Space;
use crate::state::{StateMachine, chain};
use crate::store::RaftStore;
use crate::transport::{PeerTransport, Transport, listen};
use crate::types::{Command, FIRST_MEMBER, MemberId, Node, TypeConfig};
use crate::{discovery, health, housekeeping, leases, log, stalls, state, status};
use futures::future::BoxFuture;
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
/// How long a single member may take to become the leader.
const LEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a stopping leader may take to transfer leadership.
const SHUTDOWN_TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

/// Options for opening a store.
#[derive(Clone, Debug)]
pub struct Options {
    /// This member's name, unique in the cluster.
    pub name: String,
    /// The address at which other members reach `peers`, as `ip:port`. It may change between restarts.
    pub address: String,
    /// Where another member may be, as `host:port`. It is needed if no member is at an address that this one knows.
    pub contact: Option<String>,
    /// The transport to other members. Without it, the store has a single member.
    pub peers: Option<PeerTransport>,
    /// The result of [`RaftStore::invite`], if this member is joining a cluster.
    pub join: Option<Invitation>,
    /// Size of the cache of disk blocks, in bytes. It can be small, because the kernel caches the files too.
    pub cache_bytes: u64,
    /// The number of reader threads.
    pub readers: usize,
    /// Writes are refused when free space falls below this many bytes plus the size of the largest table (at most 192
    /// MiB), which the engine needs for merges. Deletions, compactions and urgent writes are allowed until an eighth of
    /// it is left. 0 disables the limit: the engine may then hit a full disk and must be reopened.
    pub min_free_bytes: u64,
    /// Writes are refused in the same way when the tables exceed this many bytes. 0 disables the limit.
    pub quota_bytes: u64,
    /// Whether to preallocate the space that writes need, so that they continue when something else fills the disk.
    pub reserves_space: bool,
    /// The URL at which etcd clients reach this member, or empty if there is none. It is only reported to others.
    pub client_url: String,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            name: String::new(),
            address: String::new(),
            contact: None,
            peers: None,
            join: None,
            cache_bytes: 4 << 20,
            readers: 2,
            min_free_bytes: 64 << 20,
            quota_bytes: 0,
            reserves_space: false,
            client_url: String::new(),
        }
    }
}

pub(crate) fn config() -> Config {
    Config {
        cluster_name: "orlop".to_owned(),
        // The leader sends a heartbeat every 1.5 intervals. A follower waits for the maximum election timeout (the
        // leader's lease), and then for a random timeout.
        heartbeat_interval: 100,
        election_timeout_min: 400,
        election_timeout_max: 600,
        max_payload_entries: 64,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_ENTRIES),
        // `housekeeping` decides when the log is purged.
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    }
}

/// All of a member's access to disks, threads and the network. The simulation substitutes its own.
pub(crate) struct Parts {
    pub(crate) path: PathBuf,
    pub(crate) me: Identity,
    pub(crate) config: Config,
    pub(crate) log: LogStore,
    pub(crate) machine: StateMachine,
    pub(crate) published: Arc<Published>,
    pub(crate) readers: Arc<Readers>,
    pub(crate) reclaimer: std::sync::mpsc::Sender<ReclaimCommand>,
    pub(crate) transport: Option<Arc<dyn Transport>>,
    pub(crate) blocking: Blocking,
}

type Work = Box<dyn FnOnce() + Send>;

/// Opens a data directory, checks that no data is lost, and starts its threads, which `tracker` waits for. Blocks.
fn open_directory(path: &Path, options: &Options, tracker: &TaskTracker) -> Result<Parts, OpenError> {
    let directory = Directory::claim(path)?;
    let me = identity::claim(&directory, options.join)?;
    let space = Arc::new(Space::new(path, options.min_free_bytes, options.quota_bytes));
    // The log and the state machine replay their journals in parallel.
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
        return Err(corrupt(path, "the state is missing writes that are no longer in the log"));
    }
    let keyspaces = state_disk.all();
    let (machine, worker) =
        state::new(Box::new(state_disk), progress, me.member, space.clone(), directory.spool())
            .map_err(|e| corrupt(path, e))?;
    let published = worker.published.clone();
    let (log, log_jobs) = LogStore::new(bounds, published.clone());
    let (reclaimer, orders) = std::sync::mpsc::channel();
    let (state, lock) = (machine.jobs.clone(), directory.hold()?);
    let reserves_space = options.reserves_space;
    let threads: [(&str, Work); 3] = [
        ("raft-log", Box::new(|| log_disk.run(log_jobs))),
        ("raft-state", Box::new(|| worker.run())),
        (
            "raft-space",
            Box::new(move || {
                Reclaimer { space, keyspaces, state, reserves_space }.run(&orders);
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
    // The readers hold no files, and exit when the last handle to the store is dropped.
    let readers = Arc::new(Readers::start(options.readers.max(1), published.clone(), path)?);
    let transport = options.peers.clone().map(|transport| Arc::new(transport) as Arc<dyn Transport>);
    let (path, blocking) = (path.to_owned(), Blocking::Threads(tracker.clone()));
    Ok(Parts { path, me, config: config(), log, machine, published, readers, reclaimer, transport, blocking })
}

impl RaftStore {
    /// Opens the store in `directory`, creating it if needed. Tasks run on `tracker` until `cancel` fires; a leader
    /// then transfers leadership before it stops.
    ///
    /// For a single member, this returns once every acknowledged write can be read. In a larger cluster it returns
    /// immediately, and the member serves once it reaches the others; see [`RaftStore::ready`].
    ///
    /// # Errors
    /// [`OpenError`]
    pub fn open(
        directory: &Path,
        options: Options,
        tracker: TaskTracker,
        cancel: CancellationToken,
    ) -> BoxFuture<'_, Result<Arc<Self>, OpenError>> {
        // Boxed, or all of Raft would be compiled in the caller's crate, at its optimization level.
        Box::pin(async move {
            let (path, wanted, threads) = (directory.to_owned(), options.clone(), tracker.clone());
            let opening = tracker.spawn_blocking(move || open_directory(&path, &wanted, &threads));
            // The engine panics on some kinds of damage.
            let parts = opening.await.map_err(|e| corrupt(directory, e))??;
            Self::start(parts, options, tracker, cancel).await
        })
    }

    pub(crate) async fn start(
        parts: Parts,
        options: Options,
        tracker: TaskTracker,
        cancel: CancellationToken,
    ) -> Result<Arc<Self>, OpenError> {
        let Parts { path, me, config, log, machine, published, readers, reclaimer, transport, blocking } =
            parts;
        let (jobs, built) = (machine.jobs.clone(), machine.built.clone());
        // The transport must outlive `cancel`, so that a leader can hand over.
        let ended = CancellationToken::new();
        let listening = ended.clone();
        let peers = Peers::new(
            me,
            options.address.clone(),
            transport.clone(),
            blocking,
            published.clone(),
            tracker.clone(),
            ended.clone(),
        );
        let config = Arc::new(config.validate().map_err(start_failed(&path))?);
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
            timed_out_last: AtomicBool::new(false),
            is_full: watch::Sender::new(false),
            tracker: tracker.clone(),
            cancel: cancel.clone(),
            removed: CancellationToken::new(),
        });
        {
            // Shuts everything down in order.
            let (replica, cancel, log) = (replica.clone(), cancel.clone(), log.clone());
            let reclaimer = reclaimer.clone();
            tracker.spawn(async move {
                cancel.cancelled().await;
                if let Some(next) = replica.next_leader() {
                    let _ = tokio::time::timeout(SHUTDOWN_TRANSFER_TIMEOUT, replica.hand_over(next)).await;
                }
                let _ = replica.raft.shutdown().await;
                ended.cancel();
                log.stop();
                let _ = (jobs.send(state::Job::Stop), reclaimer.send(ReclaimCommand::Stop));
                replica.published.close();
            });
        }
        let node = Node { name: options.name, address: options.address };
        let alone = lead_alone(&raft, me.member, &node, &path).await?;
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
        until(Box::pin(housekeeping::maintain_membership(replica.clone(), log, node, path.clone())));
        let (status, seen) = watch::channel(status::of(&replica));
        until(Box::pin(status::publish(replica.clone(), status)));
        until(Box::pin(stalls::watch(replica.clone())));
        until(Box::pin(leases::expire(replica.clone())));
        until(Box::pin(health::watch(replica.clone())));
        // The leader calls a member that is joining.
        if !alone && options.join.is_none() {
            until(Box::pin(discovery::run(replica.clone(), options.contact)));
        }
        match transport {
            Some(transport) => {
                tracker.spawn(listen(transport, replica.clone(), tracker.clone(), listening));
            }
            None if !alone => return Err(OpenError::NoPeers { path }),
            None => {}
        }
        Ok(Arc::new(Self { replica, readers, status: seen, reclaimer }))
    }
}

/// Makes a single member the leader immediately. Returns `false` if it has, or is about to have, other members.
async fn lead_alone(
    raft: &Raft<TypeConfig>,
    member: MemberId,
    node: &Node,
    path: &Path,
) -> Result<bool, OpenError> {
    if !raft.is_initialized().await.map_err(start_failed(path))? {
        if member != FIRST_MEMBER {
            return Ok(false);
        }
        raft.initialize(BTreeMap::from([(member, node.clone())])).await.map_err(start_failed(path))?;
    } else {
        let metrics = raft.server_metrics().borrow().clone();
        if metrics.membership_config.voter_ids().any(|id| id != member) {
            return Ok(false);
        }
        if metrics.current_leader != Some(member) {
            raft.trigger().elect().await.map_err(start_failed(path))?;
        }
    }
    raft.wait(Some(LEAD_TIMEOUT)).current_leader(member, "lead").await.map_err(start_failed(path))?;
    // An entry of this term commits, and thereby applies, all entries of earlier terms.
    raft.client_write(Command(encode_batch(&[]).into())).await.map_err(start_failed(path))?;
    Ok(true)
}
