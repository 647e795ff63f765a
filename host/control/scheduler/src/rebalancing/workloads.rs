//! The pods that rebalancing may move, grouped by controller, and the moves that are not finished.
//!
//! A move is *in progress* from the eviction until the pod is gone and its replacement is bound, or until a timeout. It
//! is *unfinished* until the replacement is ready. A workload has at most one unfinished move.

use super::pod_status::PodStatus;
use crate::placement::WARM_UP;
use crate::pod::Uid;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a move can hold up the next pass, and how long its replacement is sent to the target.
const MOVE_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a pod is left alone after its eviction failed.
const EVICTION_BACKOFF: Duration = Duration::from_secs(300);

/// The UIDs of a controller and of one of its pods.
pub(super) type Candidate = (Uid, Uid);

pub(super) struct Member {
    workload: Uid,
    is_bound: bool,
    ready_since: Option<Instant>,
    /// The end of the backoff after a failed eviction.
    retry_at: Option<Instant>,
    /// The gain of the move whose replacement this pod is, or 0.
    pub(super) last_gain: i64,
}

impl Member {
    /// Returns when the pod may move, or `None` if it is not ready.
    pub(super) fn movable_at(&self, min_age: Duration) -> Option<Instant> {
        self.ready_since
            .map(|since| since + min_age)
            .map(|at| self.retry_at.map_or(at, |retry| retry.max(at)))
    }
}

#[derive(Default)]
struct Counts {
    pods: u32,
    ready: u32,
}

struct Move {
    pod: Uid,
    from: Arc<str>,
    to: Arc<str>,
    gain: i64,
    /// The first pod that the controller created after the eviction.
    replacement: Option<Uid>,
}

/// See the module.
#[derive(Default)]
pub(super) struct Workloads {
    members: HashMap<Uid, Member>,
    counts: HashMap<Uid, Counts>,
    /// The ready pods that do not opt out.
    candidates: BTreeSet<Candidate>,
    /// The unfinished moves by workload.
    moves: BTreeMap<Uid, Move>,
    /// The deadlines of the moves in progress, by workload.
    deadlines: BTreeMap<Uid, Instant>,
    /// The nodes whose measurement may not reflect a move yet, with the time of the move.
    unsettled: HashMap<Arc<str>, Instant>,
    changed: bool,
}

impl Workloads {
    /// Records that a pod was added or updated.
    pub(super) fn update(&mut self, uid: &Uid, status: &PodStatus<'_>, now: Instant) {
        if self.members.get(uid).is_some_and(|member| *member.workload != *status.workload) {
            self.remove(uid, now);
        }
        let member = self.members.entry(uid.clone()).or_insert_with(|| {
            let workload: Uid = status.workload.into();
            self.counts.entry(workload.clone()).or_default().pods += 1;
            let replaced = self.moves.get_mut(&workload).filter(|it| it.replacement.is_none());
            let last_gain = replaced.map_or(0, |it| {
                it.replacement = Some(uid.clone());
                it.gain
            });
            Member { workload, is_bound: false, ready_since: None, retry_at: None, last_gain }
        });
        if let Some(counts) = self.counts.get_mut(&member.workload) {
            counts.ready =
                counts.ready + u32::from(status.is_ready) - u32::from(member.ready_since.is_some());
        }
        member.is_bound = status.is_bound;
        member.ready_since = status.is_ready.then(|| member.ready_since.unwrap_or(now));
        let candidate = (member.workload.clone(), uid.clone());
        self.advance(&candidate.0, now);
        if status.is_ready && !status.opts_out {
            self.candidates.insert(candidate);
        } else {
            self.candidates.remove(&candidate);
        }
        self.changed = true;
    }

    /// Records that a pod was deleted, terminated or left its controller.
    pub(super) fn remove(&mut self, uid: &Uid, now: Instant) {
        let Some(Member { workload, ready_since, .. }) = self.members.remove(uid) else { return };
        if let Some(counts) = self.counts.get_mut(&workload) {
            counts.pods -= 1;
            counts.ready -= u32::from(ready_since.is_some());
            if counts.pods == 0 {
                self.counts.remove(&workload);
            }
        }
        self.candidates.remove(&(workload.clone(), uid.clone()));
        // The next pod takes over as the replacement, but is not sent to a target that may have rejected this one.
        if let Some(it) = self.moves.get_mut(&workload)
            && it.replacement.take_if(|replacement| replacement == uid).is_some()
        {
            self.deadlines.remove(&workload);
        }
        self.advance(&workload, now);
        self.changed = true;
    }

