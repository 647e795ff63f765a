//! Evaluates the rule of `rule.rs` directly, on a snapshot of the cluster.

use anyhow::{Result, ensure};
use std::collections::BTreeMap;

/// The nodes for the apps. `node-0` is left to the markers, so that they change no row that matters.
pub(super) const NODES: [&str; 4] = ["node-1", "node-2", "node-3", "node-4"];
const DEFAULT_LIMIT: usize = 2;
const TEAM_LIMIT: usize = 1;

/// The value of each ConfigMap.
#[derive(Clone, Debug, Default)]
pub(super) struct Settings(pub(super) BTreeMap<String, String>);

impl Settings {
    fn limit(&self, node: &str) -> usize {
        self.0.get(&format!("limit-{node}")).and_then(|it| it.parse().ok()).unwrap_or(DEFAULT_LIMIT)
    }

    fn bans(&self, app: &str, node: &str) -> bool {
        self.0.get(&format!("ban-{app}")).is_some_and(|banned| banned == node || banned == "all")
    }
}

#[derive(Clone, Debug)]
pub(super) struct Pod {
    pub(super) app: String,
    /// Urgent pods have no team, since preemption cannot change watched pods.
    pub(super) team: Option<String>,
    pub(super) is_urgent: bool,
    pub(super) node: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Snapshot {
    pub(super) settings: Settings,
    pub(super) pods: BTreeMap<String, Pod>,
}

impl Snapshot {
    fn count(&self, node: &str, matches: impl Fn(&Pod) -> bool) -> usize {
        self.pods.values().filter(|pod| pod.node.as_deref() == Some(node) && matches(pod)).count()
    }

    fn teammates(&self, pod: &Pod, node: &str) -> usize {
        self.count(node, |other| pod.team.is_some() && other.team == pod.team)
    }

    /// Returns a waiting pod and a node on which it fits, if necessary after preemption.
    pub(super) fn missed_placement(&self) -> Option<(&str, &'static str)> {
        let fits = |pod: &Pod, node: &str| {
            let stays = |other: &Pod| other.is_urgent || !pod.is_urgent;
            !self.settings.bans(&pod.app, node)
                && self.count(node, |other| other.app == pod.app && stays(other)) < self.settings.limit(node)
                && self.teammates(pod, node) < TEAM_LIMIT
        };

        let mut waiting = self.pods.iter().filter(|(_, pod)| pod.node.is_none());
        waiting.find_map(|(name, pod)| Some((name.as_str(), NODES.into_iter().find(|node| fits(pod, node))?)))
    }

    /// Checks the pods that were bound since `before`. Each may have seen the old or the new value of a ConfigMap.
    pub(super) fn check_bindings(&self, before: &Self) -> Result<()> {
        for (name, pod) in &self.pods {
            let Some(node) = &pod.node else { continue };
            if before.pods.get(name).is_some_and(|pod| pod.node.is_some()) {
                continue;
            }

            let is_banned = before.settings.bans(&pod.app, node) && self.settings.bans(&pod.app, node);
            let limit = before.settings.limit(node).max(self.settings.limit(node));
            ensure!(NODES.contains(&node.as_str()) && !is_banned, "{name} is on the banned {node}");
            ensure!(
                self.count(node, |it| it.app == pod.app) <= limit,
                "{name} exceeds its app's limit on {node}"
            );
            ensure!(self.teammates(pod, node) <= TEAM_LIMIT, "{name} exceeds its team's limit on {node}");
        }
        Ok(())
    }

    /// Checks that each pod that has vanished since `before` was in the way of an urgent one, and returns their number.
    pub(super) fn check_victims(&self, before: &Self) -> Result<usize> {
        let victims: Vec<_> = before.pods.iter().filter(|(name, _)| !self.pods.contains_key(*name)).collect();
        for (name, victim) in &victims {
            let is_preemptor = |pod: &Pod| pod.is_urgent && pod.app == victim.app && pod.node.is_none();
            ensure!(
                !victim.is_urgent && before.pods.values().any(is_preemptor),
                "{name} was preempted needlessly"
            );
        }
        Ok(victims.len())
    }
}
