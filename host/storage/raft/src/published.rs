//! What the thread of the state machine shows to everybody else: the newest state, how far the log is
//! applied, who the members are, and why the store has stopped.

use crate::directory::REMEDY;
use crate::record::Progress;
use crate::space::Space;
use crate::state::View;
use crate::types::{MemberId, StoredMembership};
use orlop_store::{Hub, Lessor, StoreError};
use parking_lot::{Mutex, RwLock};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Shared by the thread and all readers.
pub(crate) struct Published {
    pub(crate) member: MemberId,
    /// `None` after shutdown, and while a snapshot is installed.
    view: RwLock<Option<Arc<View>>>,
    /// Of the last view.
    revision: AtomicU64,
    pub(crate) hub: Arc<Hub>,
    pub(crate) lessor: Mutex<Lessor>,
    poison: RwLock<Option<String>>,
    /// Cancelled when nothing more will be applied.
    ended: CancellationToken,
    /// Whether the engine itself ran into a full disk. It takes no more writes before it is opened
    /// again; reads go on.
    full: AtomicBool,
    pub(crate) space: Arc<Space>,
    /// Index of the last entry that was applied, where that is this member's own and it is the only voter; else 0.
    alone_at: AtomicU64,
    /// The entry before which that says nothing: the log may know of other members.
    unsettled_until: AtomicU64,
    /// Index of the last log entry whose effect readers see.
    applied: watch::Sender<u64>,
    /// The membership that is applied, and so committed.
    membership: watch::Sender<Arc<StoredMembership>>,
}

impl Published {
    pub(crate) fn new(member: MemberId, view: View, progress: &Progress, space: Arc<Space>) -> Self {
        let revision = view.counters.revision;
        let hub = Arc::new(Hub::new(revision));
        Self {
            member,
            revision: AtomicU64::new(revision),
            view: RwLock::new(Some(Arc::new(view))),
            hub,
            lessor: Mutex::default(),
            poison: RwLock::new(None),
            ended: CancellationToken::new(),
            full: AtomicBool::new(false),
            space,
            alone_at: AtomicU64::new(0),
            unsettled_until: AtomicU64::new(1),
            applied: watch::Sender::new(index(progress)),
            membership: watch::Sender::new(Arc::new(progress.membership.clone())),
        }
    }

    pub(crate) fn view(&self) -> Option<Arc<View>> {
        self.view.read().clone()
    }

    pub(crate) fn revision(&self) -> u64 {
        self.revision.load(Ordering::Acquire)
    }

    pub(crate) fn show(&self, view: Arc<View>) {
        self.revision.store(view.counters.revision, Ordering::Release);
        *self.view.write() = Some(view);
    }

    pub(crate) fn hide(&self) {
        *self.view.write() = None;
    }

    /// Whether a read needs nobody else.
    pub(crate) fn is_alone(&self) -> bool {
        self.alone_at.load(Ordering::Acquire) >= self.unsettled_until.load(Ordering::Acquire)
    }

    /// This member is not taken for alone before it has applied the entry `index`.
    pub(crate) fn unsettle(&self, index: u64) {
        self.unsettled_until.fetch_max(index, Ordering::AcqRel);
    }

    /// Called when the effect of all entries so far can be seen.
    pub(crate) fn progress(&self, progress: &Progress, members_changed: bool) {
        self.alone_at
            .store(if is_alone(progress, self.member) { index(progress) } else { 0 }, Ordering::Release);
        if members_changed {
            self.membership.send_replace(Arc::new(progress.membership.clone()));
        }
        self.applied.send_replace(index(progress));
    }

    pub(crate) fn applied(&self) -> u64 {
        *self.applied.borrow()
    }

    /// Waits until the entry `index` has had its effect here; `false` where that will never be.
    pub(crate) async fn wait_applied(&self, index: u64) -> bool {
        if self.applied() >= index {
            return true;
        }
        let mut applied = self.applied.subscribe();
        let reached = async { applied.wait_for(|applied| *applied >= index).await.is_ok() };
        self.ended.run_until_cancelled(reached).await == Some(true)
    }

    pub(crate) fn membership(&self) -> Arc<StoredMembership> {
        self.membership.borrow().clone()
    }

    pub(crate) fn watch_membership(&self) -> watch::Receiver<Arc<StoredMembership>> {
        self.membership.subscribe()
    }

    pub(crate) fn poison(&self) -> Option<String> {
        self.poison.read().clone()
    }

    /// Records that a write failed: because of a full disk, or for good.
    pub(crate) fn write_failed(&self, message: &str) {
        if self.poison.read().is_none() && (self.full.load(Ordering::Acquire) || self.space.is_tight()) {
            if !self.full.swap(true, Ordering::AcqRel) {
                tracing::error!(
                    error = message,
                    "the disk is full, the store takes no more writes until it is restarted"
                );
            }
        } else {
            self.set_damaged(message);
        }
    }

    /// Records that the disk has failed, or holds what was never written. Returns what requests are answered.
    pub(crate) fn set_damaged(&self, what: &str) -> StoreError {
        let message = format!("{what}; look after the disk and restart; where this comes again: {REMEDY}");
        self.set_poison(&message);
        StoreError::Poisoned { message }
    }

    /// What a write is answered that cannot be made.
    pub(crate) fn refusal(&self) -> StoreError {
        if let Some(message) = self.poison() {
            return StoreError::Poisoned { message };
        }
        if !self.full.load(Ordering::Acquire) {
            return StoreError::Unavailable;
        }
        if self.space.is_tight() {
            return StoreError::NoSpace;
        }
        let message = "the disk was full in the middle of a write; there is space again, restart the program"
            .to_owned();
        StoreError::Poisoned { message }
    }

    /// Records that the store has stopped, and ends all watches.
    pub(crate) fn set_poison(&self, message: &str) {
        let mut poison = self.poison.write();
        if poison.is_none() {
            tracing::error!(error = message, "the store has stopped");
            *poison = Some(message.to_owned());
            self.hub.close(Some(message.to_owned()));
            self.ended.cancel();
        }
    }

    pub(crate) fn close(&self) {
        self.hide();
        self.hub.close(None);
        self.ended.cancel();
    }
}

fn index(progress: &Progress) -> u64 {
    progress.applied.map_or(0, |id| id.index)
}

/// Where a former leader made this member the only one, its last writes may not be applied here yet.
fn is_alone(progress: &Progress, member: MemberId) -> bool {
    let mut voters = progress.membership.voter_ids();
    let mine = progress.applied.is_some_and(|id| id.leader_id.node_id == member);
    voters.next() == Some(member) && voters.next().is_none() && mine
}
