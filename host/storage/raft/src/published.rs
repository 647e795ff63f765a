//! State that the state machine's thread shares with other tasks: the newest view, the applied index, the membership,
//! and the reason if the store has stopped.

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

/// Shared between the state machine's thread and all readers.
pub(crate) struct Published {
    pub(crate) member: MemberId,
    /// `None` after shutdown, and while a snapshot is installed.
    view: RwLock<Option<Arc<View>>>,
    /// The revision of the last view.
    revision: AtomicU64,
    pub(crate) hub: Arc<Hub>,
    pub(crate) lessor: Mutex<Lessor>,
    poison: RwLock<Option<String>>,
    /// Cancelled when nothing more will be applied.
    ended: CancellationToken,
    /// Whether the engine itself hit a full disk. It then refuses writes until it is reopened; reads continue.
    full: AtomicBool,
    pub(crate) space: Arc<Space>,
    /// Index of the last applied entry, if this member wrote it and is the only voter. Otherwise 0.
    alone_at: AtomicU64,
    /// `alone_at` is meaningless before this entry, because the log may contain a membership with other members.
    unsettled_until: AtomicU64,
    /// Index of the last log entry that is visible to readers.
    applied: watch::Sender<u64>,
    /// The applied, and therefore committed, membership.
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

    /// Returns whether a linearizable read needs no other member.
    pub(crate) fn is_alone(&self) -> bool {
        self.alone_at.load(Ordering::Acquire) >= self.unsettled_until.load(Ordering::Acquire)
    }

    /// Prevents this member from counting as alone until it has applied the entry `index`.
    pub(crate) fn unsettle(&self, index: u64) {
        self.unsettled_until.fetch_max(index, Ordering::AcqRel);
    }

    /// Called when all entries applied so far are visible to readers.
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

    /// Waits until the entry `index` is applied on this member. Returns `false` if it never will be.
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

    pub(crate) fn has_hit_full_disk(&self) -> bool {
        self.full.load(Ordering::Acquire) && self.poison.read().is_none()
    }

    /// Records that a write failed, either because the disk is full or permanently.
    pub(crate) fn write_failed(&self, message: &str) {
        if self.poison.read().is_none() && (self.full.load(Ordering::Acquire) || self.space.is_tight()) {
            if !self.full.swap(true, Ordering::AcqRel) {
                tracing::error!(
                    error = message,
                    "the disk is full; the store refuses writes until it is restarted"
                );
            }
        } else {
            self.set_damaged(message);
        }
    }

    /// Records that the disk has failed or returned corrupt data. Returns the error for requests.
    pub(crate) fn set_damaged(&self, what: &str) -> StoreError {
        let message = format!("{what}; check the disk and restart. If the error recurs: {REMEDY}");
        self.set_poison(&message);
        StoreError::Poisoned { message }
    }

    /// Returns the error for a write that cannot be made.
    pub(crate) fn refusal(&self) -> StoreError {
        if let Some(message) = self.poison() {
            return StoreError::Poisoned { message };
        }
        if !self.full.load(Ordering::Acquire) {
            return StoreError::Unavailable;
        }
        if self.space.is_exhausted() {
            return StoreError::NoSpace;
        }
        let message =
            "the disk filled up during a write; space is available again, so restart Orlop".to_owned();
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

/// If a former leader made this member the only voter, that leader's last writes may not be applied here yet.
fn is_alone(progress: &Progress, member: MemberId) -> bool {
    let mut voters = progress.membership.voter_ids();
    let mine = progress.applied.is_some_and(|id| id.leader_id.node_id == member);
    voters.next() == Some(member) && voters.next().is_none() && mine
}
