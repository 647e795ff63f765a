//! The requests and responses that `wit/planner/planner.wit` describes.

mod amounts;
mod cluster;

pub use amounts::Amounts;
pub use cluster::Cluster;

use serde::{Deserialize, Serialize};

/// Milliseconds since 1970-01-01T00:00:00Z, or a duration in milliseconds.
pub type Time = i64;
/// Identifies a group. A group that arrived earlier has a lower one.
pub type GroupId = u64;

/// An hour, as a [`Time`].
pub const HOUR: Time = 3_600_000;
/// A day, as a [`Time`].
pub const DAY: Time = 24 * HOUR;
/// The maximum number of questions in a pass.
pub const MAX_QUESTIONS: usize = 10_000;
/// The maximum number of statuses in a plan.
pub const MAX_STATUSES: usize = 10_000;
/// The reason of a group that cannot start unless the cluster or its queue changes.
pub const CANNOT_FIT: &str = "CannotFit";
/// The reason of a group that would fit only if pods without a queue ended.
pub const UNQUEUED_PODS: &str = "UnqueuedPods";

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A request from the host. It has either changes or answers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Request {
    /// What has changed since the last request.
    #[serde(skip_serializing_if = "is_default")]
    pub changes: Option<Changes>,
    /// Whether a pass begins after the changes.
    #[serde(skip_serializing_if = "is_default")]
    pub plan: bool,
    /// One for each question of the last response.
    #[serde(skip_serializing_if = "is_default")]
    pub answers: Vec<Answer>,
}

/// A response to the host. During a pass, it has either questions or the plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Response {
    /// Evaluated in order.
    #[serde(skip_serializing_if = "is_default")]
    pub questions: Vec<Question>,
    /// Ends the pass.
    #[serde(skip_serializing_if = "is_default")]
    pub plan: Option<Plan>,
}

/// Changes to the planner's copy of the state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Changes {
    /// The time of the pass.
    pub now: Time,
    /// Whether to discard all state first.
    #[serde(skip_serializing_if = "is_default")]
    pub full: bool,
    /// Whether the host wants statuses in this pass.
    #[serde(skip_serializing_if = "is_default")]
    pub report: bool,
    /// All resource names, if they changed.
    #[serde(skip_serializing_if = "is_default")]
    pub resources: Option<Vec<String>>,
    /// The nodes in total.
    pub capacity: Capacity,
    /// All valid queues, each after its parent, if one changed.
    #[serde(skip_serializing_if = "is_default")]
    pub queues: Option<Vec<Queue>>,
    /// All windows of advance reservations, if one changed.
    #[serde(skip_serializing_if = "is_default")]
    pub reservations: Option<Vec<Window>>,
    /// New and changed groups.
    #[serde(skip_serializing_if = "is_default")]
    pub groups: Vec<Group>,
    /// Groups that are gone, or that cannot start for now.
    #[serde(skip_serializing_if = "is_default")]
    pub removed: Vec<GroupId>,
    /// New and changed accounts, with the days that changed.
    #[serde(skip_serializing_if = "is_default")]
    pub accounts: Vec<Account>,
}

/// The resources of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Capacity {
    /// The sum over all nodes.
    pub allocatable: Amounts,
    /// What no pod requests.
    pub free: Amounts,
    /// The most of each resource that one node has.
    pub largest: Amounts,
    /// Changes whenever a group that could never fit may fit now.
    pub revision: u64,
}

/// A queue. Its guarantee, limit and budgets cover its descendants too.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Queue {
    /// The name of its BatchQueue.
    pub name: String,
    /// The name of its parent.
    pub parent: Option<String>,
    /// Its share relative to its siblings; at least 1.
    pub weight: u32,
    /// Resources and the amounts that it can reclaim from other queues.
    pub guaranteed: Vec<(usize, i64)>,
    /// Resources and the most that it may use at a time.
    pub limit: Vec<(usize, i64)>,
    /// The same for each user. The host refuses a step that exceeds it.
    #[serde(skip_serializing_if = "is_default")]
    pub user_limit: Vec<(usize, i64)>,
    /// How long its own groups run before the host accepts them as victims.
    #[serde(skip_serializing_if = "is_default")]
    pub min_run_time: Time,
    /// Whether no group in or below it may start.
    pub paused: bool,
    /// The most that it may use in a period.
    pub budgets: Vec<Budget>,
}

/// A limit on the usage of one resource in each period.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Budget {
    /// The position of the resource.
    pub resource: usize,
    /// The amount times hours.
    pub hours: f64,
    /// When the budget is renewed.
    pub period: Period,
    /// Whether each user has this budget, instead of all together.
    pub per_user: bool,
}

/// A calendar period in UTC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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

/// A time during which an advance reservation keeps nodes for some queues.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Window {
    /// The name of its AdvanceReservation.
    pub name: String,
    /// When it begins.
    pub start: Time,
    /// When it ends.
    pub end: Time,
    /// The queues that may use its nodes, with their descendants.
    pub queues: Vec<String>,
    /// The resources of its nodes.
    pub allocatable: Amounts,
    /// The running groups on its nodes that may not use them. Listed only once it has begun.
    pub conflicts: Vec<GroupId>,
}

/// Where a group is in its life.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// It holds nothing.
    #[default]
    Waiting,
    /// Its pods have nodes.
    Running,
    /// It was evicted, and its pods are stopping.
    Terminating,
}

