//! [`RaftStore`]: what can be asked of a member.

use crate::backup::Backup;
use crate::identity::{ClusterId, Invitation};
use crate::members::{Health, Member, MembershipError};
use crate::published::Published;
use crate::readers::Readers;
use crate::reclaimer::Order;
use crate::replica::Replica;
use crate::state::View;
use crate::status::{self, Progress, Status};
use crate::types::MemberId;
use crate::wire::{Answer, Ask};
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
    pub(crate) reclaimer: std::sync::mpsc::Sender<Order>,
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

    /// Makes a lease that lasts for `ttl` seconds after each renewal. Keys join it by [`Op::Amend`].
    ///
    /// # Errors
    /// [`StoreError::LeaseExists`], and as [`Store::txn`].
    pub async fn grant(&self, id: LeaseId, ttl: u64) -> Result<(), StoreError> {
        self.replica.write(Request::Grant(Lease { id, ttl, nonce: rand::random() }), false).await.map(drop)
    }

    /// Ends a lease and deletes its keys.
    ///
    /// # Errors
    /// [`StoreError::LeaseNotFound`], and as [`Store::txn`].
    pub async fn revoke(&self, id: LeaseId) -> Result<(), StoreError> {
        self.replica.write(Request::Revoke { id, nonce: None }, false).await.map(drop)
    }

    /// Gives a lease its whole time again, counted from this call at the earliest. `None` where it has ended.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`]
    pub async fn renew(&self, id: LeaseId) -> Result<Option<Remaining>, StoreError> {
        self.replica.lease(id, true).await
    }

    /// How long a lease lasts. `None` where it has ended.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`]
    pub async fn time_to_live(&self, id: LeaseId) -> Result<Option<Remaining>, StoreError> {
        self.replica.lease(id, false).await
    }

    /// The keys of a lease.
    ///
    /// # Errors
    /// As [`Store::range`].
    pub async fn leased_keys(&self, id: LeaseId) -> Result<Vec<Bytes>, StoreError> {
        self.replica.linearizable().await?;
        self.readers.read(move |view| Ok(leased_keys(&*view.tables, id)?)).await
    }

    /// All leases.
    ///
    /// # Errors
    /// As [`Store::range`].
    pub async fn leases(&self) -> Result<Vec<LeaseId>, StoreError> {
        self.replica.linearizable().await?;
        Ok(self.published().lessor.lock().ids().collect())
    }

    // === This member's data ===

    /// The newest revision here, and the compacted one.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] while a snapshot is installed.
    pub fn counters(&self) -> Result<Counters, StoreError> {
        Ok(self.view()?.counters)
    }

    /// Bytes of the tables here, which is what a quota counts.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.published().space.size()
    }

    /// Whether this member's disk is nearly full, or its quota is reached.
    #[must_use]
    pub fn lacks_room(&self) -> bool {
        self.replica.health().lacks_room
    }

    /// Why this member serves no more until it is opened again, where that is so.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        if let StoreError::Poisoned { message } = self.published().refusal() { Some(message) } else { None }
    }

    /// A checksum of all keys as they were at `revision`; the same on all members.
    ///
    /// # Errors
    /// As [`Store::range`].
    pub async fn hash(&self, revision: u64) -> Result<u32, StoreError> {
        self.readers.read(move |view| hash(&*view.tables, view.counters, revision)).await
    }

    /// All that this member holds now, also where it has no majority. Writes go on while it is read.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] while a snapshot is installed.
    pub fn backup(&self) -> Result<Backup, StoreError> {
        Ok(Backup::new(self.view()?, self.replica.peers.blocking.clone()))
    }

    /// Gives the room of what was deleted or compacted back to this member's disk. Reads and writes go on.
    ///
    /// # Errors
    /// [`StoreError::NoSpace`] where a table cannot be written anew beside itself.
    pub async fn defragment(&self) -> Result<(), StoreError> {
        let (reply, done) = oneshot::channel();
        self.reclaimer.send(Order::Merge(reply)).map_err(|_| StoreError::Unavailable)?;
        done.await.map_err(|_| StoreError::Unavailable)?.then_some(()).ok_or(StoreError::NoSpace)
    }

    // === The members ===

    /// What this member says of itself, and each other one that answers within a second.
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

    /// What this member is now, and who leads. Follow it to learn that the member was removed.
    #[must_use]
    pub fn status(&self) -> watch::Receiver<Status> {
        self.status.clone()
    }

    /// The term of Raft.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.status.borrow().term
    }

    /// Numbers for metrics. Cheap.
    #[must_use]
    pub fn progress(&self) -> Progress {
        status::progress(&self.replica)
    }

    /// Waits until this member serves: it was added, has found the leader and has caught up. Waits for
    /// ever where that never happens. Cancel-safe.
    ///
    /// # Errors
    /// [`StoreError::Poisoned`] where it never will, for instance because it was removed.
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

    /// The members. Where no leader can be asked, as this member knows them, without their lag.
    pub async fn members(&self) -> Vec<Member> {
        match self.replica.ask_leader(Ask::Members).await {
            Ok(Answer::Members(members)) => members,
            _ => self.replica.members(),
        }
    }

    /// Gives a new member its id; the member opens its store with it, and then [`RaftStore::add_member`]
    /// lets it in. Nothing is kept of an invitation that nobody uses.
    ///
    /// # Errors
    /// [`MembershipError::Unavailable`]
    pub async fn invite(&self) -> Result<Invitation, MembershipError> {
        match self.replica.ask_leader(Ask::Invite).await? {
            Answer::Invited(member) => Ok(Invitation { cluster: self.cluster(), member }),
            _ => Err(MembershipError::Unavailable),
        }
    }

    /// Lets an invited member in, whose store is open: brings it up to date, then gives it a vote. The
    /// name and the address are those of its options. May be called again with the same.
    ///
    /// # Errors
    /// [`MembershipError`]; nothing is changed then.
    pub async fn add_member(&self, id: MemberId, name: &str, address: &str) -> Result<(), MembershipError> {
        let (name, address) = (name.to_owned(), address.to_owned());
        let member = Member { id, name, address, voter: false, leader: false, lag: None };
        self.replica.ask_leader(Ask::Add(member)).await.map(drop)
    }

    /// Removes a member, whether it lives or not. It stops serving and never comes back; its folder is
    /// of no use any more. A leader that is removed hands over first.
    ///
    /// # Errors
    /// [`MembershipError`]
    pub async fn remove_member(&self, id: MemberId) -> Result<(), MembershipError> {
        self.replica.ask_leader(Ask::Remove(id)).await.map(drop)
    }

    /// Lets another member lead.
    ///
    /// # Errors
    /// [`MembershipError`]
    pub async fn move_leadership(&self, to: MemberId) -> Result<(), MembershipError> {
        self.replica.ask_leader(Ask::Move(to)).await.map(drop)
    }
}

#[async_trait]
impl Store for RaftStore {
    async fn range(&self, request: Range) -> Result<RangeResult, StoreError> {
        // The past does not change.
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
