//! Rebalancing: evicts running pods for which the profile's filter and score plugins find a better node.
//!
//! This module decides when a pass runs. A change in the cluster makes all candidate pods due for examination, and
//! passes of bounded size then work through them, one per interval. A pass runs only while no pod is ready to be
//! scheduled and no earlier move is in progress. Once all candidates are examined, no timer remains.

mod pass;
mod pod_status;
mod workloads;

use crate::framework::{Hooks, RebalanceSettings};
use crate::placement::{Placer, Plugins, Pod, Revision, State};
use crate::pod::Uid;
use pass::Pass;
use pod_status::PodStatus;
use std::sync::Arc;
use std::time::{Duration, Instant};
use workloads::{Candidate, Workloads};

/// When to ask again for the settings of a plugin that failed.
const SETTINGS_RETRY: Duration = Duration::from_secs(60);

/// See the module.
pub(crate) struct Rebalancing {
    /// One for each profile that has a plugin with the `rebalance` hook.
    rebalancers: Vec<Rebalancer>,
}

impl Rebalancing {
    /// Creates rebalancers that know no pods.
    pub(crate) fn new(plugins: &Plugins<'_>) -> Self {
        let profiles = plugins.profiles_with(Hooks::REBALANCE);
        let rebalancers = profiles.map(|(profile, name)| Rebalancer {
            name: name.into(),
            profile,
            ..Rebalancer::default()
        });
        Self { rebalancers: rebalancers.collect() }
    }

    /// Matches the rebalancers to the profiles. A profile that keeps rebalancing keeps its moves and its pods' history.
    pub(crate) fn profiles_changed(&mut self, placer: &mut Placer, now: Instant) {
        let mut before = std::mem::replace(self, Self::new(&placer.plugins()));
        for rebalancer in &mut self.rebalancers {
            match before.rebalancers.iter_mut().find(|old| old.name == rebalancer.name) {
                Some(old) => rebalancer.workloads = std::mem::take(&mut old.workloads),
                // There are no moves yet, so the order of the pods does not matter.
                None => placer.pods().iter().for_each(|(uid, pod)| rebalancer.track(uid, pod, now)),
            }
        }
    }

    pub(crate) fn next_wakeup(&self) -> Option<Instant> {
        self.rebalancers.iter().filter_map(Rebalancer::next_wakeup).min()
    }

    /// Returns the node for a pod that replaces an evicted one.
    pub(crate) fn target_of(&self, uid: &Uid) -> Option<&Arc<str>> {
        self.rebalancers.iter().find_map(|rebalancer| rebalancer.workloads.target_of(uid))
    }

    /// Whether a rebalancing pass is in progress.
    #[must_use]
    pub(crate) fn is_in_pass(&self) -> bool {
        self.rebalancers.iter().any(|rebalancer| rebalancer.pass.is_some())
    }

    /// Handles a failed eviction. The pod is left alone for a while.
    pub(crate) fn eviction_failed(&mut self, pod: &Uid, now: Instant) {
        for rebalancer in &mut self.rebalancers {
            if rebalancer.workloads.cancel_move(pod, now) {
                crate::metrics::rebalanced(&rebalancer.name, "eviction_failed");
            }
        }
    }

    /// Must be called after a pod was added or updated.
    pub(crate) fn pod_changed(&mut self, placer: &Placer, uid: &Uid, now: Instant) {
        for rebalancer in &mut self.rebalancers {
            if let Some(pod) = placer.pods().get(uid) {
                rebalancer.track(uid, pod, now);
            }
        }
    }

    pub(crate) fn pod_deleted(&mut self, uid: &Uid, now: Instant) {
        for rebalancer in &mut self.rebalancers {
            rebalancer.workloads.remove(uid, now);
        }
    }

    pub(crate) fn node_measured(&mut self, node: &str, now: Instant) {
        for rebalancer in &mut self.rebalancers {
            rebalancer.workloads.measured(node, now);
        }
    }

    pub(crate) fn node_deleted(&mut self, node: &str) {
        for rebalancer in &mut self.rebalancers {
            rebalancer.workloads.forget_node(node);
        }
    }

    /// Takes one step of a pass. Returns `false` if there is nothing to do now.
    pub(crate) fn step(&mut self, placer: &mut Placer, now: Instant) -> bool {
        self.rebalancers.iter_mut().any(|rebalancer| rebalancer.step(placer, now))
    }
}

/// The rebalancing state of one profile.
#[derive(Default)]
struct Rebalancer {
    /// The profile's name.
    name: Arc<str>,
    /// The profile's index.
    profile: usize,
    workloads: Workloads,
    settings: Option<RebalanceSettings>,
    /// The cluster's revision, as last seen.
    seen: Option<Revision>,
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
    fn step(&mut self, placer: &mut Placer, now: Instant) -> bool {
        if let Some(pass) = self.pass.take() {
            self.pass = self.continue_pass(placer, pass, now);
            return true;
        }

        self.pass = self.pass_if_due(placer, now);
        self.pass.is_some()
    }

    fn next_wakeup(&self) -> Option<Instant> {
        let timer = || self.due.into_iter().chain(self.recheck).min();
        self.pass.as_ref().map(|pass| pass.began).or_else(|| self.workloads.next_deadline()).or_else(timer)
    }

    /// Notices changes, sets the timer, and starts a pass once it has expired.
    fn pass_if_due(&mut self, placer: &mut Placer, now: Instant) -> Option<Pass> {
        self.workloads.expire(now);
        if self.workloads.next_deadline().is_some() {
            return None;
        }

        let revision = placer.revision();
        let changed = self.workloads.take_changed()
            | (self.seen.replace(revision) != Some(revision))
            | self.recheck.take_if(|at| *at <= now).is_some();
        if changed {
            self.unexamined = self.workloads.candidates();
        }

        if self.unexamined == 0 {
            self.due = None;
            return None;
        }

        if self.due.is_some_and(|due| now < due) {
            return None;
        }

        if self.settings.is_none() {
            self.settings = placer.plugins().rebalance_settings(self.profile, now);
        }

        let Some(settings) = self.settings else {
            self.due = Some(now + SETTINGS_RETRY);
            return None;
        };

        if self.due.take().is_none() {
            self.due = Some(now + Duration::from_secs(settings.interval_seconds.into()));
            return None;
        }
        let pods = self.unexamined.min(settings.max_pods as usize);
        self.unexamined -= pods;
        let unproven = self.workloads.unproven_targets().filter_map(|node| placer.table().slot(node));
        Some(Pass::new(settings, pods, unproven.collect(), now))
    }

    fn track(&mut self, uid: &Uid, pod: &Pod, now: Instant) {
        let is_bound = matches!(pod.state, State::Bound(_));
        match (pod.scheduler == self.name).then(|| PodStatus::of(&pod.object, is_bound)).flatten() {
            Some(status) => self.workloads.update(uid, &status, now),
            None => self.workloads.remove(uid, now),
        }
    }
}
