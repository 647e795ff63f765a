//! RollingUpdate: chooses the old pods to replace, either in place or by surging.

use crate::daemonset::manage::{Changes, State};
use crate::daemonset::model::Pod;
use crate::daemonset::placement::Fit;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The pods on a node that are not being deleted.
enum Pair<'s> {
    /// More than one pod of a revision. The surplus is deleted first.
    Surplus,
    Of {
        new: Option<&'s Pod>,
        old: Option<&'s Pod>,
    },
}

/// Resolves a number, or a percentage of `total` rounded up. An absent value is 0.
fn scaled(value: &Value, total: usize) -> usize {
    let percent = value.as_str().and_then(|text| text.strip_suffix('%')?.parse::<usize>().ok());
    match percent {
        Some(percent) => total.saturating_mul(percent).div_ceil(100),
        None => value.as_u64().and_then(|n| usize::try_from(n).ok()).unwrap_or(0),
    }
}

impl<'s> State<'s> {
    fn is_rolling(&self) -> bool {
        self.set.spec.update_strategy.kind == "RollingUpdate"
    }

    /// How many of `total` nodes may have an old and a new pod.
    pub(crate) fn surge(&self, total: usize) -> usize {
        let rolling = self.set.spec.update_strategy.rolling_update.as_ref().filter(|_| self.is_rolling());
        rolling.map_or(0, |r| scaled(&r.max_surge, total))
    }

    fn pair(&self, pods: &[&'s Pod]) -> Pair<'s> {
        let (mut new, mut old) = (None, None);
        for pod in pods.iter().copied().filter(|p| !p.metadata.is_being_deleted()) {
            let place = if self.is_updated(pod) { &mut new } else { &mut old };
            if place.replace(pod).is_some() {
                return Pair::Surplus;
            }
        }
        Pair::Of { new, old }
    }

    /// Computes the next step of a rollout, once every pod is on an eligible node.
    pub(crate) fn roll(&self) -> Changes<'s> {
        let Some(rolling) =
            self.set.spec.update_strategy.rolling_update.as_ref().filter(|_| self.is_rolling())
        else {
            return Changes::default();
        };
        let wanted: BTreeSet<&str> =
            self.nodes.iter().filter(|(_, fit)| *fit == Fit::Runs).map(|(name, _)| *name).collect();
        let surge = self.surge(wanted.len());
        let mut by_node: BTreeMap<&str, &[&Pod]> =
            self.pods.iter().map(|(node, pods)| (*node, pods.as_slice())).collect();
        for node in &wanted {
            by_node.entry(node).or_default();
        }
        if surge > 0 {
            return self.surge_over(&by_node, &wanted, surge);
        }
        // With both at 0, the rollout could never progress.
        self.replace_in_place(&by_node, scaled(&rolling.max_unavailable, wanted.len()).max(1))
    }

    /// Deletes old pods; new ones follow when they are gone.
    fn replace_in_place(&self, by_node: &BTreeMap<&'s str, &[&'s Pod]>, most: usize) -> Changes<'s> {
        let mut unavailable = 0;
        let (mut broken, mut working) = (Vec::new(), Vec::new());
        for pods in by_node.values() {
            match self.pair(pods) {
                Pair::Of { new: Some(new), old: None } => unavailable += usize::from(!self.is_available(new)),
                Pair::Of { new: None, old: Some(old) } if self.is_available(old) => working.push(old),
                Pair::Of { new: None, old: Some(old) } => {
                    broken.push(old);
                    unavailable += 1;
                }
                // A pod is about to be created or deleted on this node.
                Pair::Of { .. } | Pair::Surplus => unavailable += 1,
            }
        }
        broken.extend(working.into_iter().take(most.saturating_sub(unavailable)));
        Changes { delete: broken, ..Changes::default() }
    }

    /// Creates new pods next to old ones, which are deleted once the new ones are available.
    fn surge_over(
        &self,
        by_node: &BTreeMap<&'s str, &[&'s Pod]>,
        wanted: &BTreeSet<&'s str>,
        most: usize,
    ) -> Changes<'s> {
        let mut changes = Changes::default();
        let mut surging = 0;
        let mut working = Vec::new();
        for (node, pods) in by_node {
            match self.pair(pods) {
                Pair::Surplus => surging += 1,
                Pair::Of { old: None, .. } => {}
                // A new pod would stay pending forever on a node that no longer accepts pods.
                Pair::Of { new: None, old: Some(_) } if !wanted.contains(node) => {}
                Pair::Of { new: None, old: Some(old) } if self.is_available(old) => working.push(*node),
                Pair::Of { new: None, old: Some(_) } => changes.create.push(*node),
                Pair::Of { new: Some(new), old: Some(old) } if self.is_available(new) => {
                    changes.delete.push(old)
                }
                Pair::Of { .. } => surging += 1,
            }
        }
        changes.create.extend(working.into_iter().take(most.saturating_sub(surging)));
        changes
    }
}
