//! Conditions of an autoscaler.

use crate::horizontal_pod_autoscaler::model::Status;
use orlop_sdk::controller::{Condition, now_text};

pub(crate) const ABLE_TO_SCALE: &str = "AbleToScale";
pub(crate) const SCALING_ACTIVE: &str = "ScalingActive";
pub(crate) const SCALING_LIMITED: &str = "ScalingLimited";

impl Status {
    /// Sets a condition. It keeps its position in the list, and its transition time if the status is unchanged.
    pub(crate) fn set(&mut self, kind: &str, is: bool, reason: &str, message: impl Into<String>, now: i64) {
        let at = self.conditions.iter().position(|condition| condition.kind == kind).unwrap_or_else(|| {
            self.conditions.push(Condition { kind: kind.to_owned(), ..Condition::default() });
            self.conditions.len() - 1
        });
        let Some(condition) = self.conditions.get_mut(at) else { return };
        let status = if is { "True" } else { "False" };
        if condition.status != status {
            condition.last_transition_time = Some(now_text(now));
        }
        status.clone_into(&mut condition.status);
        reason.clone_into(&mut condition.reason);
        condition.message = message.into();
    }
}
