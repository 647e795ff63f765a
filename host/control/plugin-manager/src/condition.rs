//! Dates the conditions that the manager writes.

use jiff::Timestamp;
use orlop_plugin_api::{Condition, ConditionReason, ConditionType};
use orlop_types::ConditionStatus;
use orlop_types::meta::v1::Time;

/// A condition without its time and generation.
pub(crate) struct Statement {
    pub(crate) type_: ConditionType,
    status: ConditionStatus,
    reason: ConditionReason,
    message: String,
}

impl Statement {
    pub(crate) fn new(
        type_: ConditionType,
        status: ConditionStatus,
        reason: ConditionReason,
        message: &str,
    ) -> Self {
        Self { type_, status, reason, message: message.to_owned() }
    }

    /// Returns the condition that replaces `old`. It keeps its time unless the status has changed.
    pub(crate) fn into_condition(self, observed_generation: i64, old: Option<&Condition>) -> Condition {
        let Self { type_, status, reason, message } = self;
        let since = old.filter(|old| old.status == status).and_then(|old| old.last_transition_time.clone());
        let last_transition_time = since.or_else(|| Some(Time(Timestamp::now())));
        Condition { type_, status, reason, message, last_transition_time, observed_generation }
    }
}
