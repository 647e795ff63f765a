//! Prevents needless elections while a member's disk is slow.
//!
//! openraft does everything in one task, which waits for each `fdatasync`. If that takes a second, a leader sends no
//! heartbeats and a follower processes none, and either would trigger an election. So this module sends heartbeats for
//! a blocked leader, and lets a follower that was blocked read its pending messages before it campaigns. It stops doing
//! so once the disk has been unresponsive for [`STUCK`].

use crate::replica::Replica;
use crate::state::chain;
use crate::wire::PeerRequest;
use futures::future::join_all;
use openraft::ServerState;
use openraft::error::Fatal;
use openraft::raft::AppendEntriesRequest;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often openraft's task is checked, and how often heartbeats are sent for a blocked leader.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often the task is checked in a single-member cluster.
const POLL_INTERVAL_ALONE: Duration = Duration::from_secs(1);
/// A task that is idle for this long is blocked on the disk, because its timer would have woken it sooner.
const BLOCKED_AFTER: Duration = Duration::from_millis(350);
/// How long a member may need to read the messages that arrived while it was blocked.
const SETTLE: Duration = Duration::from_millis(300);
/// A disk that blocks for this long is treated as failed.
const STUCK: Duration = Duration::from_secs(5);

/// Monitors openraft's task. Runs until cancelled.
pub(crate) async fn watch(replica: Arc<Replica>) {
    let mut turns = replica.raft.metrics();
    let (mut turned, mut settled) = (Instant::now(), Instant::now());
    let (mut elects, mut members) = (true, replica.published.watch_membership());
    loop {
        let alone = replica.published.is_alone();
        // A leader without other members has no use for openraft's timer.
        let is_sole = alone && replica.published.membership().nodes().count() == 1;
        replica.raft.runtime_config().tick(!is_sole || turns.borrow().state != ServerState::Leader);
        tokio::select! {
            biased;
            () = tokio::time::sleep(if alone { POLL_INTERVAL_ALONE } else { POLL_INTERVAL }) => {}
            Ok(()) = members.changed(), if alone => {}
        }
        match turns.has_changed() {
            Ok(true) => {
                turns.mark_unchanged();
                if turned.elapsed() > BLOCKED_AFTER && !alone {
                    settled = Instant::now() + SETTLE;
                }
                turned = Instant::now();
            }
            Ok(false) => {}
            Err(_) => {
                // The task has stopped. Without any proposals, nothing else would report the reason.
                match &turns.borrow().running_state {
                    Ok(()) | Err(Fatal::Stopped) => {}
                    Err(fatal) => replica.published.write_failed(&chain(fatal)),
                }
                return;
            }
        }
        let waits = turned.elapsed();
        let is_settled = waits > STUCK || (waits < BLOCKED_AFTER && Instant::now() >= settled);
        let may_elect = is_settled && !*replica.is_full.borrow();
        if may_elect != elects {
            elects = may_elect;
            replica.raft.runtime_config().elect(may_elect);
        }
        if (BLOCKED_AFTER..STUCK).contains(&waits) && !alone {
            send_heartbeats(&replica).await;
        }
    }
}

/// Sends heartbeats on behalf of a blocked leader.
async fn send_heartbeats(replica: &Replica) {
    let metrics = replica.metrics.borrow().clone();
    if metrics.state != ServerState::Leader {
        return;
    }
    let others = metrics.membership_config.nodes().filter(|(id, _)| **id != replica.me.member);
    let beats = others.map(|(id, node)| {
        let peer = replica.peers.get(*id, node);
        let (vote, entries) = (metrics.vote, Vec::new());
        let beat = AppendEntriesRequest { vote, prev_log_id: None, entries, leader_commit: None };
        async move { peer.control(&PeerRequest::Append(beat)).await }
    });
    // The responses are not needed.
    let _ = tokio::time::timeout(POLL_INTERVAL, join_all(beats)).await;
}
