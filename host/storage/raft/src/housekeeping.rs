//! What a member does beside requests: it says where it is, ends half-done changes of the members,
//! learns that it was removed, and keeps the log short.

use crate::identity::retire;
use crate::log::LogStore;
use crate::members::{Member, MembershipError};
use crate::replica::{Leader, Replica};
use crate::space::Room;
use crate::types::{Node, TypeConfig};
use crate::wire::Ask;
use openraft::{ChangeMembers, Raft};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Bytes of log entries after which a snapshot is made, so that they can leave the log; fewer where
/// room is short.
const SNAPSHOT_BYTES: u64 = 16 << 20;
const SNAPSHOT_BYTES_WHEN_SHORT: u64 = 1 << 20;
/// Bytes of log entries that stay although a snapshot has them, for members that lag a little.
const KEPT_BYTES: u64 = 16 << 20;
const KEPT_BYTES_WHEN_SHORT: u64 = 2 << 20;
/// The same while a member that is there needs them, as after a snapshot that took long.
const KEPT_BYTES_WHEN_NEEDED: u64 = 1 << 30;
/// How often a member looks after its log that does not propose, and after the others.
const ROUND: Duration = Duration::from_secs(1);
/// How long openraft may take to know of a snapshot that was made.
const KNOWN: Duration = Duration::from_secs(10);

/// Makes a snapshot where the log has grown enough.
pub(crate) async fn snapshot_where_due(log: &LogStore, raft: &Raft<TypeConfig>, room: Room) {
    let limit = if room == Room::Enough { SNAPSHOT_BYTES } else { SNAPSHOT_BYTES_WHEN_SHORT };
    if log.wants_snapshot(limit) {
        // It fails only where everything ends.
        let _ = raft.trigger().snapshot().await;
    }
}

/// Takes out of the log what snapshots have. A lone member has nobody who lags behind.
pub(crate) async fn purge(replica: Arc<Replica>, log: LogStore, built: Arc<Notify>) {
    let mut data = replica.raft.data_metrics();
    let mut purged = None;
    loop {
        built.notified().await;
        let newer = data.wait_for(|data| data.snapshot > purged);
        let Ok(Ok(snapshot)) = tokio::time::timeout(KNOWN, newer).await.map(|d| d.map(|d| d.snapshot)) else {
            continue;
        };
        let Some(snapshot) = snapshot else { continue };
        let kept = match replica.published.space.is_short() {
            _ if replica.published.is_alone() && replica.published.membership().nodes().count() == 1 => 0,
            true => KEPT_BYTES_WHEN_SHORT,
            false if log.before(KEPT_BYTES, snapshot.index).is_some_and(|upto| replica.is_needed(upto)) => {
                KEPT_BYTES_WHEN_NEEDED
            }
            false => KEPT_BYTES,
        };
        if let Some(upto) = log.before(kept, snapshot.index) {
            purged = Some(snapshot);
            let _ = replica.raft.trigger().purge_log(upto).await;
        }
    }
}

/// Looks after the place of this member among the others until it is removed.
pub(crate) async fn tend(replica: Arc<Replica>, log: LogStore, node: Node, directory: PathBuf) {
    let mut told = replica.peers.watch_removed();
    let mut members = replica.published.watch_membership();
    let mut member = false;
    while !is_removed(&replica, &mut member) {
        announce(&replica, &node).await;
        match replica.leader() {
            Leader::Me => finish_change(&replica).await,
            _ => snapshot_where_due(&log, &replica.raft, replica.published.space.room()).await,
        }
        tokio::select! {
            _ = told.changed() => {}
            _ = members.changed() => replica.peers.keep(&replica.published.membership()),
            () = tokio::time::sleep(ROUND) => {}
        }
    }
    if let Err(error) = retire(&directory, replica.me) {
        tracing::warn!(%error, "the folder could not be marked as that of a removed member");
    }
    replica.removed.cancel();
    replica.published.set_poison("this member was removed from the cluster");
    let _ = replica.raft.shutdown().await;
}

/// `member` is whether this one was seen in a membership. A new member catches up through those of the
/// time before it came.
fn is_removed(replica: &Replica, member: &mut bool) -> bool {
    let membership = replica.published.membership();
    if membership.membership().get_node(&replica.me.member).is_none() {
        return *member;
    }
    *member = true;
    // Who was removed does not get the entry that says so, but others tell.
    *replica.peers.watch_removed().borrow() > *membership.log_id()
}

/// Tells the others where this member is, where they know something else.
async fn announce(replica: &Arc<Replica>, node: &Node) {
    let membership = replica.published.membership();
    let Some(known) = membership.membership().get_node(&replica.me.member) else { return };
    if node.address.is_empty() || known == node {
        return;
    }
    let (name, address) = (node.name.clone(), node.address.clone());
    let me = Member { id: replica.me.member, name, address, voter: false, leader: false, lag: None };
    let ask = Ask::Announce(me);
    match replica.ask_leader(ask.clone()).await {
        Ok(_) => tracing::info!(address = node.address, "the members know the address of this one"),
        Err(MembershipError::Busy | MembershipError::Unavailable) => {
            // The others may reach a leader that this member does not.
            let others = membership.nodes().filter(|(id, _)| **id != replica.me.member);
            for (id, node) in others {
                let peer = replica.peers.get(*id, node);
                let _ = tokio::time::timeout(ROUND, peer.request(&ask)).await;
            }
        }
        Err(error) => {
            tracing::warn!(%error, address = node.address, "the address of this member was refused");
        }
    }
}

/// A leader that died between the two steps of a change left the first one.
async fn finish_change(replica: &Replica) {
    let Ok(_change) = replica.change.try_lock() else { return };
    let membership = replica.metrics.borrow().membership_config.clone();
    let configs = membership.membership().get_joint_config();
    if let [_, .., last] = configs.as_slice()
        && membership.log_id() == replica.published.membership().log_id()
    {
        let voters = ChangeMembers::ReplaceAllVoters(last.clone());
        if let Err(error) = replica.raft.change_membership(voters, false).await {
            tracing::warn!(%error, "a change of the members could not be finished yet");
        }
    }
}
