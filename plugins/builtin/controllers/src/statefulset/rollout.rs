//! RollingUpdate: deletes outdated pods, from the highest ordinal down to the partition.
//!
//! This runs once every ordinal has a pod and, in an ordered set, all of them are available.

use crate::statefulset::model::Pod;
use crate::statefulset::replicas::State;
use crate::statefulset::steps::Steps;
use serde_json::Value;

impl<'s> State<'s> {
    pub(crate) fn roll(&self, steps: &mut Steps) {
        let strategy = &self.set.spec.update_strategy;
        if strategy.kind == "OnDelete" {
            return;
        }
        let partition = usize::try_from(self.set.spec.partition()).unwrap_or(usize::MAX);
        let targets: Vec<Option<&Pod>> = self.replicas.iter().skip(partition).rev().map(|r| r.pod).collect();
        match strategy.rolling_update.as_ref().and_then(|r| r.max_unavailable.as_ref()) {
            Some(most) => self.roll_several(&targets, max_unavailable(most, self.replicas.len()), steps),
            None => self.roll_one(&targets, steps),
        }
    }

    /// Whether a pod is outdated and not yet being deleted.
    fn is_due(&self, pod: &Pod) -> bool {
        pod.is_active() && !self.is_at(pod, &self.revisions.update)
    }

    /// Deletes the next outdated pod, once the replaced ones are available.
    fn roll_one(&self, targets: &[Option<&'s Pod>], steps: &mut Steps) {
        for target in targets {
            match target {
                Some(pod) if self.is_due(pod) => return steps.delete(self.set, pod),
                Some(pod) if self.is_healthy(pod) => {}
                _ => return,
            }
        }
    }

    /// Deletes as many outdated pods as may be unavailable at once.
    fn roll_several(&self, targets: &[Option<&'s Pod>], most: usize, steps: &mut Steps) {
        let missing = self.replicas.iter().filter(|r| !r.pod.is_some_and(|p| self.is_healthy(p))).count();
        let due = || targets.iter().flatten().copied().filter(|p| self.is_due(p));
        // Deleting an unavailable pod does not reduce availability. An ordered set has no such pod at this point.
        for pod in due().filter(|p| !self.is_healthy(p)) {
            steps.delete(self.set, pod);
        }
        for pod in due().filter(|p| self.is_healthy(p)).take(most.saturating_sub(missing)) {
            steps.delete(self.set, pod);
        }
    }
}

/// A number, or a percentage of the replicas, rounded down; at least 1.
fn max_unavailable(value: &Value, replicas: usize) -> usize {
    let percent = value.as_str().and_then(|text| text.strip_suffix('%')?.parse::<usize>().ok());
    let number = match percent {
        Some(percent) => replicas.saturating_mul(percent) / 100,
        None => value.as_u64().and_then(|n| usize::try_from(n).ok()).unwrap_or(1),
    };
    number.max(1)
}
