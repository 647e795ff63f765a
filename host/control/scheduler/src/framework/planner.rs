//! The interface to planner plugins. It hides how they run.

use super::PluginError;
use orlop_apimachinery::protocol::planner::{GroupId, Status, Step, Time};
use std::collections::BTreeMap;

/// What a planner's plans are used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// They are carried out.
    Active,
    /// They are only compared with the active planner's.
    Shadow,
}

/// A planner plugin.
pub trait Planner: Send {
    /// The plugin's name.
    fn name(&self) -> &str;

    /// Called before each pass. Returns whether the pass must begin with the full state, for example because a recording
    /// begins. The first pass, and the pass after a failure, always do.
    fn wants_full(&mut self) -> bool {
        false
    }

    /// Sends one request of a pass, as JSON, and returns the response. It starts an instance if there is none.
    ///
    /// # Errors
    /// Any error ends the pass, and the instance must be dropped.
    fn exchange(&mut self, request: &[u8]) -> Result<Vec<u8>, PluginError>;

    /// Drops the instance because its response was invalid, counts that as a failure, and returns the error.
    fn reject_output(&mut self, message: String) -> PluginError {
        PluginError::BadOutput { message }
    }

    /// Called on a shadow after each pass that both planners completed, if a group was waiting.
    fn compared(&mut self, _active: &PassRecord, _shadow: &PassRecord) {}
}

/// What a pass decided.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PassRecord {
    /// The time of the pass.
    pub now: Time,
    /// The steps of the plan, each with the node of each of the group's pods if it places them.
    pub steps: Vec<(Step, Vec<String>)>,
    /// As in the plan.
    pub statuses: Vec<Status>,
    /// As in the plan.
    pub wake_at: Option<Time>,
    /// For each group that a step or status mentions: the namespace, and the name of its owner, or of its pod if it is not
    /// a gang.
    pub names: BTreeMap<GroupId, (String, String)>,
}
