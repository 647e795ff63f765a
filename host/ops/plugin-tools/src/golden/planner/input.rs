//! The input of a planner's test.

use crate::golden::format::{described, string_map, time};
use crate::golden::{InputError, TestInput, objects};
use crate::workbench::CheckObject;
use jiff::Timestamp;
use orlop_batch::Span;
use orlop_plugin::Manifest;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

pub(super) const GANG_SIZE: &str = "a number from 1 to 10000";

described! {
    duration = "a duration, such as 90s, 1h30m or 7d";
    gang_size = GANG_SIZE;
    integer = "an integer";
    node_names = "a list with the node of each pod";
    quantities = "a map from resources to quantities";
}

/// See the module.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct PlannerInput {
    #[serde(rename = "config")]
    _config: IgnoredAny,
    #[serde(deserialize_with = "time")]
    pub(super) now: Option<Timestamp>,
    pub(super) nodes: Vec<Value>,
    /// `None` stands for one queue with the default name.
    pub(super) queues: Option<Vec<Value>>,
    pub(super) reservations: Vec<Value>,
    /// Each is the field `usage` of a QueueUsage.
    pub(super) usage: Vec<Value>,
    pub(super) running: Vec<RunningJob>,
    pub(crate) waiting: Vec<WaitingJob>,
}

/// An item of `running`.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct RunningJob {
    pub(super) name: String,
    pub(super) queue: Option<String>,
    pub(super) user: Option<String>,
    #[serde(deserialize_with = "integer")]
    pub(super) priority: Option<i32>,
    #[serde(deserialize_with = "quantities")]
    pub(super) requests: Option<Map<String, Value>>,
    #[serde(deserialize_with = "duration")]
    pub(super) time_limit: Option<Span>,
    #[serde(deserialize_with = "node_names")]
    pub(super) nodes: Vec<String>,
    #[serde(deserialize_with = "duration")]
    pub(super) ran: Option<Span>,
}

/// An item of `waiting`.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct WaitingJob {
    pub(crate) name: String,
    pub(super) queue: Option<String>,
    pub(super) user: Option<String>,
    #[serde(deserialize_with = "integer")]
    pub(super) priority: Option<i32>,
    #[serde(deserialize_with = "quantities")]
    pub(super) requests: Option<Map<String, Value>>,
    #[serde(deserialize_with = "duration")]
    pub(super) time_limit: Option<Span>,
    #[serde(deserialize_with = "gang_size")]
    pub(super) pods: Option<usize>,
    #[serde(deserialize_with = "duration")]
    pub(super) waited: Option<Span>,
    #[serde(deserialize_with = "string_map")]
    pub(super) node_selector: Option<BTreeMap<String, String>>,
    pub(super) required_topology: Option<String>,
    pub(super) preemption_policy: Option<String>,
}

impl TestInput for PlannerInput {
    fn prepare(&mut self, _: &Manifest, check: CheckObject) -> Result<(), InputError> {
        objects::each("nodes", ("v1", "nodes"), &mut self.nodes, check)?;
        let queues = self.queues.as_deref_mut().unwrap_or_default();
        objects::each("queues", ("orlop.dev/v1", "batchqueues"), queues, check)?;
        objects::each(
            "reservations",
            ("orlop.dev/v1", "advancereservations"),
            &mut self.reservations,
            check,
        )?;

        let mut records: Vec<_> = self.usage.iter().map(|record| json!({ "usage": record })).collect();
        objects::each("usage", ("orlop.dev/v1", "queueusages"), &mut records, check)
    }
}
