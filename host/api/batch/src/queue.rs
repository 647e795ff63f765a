//! BatchQueue, which is cluster-scoped.

use crate::{GpuType, NodeFeature, Span};
use jiff::Timestamp;
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::resources::BATCH_QUEUES;
use orlop_types::{ConditionRef, ConditionStatus, HasConditions, kind, string_enum};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// How long a finished job is kept if no queue sets `retention`: seven days.
pub const DEFAULT_RETENTION: Span = Span(7 * 24 * 3_600_000);

/// Quantities by resource name.
pub type Quantities = Map<String, Value>;

/// A queue of jobs, with its share of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct BatchQueue {
    /// Standard metadata. It is only read: a writer sends the metadata that it owns.
    #[serde(skip_serializing)]
    pub metadata: ObjectMeta,
    /// Written by administrators.
    pub spec: QueueSpec,
    /// Written by the scheduler.
    pub status: QueueStatus,
}

kind!(BatchQueue, BATCH_QUEUES, metadata);

/// The guarantee, limit, budgets and pause of a queue cover its descendants too.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ts_rs::TS)]
#[serde(default, rename_all = "camelCase")]
pub struct QueueSpec {
    /// The name of another BatchQueue, or empty.
    pub parent: String,
    /// The namespaces that may submit to it; `*` stands for all.
    pub namespaces: Vec<String>,
    /// Its share relative to its siblings. The default is 1.
    pub weight: Option<u32>,
    /// What it can reclaim from other queues.
    pub guaranteed: Quantities,
    /// The most that it may use at a time.
    pub limit: Quantities,
    /// The most that each user may use at a time.
    #[serde(skip_serializing_if = "Quantities::is_empty")]
    #[ts(as = "Option<_>", optional)]
    pub user_limit: Quantities,
    /// The time limit of a job that has none. The default is the parent's, and then the maximum.
    pub default_time_limit: Option<Span>,
    /// The longest time limit. Those of its ancestors apply too.
    pub max_time_limit: Option<Span>,
    /// The most that it may use in a period.
    pub budgets: Vec<Budget>,
    /// Whether no job may start.
    pub paused: bool,
    /// How long a job may hold nodes before its containers start. The default is the parent's.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub start_timeout: Option<Span>,
    /// How long a finished job is kept. The default is the parent's, and then [`DEFAULT_RETENTION`].
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub retention: Option<Span>,
    /// How long a job runs before another job can evict it. The default is the parent's.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub min_run_time: Option<Span>,
    /// The PriorityClasses that jobs may name. The default is the parent's, and then none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub priority_classes: Option<Vec<String>>,
    /// The image of `orlop queue submit` and `orlop queue shell`. The default is the parent's.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub default_image: Option<String>,
    /// Where `orlop queue add-user` finds home directories. The default is the parent's.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub homes: Option<Homes>,
    /// The directories of the nodes that the jobs of its users have, at the same paths. The default is the parent's.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub file_systems: Option<Vec<String>>,
    /// The GPU models that jobs can request, by name. It also has those of its ancestors.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[ts(as = "Option<_>", optional)]
    pub gpu_types: BTreeMap<String, GpuType>,
    /// The node features that jobs can request, by name. It also has those of its ancestors.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[ts(as = "Option<_>", optional)]
    pub features: BTreeMap<String, NodeFeature>,
}

/// A directory that all nodes share, with one subdirectory for each user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ts_rs::TS)]
#[serde(default)]
pub struct Homes {
    /// Its absolute path, on the nodes and in containers.
    pub path: String,
}

impl QueueSpec {
    /// Whether the queue lists this namespace.
    #[must_use]
    pub fn admits(&self, namespace: &str) -> bool {
        self.namespaces.iter().any(|listed| listed == "*" || listed == namespace)
    }
}

/// A limit on the usage of one resource in each period.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ts_rs::TS)]
#[serde(default, rename_all = "camelCase")]
pub struct Budget {
    /// Such as `cpu` or `nvidia.com/gpu`.
    pub resource: String,
    /// In the [`unit`](crate::unit) of the resource.
    pub hours: f64,
    /// When the budget is renewed.
    pub period: Period,
    /// Whether each user has this budget, instead of all together.
    pub per_user: bool,
}

/// A calendar period in UTC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ts_rs::TS)]
pub enum Period {
    /// From midnight.
    Day,
    /// From Monday.
    Week,
    /// From the first of the month.
    #[default]
    Month,
    /// From the first of January, April, July or October.
    Quarter,
    /// From the first of January.
    Year,
}

/// The counts include the queue's descendants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ts_rs::TS)]
#[serde(default, rename_all = "camelCase")]
pub struct QueueStatus {
    /// The number of groups that wait. A job that is not a gang has a group for each pod.
    pub waiting: u64,
    /// The number of groups that run.
    pub running: u64,
    /// The requests of the running groups.
    pub allocated: Quantities,
    /// One `metav1.Condition` of the type `Ready`. If it is False, its reason is `Cycle`, `UnknownParent`, `Invalid` or
    /// `PlannerFailed`.
    #[ts(as = "Vec<Value>")]
    pub conditions: Vec<QueueCondition>,
}

impl QueueStatus {
    /// Returns the condition `Ready`, once the scheduler has checked the queue.
    #[must_use]
    pub fn ready(&self) -> Option<&QueueCondition> {
        self.conditions.iter().find(|condition| condition.type_ == QueueCondition::READY)
    }
}

impl HasConditions for BatchQueue {
    fn conditions(&self) -> impl Iterator<Item = ConditionRef<'_>> {
        self.status.conditions.iter().map(|condition| ConditionRef {
            type_: &condition.type_,
            status: condition.status.as_str(),
            reason: condition.reason.as_ref().map_or("", QueueReason::as_str),
            message: condition.message.as_deref().unwrap_or_default(),
            last_transition_time: condition.last_transition_time,
        })
    }
}

/// A `metav1.Condition` of a queue. Its fields are in the order in which the API has them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct QueueCondition {
    /// When the status last changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_transition_time: Option<Timestamp>,
    /// The reason, as a sentence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The generation of the queue that it describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Why it has this status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<QueueReason>,
    /// Whether it holds.
    pub status: ConditionStatus,
    /// The scheduler writes only [`Self::READY`].
    #[serde(rename = "type")]
    pub type_: String,
}

impl QueueCondition {
    /// The type of the condition that says whether a queue accepts jobs.
    pub const READY: &str = "Ready";

    /// Whether the status is `True`.
    #[must_use]
    pub fn is_true(&self) -> bool {
        self.status == ConditionStatus::True
    }
}

string_enum! {
    /// Why a queue is ready or not.
    pub enum QueueReason {
        /// It accepts jobs.
        Ready,
        /// Its parents form a cycle.
        Cycle,
        /// One of its ancestors does not exist.
        UnknownParent,
        /// Its spec, or that of an ancestor, cannot be used.
        Invalid,
        /// There is no working planner.
        PlannerFailed,
    }
}