/// Pods that start together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Group {
    /// Identifies it in steps and statuses.
    pub id: GroupId,
    /// The namespace of its QueuedJob.
    pub namespace: String,
    /// The name of its QueuedJob. A job can have several groups.
    pub job: String,
    /// Its queue. That of a running group may no longer exist.
    pub queue: String,
    /// Who submitted it.
    pub user: String,
    /// The priority of its pods.
    #[serde(skip_serializing_if = "is_default")]
    pub priority: i32,
    /// Whether its pods have the preemption policy `Never`.
    #[serde(skip_serializing_if = "is_default")]
    pub never_preempts: bool,
    /// Since when it has waited.
    pub submitted: Time,
    /// The number of its pods.
    pub pods: u32,
    /// The sum of its pods' requests.
    pub requests: Amounts,
    /// The most that one of its pods requests.
    pub largest: Amounts,
    /// How long it may run.
    #[serde(skip_serializing_if = "is_default")]
    pub time_limit: Option<Time>,
    /// Whether it waits or runs.
    #[serde(skip_serializing_if = "is_default")]
    pub state: State,
    /// When it started.
    #[serde(skip_serializing_if = "is_default")]
    pub started: Option<Time>,
    /// When it will have ended at the latest.
    #[serde(skip_serializing_if = "is_default")]
    pub deadline: Option<Time>,
    /// The running gang whose lost pods it replaces. Unless it starts within a minute, the host evicts that gang.
    #[serde(skip_serializing_if = "is_default")]
    pub completes: Option<GroupId>,
    /// Whether the last plan had a reservation for it. Set only in the changes that follow `full`.
    #[serde(skip_serializing_if = "is_default")]
    pub reserved: bool,
    /// The time of that reservation, if it was known.
    #[serde(skip_serializing_if = "is_default")]
    pub reserved_at: Option<Time>,
}

/// What one user has used in one queue.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Account {
    /// The queue.
    pub queue: String,
    /// The user.
    pub user: String,
    /// The time up to which `days` counts.
    pub as_of: Time,
    /// What is in use since `as_of`.
    pub allocated: Amounts,
    /// In ascending order.
    pub days: Vec<Day>,
    /// How long the last groups ran that ended by themselves, latest first.
    pub run_times: Vec<Time>,
}

/// The usage on one day.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Day {
    /// Days since 1970-01-01.
    pub day: i64,
    /// The amount times hours of each resource.
    pub hours: Vec<f64>,
}

/// Something that the host can do with a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "camelCase", deny_unknown_fields)]
pub enum Step {
    /// Places all its pods now.
    Start {
        /// A waiting group.
        group: GroupId,
        /// It must leave room for the reservations that begin before this time. The default is its deadline.
        #[serde(default, skip_serializing_if = "is_default")]
        until: Option<Time>,
    },
    /// Keeps capacity for it.
    Reserve {
        /// A waiting group.
        group: GroupId,
        /// Groups with a deadline up to this time have ended. `None` is later than every deadline.
        #[serde(default, skip_serializing_if = "is_default")]
        at: Option<Time>,
        /// Further groups that have ended.
        #[serde(default, skip_serializing_if = "is_default")]
        without: Vec<GroupId>,
    },
    /// Evicts other groups, and keeps their capacity for it.
    Preempt {
        /// A waiting group.
        group: GroupId,
        /// Running or terminating groups.
        victims: Vec<GroupId>,
    },
    /// Evicts it.
    Evict {
        /// A running group.
        group: GroupId,
        /// The reason, for its user.
        message: String,
    },
    /// Asks whether it fits if no other group runs. Changes nothing.
    Check {
        /// A waiting group.
        group: GroupId,
    },
}

impl Step {
    /// Returns the group that the step is for.
    #[must_use]
    pub const fn group(&self) -> GroupId {
        match self {
            Self::Start { group, .. }
            | Self::Reserve { group, .. }
            | Self::Preempt { group, .. }
            | Self::Evict { group, .. }
            | Self::Check { group } => *group,
        }
    }
}

/// Asks whether a step is possible after the steps that were kept so far.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Question {
    /// The step.
    pub step: Step,
    /// Whether it becomes part of the plan if it is possible.
    #[serde(default, skip_serializing_if = "is_default")]
    pub keep: bool,
}

/// The answer to a [`Question`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Answer {
    /// Whether the step is possible.
    pub possible: bool,
    /// [`UNQUEUED_PODS`] if only those keep a `check` from being possible. Otherwise empty.
    #[serde(skip_serializing_if = "is_default")]
    pub reason: String,
    /// Why it is not, for the group's user.
    #[serde(skip_serializing_if = "is_default")]
    pub message: String,
}

/// The end of a pass.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Plan {
    /// Further steps, after the kept ones. If one is not possible, the whole plan is rejected.
    #[serde(skip_serializing_if = "is_default")]
    pub steps: Vec<Step>,
    /// A waiting group that is not listed keeps its status.
    #[serde(skip_serializing_if = "is_default")]
    pub statuses: Vec<Status>,
    /// When to begin the next pass if nothing changes.
    #[serde(skip_serializing_if = "is_default")]
    pub wake_at: Option<Time>,
    /// For groups that the plan starts.
    #[serde(skip_serializing_if = "is_default")]
    pub preferred_devices: Vec<PreferredDevices>,
}

/// The devices that the ResourceClaims of a group should get, if its nodes have them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PreferredDevices {
    /// The group.
    pub group: GroupId,
    /// A CEL expression, as in a ResourceClaim.
    pub selector: String,
}

/// What the user of a waiting group is told.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Status {
    /// The group.
    pub group: GroupId,
    /// Its place among the waiting groups, from 1.
    #[serde(skip_serializing_if = "is_default")]
    pub position: Option<u32>,
    /// When it is expected to start.
    #[serde(skip_serializing_if = "is_default")]
    pub expected_start: Option<Time>,
    /// One word in CamelCase.
    pub reason: String,
    /// Why it waits.
    pub message: String,
}
