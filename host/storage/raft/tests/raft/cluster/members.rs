//! A test cluster whose members can be started and stopped.

use super::authority::Authority;
use super::links::Links;
use bytes::Bytes;
use orlop_raft::{Invitation, MemberId, OpenError, Options, RaftStore, Role};
use orlop_store::{Op, Range, Store, StoreError, Txn};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
const ON_DISK: &str = "ORLOP_CLUSTER_ON_DISK";

/// A running member.
pub(crate) struct Running {
    pub(crate) store: Arc<RaftStore>,
    pub(crate) address: String,
    tracker: TaskTracker,
    cancel: CancellationToken,
}

impl Running {
    pub(crate) async fn close(self) {
        self.cancel.cancel();
        self.tracker.close();
        tokio::time::timeout(TIMEOUT, self.tracker.wait()).await.expect("the member does not end");
    }
}

/// Uses memory if there is space, because three members on one disk wait for each other's syncs. Uses the disk if
/// [`ON_DISK`] is set.
fn directory() -> tempfile::TempDir {
    let memory = Path::new("/dev/shm");
    let headroom = nix::sys::statvfs::statvfs(memory).map_or(0, |s| s.blocks_available() * s.fragment_size());
    if headroom > 2 << 30 && std::env::var_os(ON_DISK).is_none() {
        return tempfile::tempdir_in(memory).unwrap();
    }
    tempfile::tempdir().unwrap()
}

/// Members, numbered from 0, and the network between them.
pub(crate) struct Cluster {
    pub(crate) authority: Authority,
    pub(crate) links: Links,
    pub(crate) directory: tempfile::TempDir,
    pub(crate) members: Vec<Option<Running>>,
    /// The quota for members started from now on.
    pub(crate) quota_bytes: u64,
    /// The contact for members started from now on.
    pub(crate) contact: Option<String>,
    _cancel: DropGuard,
}

impl Cluster {
    /// `count` members, all of which vote.
    pub(crate) async fn new(count: usize) -> Self {
        Self::with_round_trip(count, Duration::ZERO).await
    }

    pub(crate) async fn with_round_trip(count: usize, round_trip: Duration) -> Self {
        let cancel = CancellationToken::new();
        let mut cluster = Self {
            authority: Authority::new(),
            links: Links::new(round_trip / 2, TaskTracker::new(), cancel.clone()),
            directory: directory(),
            members: Vec::new(),
            quota_bytes: 0,
            contact: None,
            _cancel: cancel.drop_guard(),
        };
        cluster.members.push(Some(cluster.start(0, None).await.unwrap()));
        for _ in 1..count {
            cluster.grow().await;
        }
        cluster
    }

    pub(crate) fn path(&self, number: usize) -> PathBuf {
        self.directory.path().join(number.to_string())
    }

    /// Opens the store of a member.
    pub(crate) async fn start(&self, number: usize, join: Option<Invitation>) -> Result<Running, OpenError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = self.links.proxy(number, listener.local_addr().unwrap()).await.to_string();
        self.start_at(number, join, listener, address).await
    }

    /// Like [`Self::start`], for a member that others reach at `address`.
    pub(crate) async fn start_at(
        &self,
        number: usize,
        join: Option<Invitation>,
        listener: TcpListener,
        address: String,
    ) -> Result<Running, OpenError> {
        let options = Options {
            name: format!("m{number}"),
            address: address.clone(),
            peers: Some(self.authority.transport(listener, number)),
            join,
            contact: self.contact.clone(),
            quota_bytes: self.quota_bytes,
            ..Options::default()
        };
        let (tracker, cancel) = (TaskTracker::new(), CancellationToken::new());
        match RaftStore::open(&self.path(number), options, tracker.clone(), cancel.clone()).await {
            Ok(store) => Ok(Running { store, address, tracker, cancel }),
            Err(error) => {
                cancel.cancel();
                tracker.close();
                tracker.wait().await;
                Err(error)
            }
        }
    }

    /// Adds a member and returns its number.
    pub(crate) async fn grow(&mut self) -> usize {
        let number = self.members.len();
        let invitation = self.store(0).invite().await.unwrap();
        let running = self.start(number, Some(invitation)).await.unwrap();
        assert_eq!(running.store.status().borrow().role, Role::Joining);
        self.store(0).add_member(invitation.member, &format!("m{number}"), &running.address).await.unwrap();
        tokio::time::timeout(TIMEOUT, running.store.ready()).await.expect("it does not serve").unwrap();
        self.members.push(Some(running));
        number
    }

    /// Shuts a member down gracefully.
    pub(crate) async fn stop(&mut self, number: usize) {
        self.members[number].take().unwrap().close().await;
    }

    pub(crate) async fn restart(&mut self, number: usize) {
        self.members[number] = Some(self.start(number, None).await.unwrap());
    }

    pub(crate) fn store(&self, number: usize) -> Arc<RaftStore> {
        self.members[number].as_ref().unwrap().store.clone()
    }

    pub(crate) fn number(&self, id: MemberId) -> usize {
        let is = |m: &Option<Running>| m.as_ref().is_some_and(|m| m.store.member() == id);
        self.members.iter().position(is).unwrap()
    }

    /// Returns the leader according to member `number`.
    pub(crate) async fn leader(&self, number: usize) -> usize {
        let mut status = self.store(number).status();
        let found = tokio::time::timeout(TIMEOUT, status.wait_for(|s| s.leader.is_some())).await;
        let id = found.expect("there is no leader").unwrap().leader.unwrap();
        self.number(id)
    }
}

pub(crate) fn put(key: &str, value: impl Into<Bytes>) -> Txn {
    let op = Op::Put { key: Bytes::copy_from_slice(key.as_bytes()), value: value.into() };
    Txn { success: vec![op], ..Txn::default() }
}

/// The value of a key, as a linearizable read sees it.
pub(crate) async fn get(store: &RaftStore, key: &str) -> Option<Bytes> {
    try_get(store, key).await.unwrap()
}

pub(crate) async fn try_get(store: &RaftStore, key: &str) -> Result<Option<Bytes>, StoreError> {
    let range = Range { start: Bytes::copy_from_slice(key.as_bytes()), ..Range::default() };
    Ok(store.range(range).await?.kvs.pop().map(|kv| kv.value))
}

/// Polls `holds` until it returns true.
pub(crate) async fn until<F: Future<Output = bool>>(what: &str, mut holds: impl FnMut() -> F) {
    let started_at = Instant::now();
    while !holds().await {
        assert!(started_at.elapsed() < TIMEOUT, "timed out: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
