//! Rebalancing: evicts running pods for which the profile's filter and score plugins find a better node.
//!
//! This module decides when a pass runs. A change in the cluster makes all candidate pods due for examination, and
//! passes of bounded size then work through them, one per interval. A pass runs only while no pod is ready to be
//! scheduled and no earlier move is in progress. Once all candidates are examined, no timer remains.

mod pass;
mod pod_status;
mod workloads;

use super::{Engine, State};
use crate::framework::{Hooks, RebalanceSettings};
use crate::pod::Uid;
use pass::Pass;
use pod_status::PodStatus;
use std::sync::Arc;
use std::time::{Duration, Instant};
use workloads::{Candidate, Workloads};

/// When to ask again for the settings of a plugin that failed.
const SETTINGS_RETRY: Duration = Duration::from_secs(60);

/// The rebalancing state of one profile.
#[derive(Default)]
pub(super) struct Rebalancer {
    /// The profile's name.
    name: Arc<str>,
    /// The profile's index.
    profile: usize,
    /// Whether `workloads` has all pods that the engine knows.
    is_filled: bool,
    workloads: Workloads,
    settings: Option<RebalanceSettings>,
    /// The engine's counters of cluster events and budget changes, as last seen.
    seen: Option<(u64, u64)>,
    /// The number of candidates that have not been examined since the last change.
    unexamined: usize,
    /// The candidate that was examined last.
    cursor: Option<Candidate>,
    /// When the next pass is due.
    due: Option<Instant>,
    /// When the first of the pods that were skipped as too young can move.
    recheck: Option<Instant>,
    pass: Option<Pass>,
}

impl Rebalancer {
    pub(super) fn next_wakeup(&self) -> Option<Instant> {
        let timer = || self.due.into_iter().chain(self.recheck).min();
        self.pass.as_ref().map(|pass| pass.began).or_else(|| self.workloads.next_deadline()).or_else(timer)
    }

    /// Returns the node for a pod that replaces an evicted one.
    pub(super) fn target_of(&self, uid: &Uid) -> Option<&Arc<str>> {
        self.workloads.target_of(uid)
    }

    pub(super) fn pod_deleted(&mut self, uid: &Uid, now: Instant) {
        self.workloads.remove(uid, now);
    }

    pub(super) fn node_measured(&mut self, node: &str, now: Instant) {
        self.workloads.measured(node, now);
    }

    pub(super) fn node_deleted(&mut self, node: &str) {
        self.workloads.forget_node(node);
    }
}

impl Engine {
    /// Whether a rebalancing pass is in progress.
    #[must_use]
    pub fn is_rebalancing(&self) -> bool {
        self.rebalancers.iter().any(|rebalancer| rebalancer.pass.is_some())
    }

    /// Handles a failed [`Action::Rebalance`](super::Action::Rebalance). The pod is left alone for a while.
    pub fn rebalance_failed(&mut self, pod: &Uid, now: Instant) {
        for rebalancer in &mut self.rebalancers {
            if rebalancer.workloads.cancel_move(pod, now) {
                crate::metrics::rebalanced(&rebalancer.name, "eviction_failed");
            }
        }
    }

    /// Matches the rebalancers to the profiles. A profile that keeps rebalancing keeps its moves and its pods' history.
    pub(super) fn update_rebalancers(&mut self) {
        let mut before = std::mem::take(&mut self.rebalancers);
        for (at, profile) in self.profiles.iter().enumerate() {
            if profile.with_hook(Hooks::REBALANCE).next().is_none() {
                continue;
            }
            let kept = before.iter_mut().find(|old| *old.name == *profile.name());
            self.rebalancers.push(Rebalancer {
                name: profile.name().into(),
                profile: at,
                is_filled: kept.is_some() || self.pods.is_empty(),
                workloads: kept.map(|old| std::mem::take(&mut old.workloads)).unwrap_or_default(),
                ..Rebalancer::default()
            });
        }
    }

    /// Gives the existing pods to the rebalancers that were just enabled.
    pub(super) fn fill_new_rebalancers(&mut self, now: Instant) {
        for rebalancer in self.rebalancers.iter_mut().filter(|rebalancer| !rebalancer.is_filled) {
            rebalancer.is_filled = true;
            // There are no moves yet, so the order of the pods does not matter.
            for (uid, pod) in &self.pods {
                track(rebalancer, uid, pod, now);
            }
        }
    }

    /// Must be called after a pod was added or updated.
    pub(super) fn track_workload(&mut self, uid: &Uid, now: Instant) {
        for rebalancer in &mut self.rebalancers {
            if let Some(pod) = self.pods.get(uid) {
                track(rebalancer, uid, pod, now);
            }
        }
    }

    /// Takes one step of a pass. Returns `false` if there is nothing to do now.
    pub(super) fn rebalance(&mut self, now: Instant) -> bool {
        let mut rebalancers = std::mem::take(&mut self.rebalancers);
        let worked = rebalancers.iter_mut().any(|rebalancer| {
            rebalancer.pass = match rebalancer.pass.take() {
                Some(pass) => self.continue_pass(rebalancer, pass, now),
                None => match self.pass_if_due(rebalancer, now) {
                    None => return false,
                    pass => pass,
                },
            };
            true
        });
        self.rebalancers = rebalancers;
        worked
    }

    /// Notices changes, sets the timer, and starts a pass once it has expired.
    fn pass_if_due(&mut self, rebalancer: &mut Rebalancer, now: Instant) -> Option<Pass> {
        rebalancer.workloads.expire(now);
        if rebalancer.workloads.next_deadline().is_some() {
            return None;
        }
        let counters = (self.hints.mark(), self.budget_changes);
        let changed = rebalancer.workloads.take_changed()
            | (rebalancer.seen.replace(counters) != Some(counters))
            | rebalancer.recheck.take_if(|at| *at <= now).is_some();
        if changed {
            rebalancer.unexamined = rebalancer.workloads.candidates();
        }
        if rebalancer.unexamined == 0 {
            rebalancer.due = None;
            return None;
        }
        if rebalancer.due.is_some_and(|due| now < due) {
            return None;
        }
        if rebalancer.settings.is_none() {
            rebalancer.settings =
                self.profiles.get_mut(rebalancer.profile)?.rebalance_settings(&self.table, now);
        }
        let Some(settings) = rebalancer.settings else {
            rebalancer.due = Some(now + SETTINGS_RETRY);
            return None;
        };
        if rebalancer.due.take().is_none() {
            rebalancer.due = Some(now + Duration::from_secs(settings.interval_seconds.into()));
            return None;
        }
        let pods = rebalancer.unexamined.min(settings.max_pods as usize);
        rebalancer.unexamined -= pods;
        let unproven = rebalancer.workloads.unproven_targets().filter_map(|node| self.table.slot(node));
        Some(Pass::new(settings, pods, unproven.collect(), now))
    }
}

fn track(rebalancer: &mut Rebalancer, uid: &Uid, pod: &super::Pod, now: Instant) {
    let is_bound = matches!(pod.state, State::Bound(_));
    match (pod.scheduler == rebalancer.name).then(|| PodStatus::of(&pod.object, is_bound)).flatten() {
        Some(status) => rebalancer.workloads.update(uid, &status, now),
        None => rebalancer.workloads.remove(uid, now),
    }
}
