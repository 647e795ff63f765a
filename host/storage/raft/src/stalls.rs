//! A member whose disk is slow.
//!
//! openraft does everything in one task, which waits for each `fdatasync`. Where that takes a second, a
//! leader shows no sign of life, and a follower thinks that its leader has shown none: each would cost an
//! election. So somebody else shows that a waiting leader lives, and a follower that waited first reads
//! what has come meanwhile. A disk that answers nobody for [`STUCK`] ends the patience.

use crate::replica::Replica;
use crate::state::chain;
use crate::wire::Ask;
use futures::future::join_all;
use openraft::ServerState;
use openraft::error::Fatal;
use openraft::raft::AppendEntriesRequest;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often the task is looked at, and how often a waiting leader shows that it lives.
const LOOK: Duration = Duration::from_millis(100);
/// How often it is looked at where there are no other members.
const LOOK_ALONE: Duration = Duration::from_secs(1);
/// A task that has done nothing for so long waits for its disk: it has a clock that wakes it more often.
const WAITS: Duration = Duration::from_millis(350);
/// How long a member may need to read what came while it waited.
const SETTLE: Duration = Duration::from_millis(300);
/// A disk that takes so long is no better than none.
const STUCK: Duration = Duration::from_secs(5);

/// Looks after the task for as long as it runs.
pub(crate) async fn watch(replica: Arc<Replica>) {
    let mut turns = replica.raft.metrics();
    let (mut turned, mut settled) = (Instant::now(), Instant::now());
    let mut elects = true;
    loop {
        let alone = replica.published.is_alone();
        tokio::time::sleep(if alone { LOOK_ALONE } else { LOOK }).await;
        match turns.has_changed() {
            Ok(true) => {
                turns.mark_unchanged();
                if turned.elapsed() > WAITS && !alone {
                    settled = Instant::now() + SETTLE;
                }
                turned = Instant::now();
            }
            Ok(false) => {}
            Err(_) => {
                // The task has ended. Where nobody proposes, nobody else would learn why.
                match &turns.borrow().running_state {
                    Ok(()) | Err(Fatal::Stopped) => {}
                    Err(fatal) => replica.published.write_failed(&chain(fatal)),
                }
                return;
            }
        }
        let waits = turned.elapsed();
        let may_elect = waits > STUCK || (waits < WAITS && Instant::now() >= settled);
        if may_elect != elects {
            elects = may_elect;
            replica.raft.runtime_config().elect(may_elect);
        }
        if (WAITS..STUCK).contains(&waits) && !alone {
            show_life(&replica).await;
        }
    }
}

/// Sends the heartbeat of a leader that cannot do so itself.
async fn show_life(replica: &Replica) {
    let metrics = replica.metrics.borrow().clone();
    if metrics.state != ServerState::Leader {
        return;
    }
    let others = metrics.membership_config.nodes().filter(|(id, _)| **id != replica.me.member);
    let beats = others.map(|(id, node)| {
        let peer = replica.peers.get(*id, node);
        let (vote, entries) = (metrics.vote, Vec::new());
        let beat = AppendEntriesRequest { vote, prev_log_id: None, entries, leader_commit: None };
        async move { peer.control(&Ask::Append(beat)).await }
    });
    // Nobody needs the answers.
    let _ = tokio::time::timeout(LOOK, join_all(beats)).await;
}
