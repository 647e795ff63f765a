//! [`RaftStore`], the public interface of a member.

use crate::backup::Backup;
use crate::identity::{ClusterId, Invitation};
use crate::members::{Health, Member, MembershipError};
use crate::published::Published;
use crate::readers::Readers;
use crate::reclaimer::ReclaimCommand;
use crate::replica::Replica;
use crate::state::View;
use crate::status::{self, Progress, Status};
use crate::types::MemberId;
use crate::wire::{PeerRequest, PeerResponse};
use async_trait::async_trait;
use bytes::Bytes;
use orlop_store::{
    Counters, Lease, LeaseId, Op, Range, RangeResult, Remaining, Request, Span, Store, StoreError, Txn,
    TxnResult, WatchReceiver, apply, check_revision, hash, leased_keys, range, start_watch, validate,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{oneshot, watch};

/// The replicated store. Its files are released when its tasks have ended (`cancel`, then wait for
/// the tracker).
pub struct RaftStore {
    pub(crate) replica: Arc<Replica>,
    pub(crate) readers: Arc<Readers>,
    pub(crate) status: watch::Receiver<Status>,
    pub(crate) reclaimer: std::sync::mpsc::Sender<ReclaimCommand>,
}

impl RaftStore {
    async fn run(&self, txn: Txn, urgent: bool) -> Result<TxnResult, StoreError> {
        validate(&txn)?;
        if !txn.only_reads() {
            return self.replica.write(Request::Txn(txn), urgent).await;
        }
        let may_be_stale = txn.any(&mut |_| true)
            && !txn.any(&mut |op| !matches!(op, Op::Range(Range { serializable: true, .. })));
        if !may_be_stale {
            self.replica.linearizable().await?;
        }
        let read = move |view: &View| {
            Ok(apply(&*view.tables, view.counters, vec![Request::Txn(txn)])?.outcomes.pop())
        };
        self.readers.read(read).await?.ok_or(StoreError::Unavailable)?
    }

    fn published(&self) -> &Published {
        &self.replica.published
    }

    fn view(&self) -> Result<Arc<View>, StoreError> {
        self.published().view().ok_or_else(|| self.published().refusal())
    }

    // === Leases ===

    /// Creates a lease that expires `ttl` seconds after its last renewal. [`Op::Amend`] attaches keys to it.
    ///
    /// # Errors
    /// [`StoreError::LeaseExists`], and those of [`Store::txn`].
    pub async fn grant(&self, id: LeaseId, ttl: u64) -> Result<(), StoreError> {
        self.replica.write(Request::Grant(Lease { id, ttl, nonce: rand::random() }), false).await.map(drop)
    }

    /// Revokes a lease and deletes its keys.
    ///
    /// # Errors
    /// [`StoreError::LeaseNotFound`], and those of [`Store::txn`].
    pub async fn revoke(&self, id: LeaseId) -> Result<(), StoreError> {
        self.replica.write(Request::Revoke { id, nonce: None }, false).await.map(drop)
    }

    /// Resets a lease to its full TTL, starting no earlier than this call. Returns `None` if it has expired.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`]
    pub async fn renew(&self, id: LeaseId) -> Result<Option<Remaining>, StoreError> {
        self.replica.lease(id, true).await
    }

    /// Returns a lease's remaining lifetime, or `None` if it has expired.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`]
    pub async fn time_to_live(&self, id: LeaseId) -> Result<Option<Remaining>, StoreError> {
        self.replica.lease(id, false).await
    }

    /// Returns the keys attached to a lease.
    ///
    /// # Errors
    /// See [`Store::range`].
    pub async fn leased_keys(&self, id: LeaseId) -> Result<Vec<Bytes>, StoreError> {
        self.replica.linearizable().await?;
        self.readers.read(move |view| Ok(leased_keys(&*view.tables, id)?)).await
    }

    /// Returns the IDs of all leases.
    ///
    /// # Errors
    /// See [`Store::range`].
    pub async fn leases(&self) -> Result<Vec<LeaseId>, StoreError> {
        self.replica.linearizable().await?;
        Ok(self.published().lessor.lock().ids().collect())
    }

    // === This member's data ===

    /// Returns this member's newest and compacted revisions.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] while a snapshot is being installed.
    pub fn counters(&self) -> Result<Counters, StoreError> {
        Ok(self.view()?.counters)
    }

    /// Returns the size of this member's tables in bytes. The quota applies to this size.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.published().space.size()
    }

    /// Whether there is no other member, not even one that is still joining.
    #[must_use]
    pub fn is_sole_member(&self) -> bool {
        self.published().is_alone() && self.published().membership().nodes().count() == 1
    }

    /// Whether this member's disk is nearly full, or its quota is reached.
    #[must_use]
    pub fn lacks_room(&self) -> bool {
        self.replica.health().lacks_room
    }

    /// Returns whether a write has failed for lack of space, and nothing else has.
    #[must_use]
    pub fn has_hit_full_disk(&self) -> bool {
        self.published().has_hit_full_disk()
    }

    /// Returns the reason if this member has stopped serving until it is reopened.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        if let StoreError::Poisoned { message } = self.published().refusal() { Some(message) } else { None }
    }

    /// Returns a checksum of all keys at `revision`. It is the same on all members.
    ///
    /// # Errors
    /// See [`Store::range`].
    pub async fn hash(&self, revision: u64) -> Result<u32, StoreError> {
        self.readers.read(move |view| hash(&*view.tables, view.counters, revision)).await
    }

    /// Takes a snapshot of this member's current data, even without a quorum. Writes continue while it is read.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] while a snapshot is being installed.
    pub fn backup(&self) -> Result<Backup, StoreError> {
        Ok(Backup::new(self.view()?, self.replica.peers.blocking.clone()))
    }

    /// Reclaims the disk space of deleted and compacted data on this member. Reads and writes continue.
    ///
    /// # Errors
    /// [`StoreError::NoSpace`] if there is no space for a second copy of a table.
    pub async fn defragment(&self) -> Result<(), StoreError> {
        let (reply, done) = oneshot::channel();
        self.reclaimer.send(ReclaimCommand::Merge(reply)).map_err(|_| StoreError::Unavailable)?;
        done.await.map_err(|_| StoreError::Unavailable)?.then_some(()).ok_or(StoreError::NoSpace)
    }

    // === The members ===

    /// Returns the health of this member and of every other member that responds within a second.
    pub async fn health(&self) -> BTreeMap<MemberId, Health> {
        self.replica.health_of_all().await
    }

    /// The cluster that this store belongs to.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.replica.me.cluster
    }

    /// This member's id.
    #[must_use]
    pub fn member(&self) -> MemberId {
        self.replica.me.member
    }

    /// Watches this member's role and the current leader. Use it to detect that the member was removed.
    #[must_use]
    pub fn status(&self) -> watch::Receiver<Status> {
        self.status.clone()
    }

    /// Returns the Raft term.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.status.borrow().term
    }

    /// Returns replication progress for metrics. Cheap.
    #[must_use]
    pub fn progress(&self) -> Progress {
        status::progress(&self.replica)
    }

    /// Waits until this member can serve requests: it has been added, has found the leader and has caught up. There is
    /// no timeout. Cancel-safe.
    ///
    /// # Errors
    /// [`StoreError::Poisoned`] if it can never serve, for example because it was removed.
    pub async fn ready(&self) -> Result<(), StoreError> {
        loop {
            if let Some(message) = self.published().poison() {
                return Err(StoreError::Poisoned { message });
            }
            if self.replica.cancel.is_cancelled() {
                return Err(StoreError::Unavailable);
            }
            if self.published().applied() > 0 && self.replica.linearizable().await.is_ok() {
                return Ok(());
            }
            self.replica.pause().await;
        }
    }

    /// Lists the members. If the leader is unreachable, returns this member's view, without lag.
    pub async fn members(&self) -> Vec<Member> {
        match self.replica.request_leader(PeerRequest::Members).await {
            Ok(PeerResponse::Members(members)) => members,
            _ => self.replica.members(),
        }
    }

    /// Allocates an ID for a new member. The member opens its store with the invitation, and then
    /// [`RaftStore::add_member`] adds it. An unused invitation leaves no state behind.
    ///
    /// # Errors
    /// [`MembershipError::Unavailable`]
    pub async fn invite(&self) -> Result<Invitation, MembershipError> {
        match self.replica.request_leader(PeerRequest::Invite).await? {
            PeerResponse::Invited(member) => Ok(Invitation { cluster: self.cluster(), member }),
            _ => Err(MembershipError::Unavailable),
        }
    }

    /// Adds an invited member whose store is open: replicates the data to it, then promotes it to voter. The name and
    /// address must match its options. Idempotent.
    ///
    /// # Errors
    /// [`MembershipError`]. The membership is then unchanged.
    pub async fn add_member(&self, id: MemberId, name: &str, address: &str) -> Result<(), MembershipError> {
        let (name, address) = (name.to_owned(), address.to_owned());
        let member = Member { id, name, address, voter: false, leader: false, lag: None };
        self.replica.request_leader(PeerRequest::Add(member)).await.map(drop)
    }

    /// Removes a member, whether or not it is running. It stops serving permanently, and its data directory cannot be
    /// used again. A leader transfers leadership first.
    ///
    /// # Errors
    /// [`MembershipError`]
    pub async fn remove_member(&self, id: MemberId) -> Result<(), MembershipError> {
        self.replica.request_leader(PeerRequest::Remove(id)).await.map(drop)
    }

    /// Transfers leadership to another member.
    ///
    /// # Errors
    /// [`MembershipError`]
    pub async fn move_leadership(&self, to: MemberId) -> Result<(), MembershipError> {
        self.replica.request_leader(PeerRequest::Move(to)).await.map(drop)
    }
}