    /// Updates the state of a workload's move.
    fn advance(&mut self, workload: &Uid, now: Instant) {
        let Some(it) = self.moves.get(workload) else { return };
        let replacement = it.replacement.as_ref().and_then(|uid| self.members.get(uid));
        let replacement = replacement.filter(|_| !self.members.contains_key(&it.pod));
        if replacement.is_some_and(|pod| pod.is_bound) {
            self.deadlines.remove(workload);
            self.unsettled.extend([(it.from.clone(), now), (it.to.clone(), now)]);
        }
        let is_abandoned = !self.deadlines.contains_key(workload) && !self.counts.contains_key(workload);
        if is_abandoned || replacement.is_some_and(|pod| pod.ready_since.is_some()) {
            self.moves.remove(workload);
        }
    }

    pub(super) fn begin_move(
        &mut self,
        candidate: Candidate,
        from: Arc<str>,
        to: Arc<str>,
        gain: i64,
        now: Instant,
    ) {
        let (workload, pod) = candidate;
        self.deadlines.insert(workload.clone(), now + MOVE_TIMEOUT);
        self.moves.insert(workload, Move { pod, from, to, gain, replacement: None });
    }

    /// Drops the move of a pod whose eviction failed. Returns whether there was one.
    pub(super) fn cancel_move(&mut self, uid: &Uid, now: Instant) -> bool {
        let Some((workload, _)) = self.moves.iter().find(|(_, it)| it.pod == *uid) else { return false };
        let workload = workload.clone();
        self.moves.remove(&workload);
        self.deadlines.remove(&workload);
        if let Some(member) = self.members.get_mut(uid) {
            member.retry_at = Some(now + EVICTION_BACKOFF);
        }
        self.changed = true;
        true
    }

    /// Stops waiting for moves that timed out. They stay unfinished.
    pub(super) fn expire(&mut self, now: Instant) {
        let late: Vec<(Uid, Instant)> =
            self.deadlines.extract_if(.., |_, deadline| *deadline <= now).collect();
        for (workload, _) in late {
            self.advance(&workload, now);
            self.changed = true;
        }
    }

    /// Returns when the first move in progress times out.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.values().min().copied()
    }

    /// Returns the target if this pod is the replacement in a move that is in progress.
    pub(super) fn target_of(&self, uid: &Uid) -> Option<&Arc<str>> {
        let workload = &self.members.get(uid)?.workload;
        let it = self.moves.get(workload).filter(|_| self.deadlines.contains_key(workload))?;
        (it.replacement.as_ref() == Some(uid)).then_some(&it.to)
    }

    /// Returns the targets whose replacement pod has not become ready.
    pub(super) fn unproven_targets(&self) -> impl Iterator<Item = &Arc<str>> {
        let is_unready = |uid: &Uid| self.members.get(uid).is_some_and(|pod| pod.ready_since.is_none());
        self.moves.values().filter(move |it| it.replacement.as_ref().is_some_and(is_unready)).map(|it| &it.to)
    }

    /// Whether all pods of the workload are ready, and it has no unfinished move.
    pub(super) fn is_stable(&self, workload: &Uid) -> bool {
        self.counts.get(workload).is_some_and(|counts| counts.ready == counts.pods)
            && !self.moves.contains_key(workload)
    }

    /// Returns the pod if it is still a candidate.
    pub(super) fn member(&self, candidate: &Candidate) -> Option<&Member> {
        self.members.get(&candidate.1).filter(|_| self.candidates.contains(candidate))
    }

    /// Returns the number of candidates.
    pub(super) fn candidates(&self) -> usize {
        self.candidates.len()
    }

    /// Returns the candidate after `cursor`, wrapping around at the end.
    pub(super) fn next_candidate(&self, cursor: Option<&Candidate>) -> Option<&Candidate> {
        let after = cursor.map_or(Bound::Unbounded, Bound::Excluded);
        self.candidates.range::<Candidate, _>((after, Bound::Unbounded)).next().or(self.candidates.first())
    }

    /// Whether anything changed since the last call.
    pub(super) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }

    /// Records that a node was measured at `now`.
    pub(super) fn measured(&mut self, node: &str, now: Instant) {
        if self.unsettled.get(node).is_some_and(|since| now >= *since + WARM_UP) {
            self.unsettled.remove(node);
            self.changed = true;
        }
    }

    /// Whether the node's measurement reflects all moves.
    pub(super) fn is_settled(&self, node: &str) -> bool {
        !self.unsettled.contains_key(node)
    }

    pub(super) fn forget_node(&mut self, node: &str) {
        self.unsettled.remove(node);
    }
}
