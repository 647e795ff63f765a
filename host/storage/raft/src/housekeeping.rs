//! A member's background tasks: announcing its address, finishing interrupted membership changes, detecting its own
//! removal and truncating the log.

use crate::identity::retire;
use crate::log::LogStore;
use crate::members::{Member, MembershipError};
use crate::replica::{Leader, Replica};
use crate::space::Headroom;
use crate::types::{Node, TypeConfig};
use crate::wire::PeerRequest;
use openraft::{ChangeMembers, Raft};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Bytes of log entries after which a snapshot is taken, so that they can be purged. The limit is lower when disk space
/// is low.
const SNAPSHOT_BYTES: u64 = 16 << 20;
const SNAPSHOT_BYTES_WHEN_SHORT: u64 = 1 << 20;
/// Bytes of log entries kept after a snapshot, for members that lag slightly.
const KEPT_BYTES: u64 = 16 << 20;
const KEPT_BYTES_WHEN_SHORT: u64 = 2 << 20;
/// The same limit while a reachable member still needs the entries, for example after a slow snapshot transfer.
const KEPT_BYTES_WHEN_NEEDED: u64 = 1 << 30;
/// How often a member checks its membership, and its log if it is not proposing entries.
const ROUND: Duration = Duration::from_secs(1);
/// How long openraft may take to register a new snapshot.
const SNAPSHOT_REGISTER_TIMEOUT: Duration = Duration::from_secs(10);

/// Takes a snapshot if the log has grown enough.
pub(crate) async fn snapshot_if_due(log: &LogStore, raft: &Raft<TypeConfig>, headroom: Headroom) {
    let limit = if headroom == Headroom::Enough { SNAPSHOT_BYTES } else { SNAPSHOT_BYTES_WHEN_SHORT };
    if log.wants_snapshot(limit) {
        // This fails only during shutdown.
        let _ = raft.trigger().snapshot().await;
    }
}

/// Purges log entries that a snapshot covers. A single member keeps none for lagging followers.
pub(crate) async fn purge(replica: Arc<Replica>, log: LogStore, built: Arc<Notify>) {
    let mut data = replica.raft.data_metrics();
    let mut purged = None;
    loop {
        built.notified().await;
        let newer = data.wait_for(|data| data.snapshot > purged);
        let Ok(Ok(snapshot)) =
            tokio::time::timeout(SNAPSHOT_REGISTER_TIMEOUT, newer).await.map(|d| d.map(|d| d.snapshot))
        else {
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

/// Maintains this member's membership until it is removed.
pub(crate) async fn maintain_membership(
    replica: Arc<Replica>,
    log: LogStore,
    node: Node,
    directory: PathBuf,
) {
    let mut told = replica.peers.watch_removed();
    let mut members = replica.published.watch_membership();
    let mut member = false;
    while !is_removed(&replica, &mut member) {
        announce(&replica, &node).await;
        match replica.leader() {
            Leader::Me => finish_change(&replica).await,
            _ => snapshot_if_due(&log, &replica.raft, replica.published.space.headroom()).await,
        }
        tokio::select! {
            _ = told.changed() => {}
            _ = members.changed() => replica.peers.keep(&replica.published.membership()),
            () = tokio::time::sleep(ROUND) => {}
        }
    }
    if let Err(error) = retire(&directory, replica.me) {
        tracing::warn!(%error, "could not mark the data directory as belonging to a removed member");
    }
    replica.removed.cancel();
    replica.published.set_poison("this member was removed from the cluster");
    let _ = replica.raft.shutdown().await;
}

/// `member` records whether this member has appeared in any membership. A new member first replays memberships from
/// before it joined.
fn is_removed(replica: &Replica, member: &mut bool) -> bool {
    let membership = replica.published.membership();
    if membership.membership().get_node(&replica.me.member).is_none() {
        return *member;
    }
    *member = true;
    // A removed member never receives the log entry that removes it, but other members report it.
    *replica.peers.watch_removed().borrow() > *membership.log_id()
}

/// Announces this member's name and address if the membership records different ones.
async fn announce(replica: &Arc<Replica>, node: &Node) {
    let membership = replica.published.membership();
    let Some(known) = membership.membership().get_node(&replica.me.member) else { return };
    if node.address.is_empty() || known == node {
        return;
    }
    let (name, address) = (node.name.clone(), node.address.clone());
    let me = Member { id: replica.me.member, name, address, voter: false, leader: false, lag: None };
    let ask = PeerRequest::Announce(me);
    match replica.request_leader(ask.clone()).await {
        Ok(_) => tracing::info!(address = node.address, "announced this member's address"),
        Err(MembershipError::Busy | MembershipError::Unavailable) => {
            // The others may reach a leader that this member does not.
            let others = membership.nodes().filter(|(id, _)| **id != replica.me.member);
            for (id, node) in others {
                let peer = replica.peers.get(*id, node);
                let _ = tokio::time::timeout(ROUND, peer.request(&ask)).await;
            }
        }
        Err(error) => {
            tracing::warn!(%error, address = node.address, "this member's address was rejected");
        }
    }
}

/// Finishes a membership change whose leader died between its two steps.
async fn finish_change(replica: &Replica) {
    let Ok(_change) = replica.change.try_lock() else { return };
    let membership = replica.metrics.borrow().membership_config.clone();
    let configs = membership.membership().get_joint_config();
    if let [_, .., last] = configs.as_slice()
        && membership.log_id() == replica.published.membership().log_id()
    {
        let voters = ChangeMembers::ReplaceAllVoters(last.clone());
        if let Err(error) = replica.raft.change_membership(voters, false).await {
            tracing::warn!(%error, "could not finish a membership change yet");
        }
    }
}