#[async_trait]
impl Store for RaftStore {
    async fn range(&self, request: Range) -> Result<RangeResult, StoreError> {
        // Past revisions never change, so they need no read index.
        let past = request.revision != 0 && request.revision <= self.revision();
        if !request.serializable && !past {
            self.replica.linearizable().await?;
        }
        self.readers.read(move |view| range(&*view.tables, view.counters, &request)).await
    }

    async fn txn(&self, txn: Txn) -> Result<TxnResult, StoreError> {
        self.run(txn, false).await
    }

    async fn urgent_txn(&self, txn: Txn) -> Result<TxnResult, StoreError> {
        self.run(txn, true).await
    }

    async fn watch(&self, start: Bytes, end: Bytes, after: u64) -> Result<WatchReceiver, StoreError> {
        if let Some(message) = self.published().poison() {
            return Err(StoreError::Poisoned { message });
        }
        if after > self.revision() {
            self.replica.linearizable().await?;
        }
        check_revision(self.counters()?, after)?;
        let span = Span { start, end };
        Ok(start_watch(
            &self.published().hub,
            &self.readers,
            &self.replica.tracker,
            &self.replica.cancel,
            span,
            after,
        ))
    }

    fn revision(&self) -> u64 {
        self.published().revision()
    }

    async fn read_index(&self) -> Result<u64, StoreError> {
        self.replica.linearizable().await?;
        Ok(self.revision())
    }

    async fn compact(&self, revision: u64) -> Result<(), StoreError> {
        self.replica.write(Request::Compact { revision }, true).await.map(drop)
    }

    fn request_progress(&self) {
        self.published().hub.send_progress();
    }
}
