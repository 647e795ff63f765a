//! Calls and their outcomes.

use super::wire::{AdmissionRequest, CandidatePods, Delta, ObjectChange, Placement, Proposal};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::fmt;

/// Requests of one call of an admission plugin.
pub type Requests = Vec<AdmissionRequest>;

/// One call of a plugin of any kind. Objects are stored as the exact text that was sent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "hook", rename_all = "kebab-case", rename_all_fields = "camelCase")]
pub enum Call {
    /// The host restarted the instance.
    Reset,
    /// The mirror is brought up to date.
    Sync {
        /// What changed.
        delta: Delta,
    },
    /// A class is prepared.
    Prepare {
        /// Its number.
        class: u32,
        /// JSON.
        pod: String,
    },
    /// A class is released.
    Release {
        /// Its number.
        class: u32,
    },
    /// Which nodes fit.
    Filter {
        /// The class.
        class: u32,
        /// The slots, or all if absent.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        rows: Option<Vec<u32>>,
    },
    /// Scores nodes.
    Score {
        /// The class.
        class: u32,
        /// The slots, or all if absent.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        rows: Option<Vec<u32>>,
    },
    /// Returns raw scores for normalization.
    ScoreRaw {
        /// The class.
        class: u32,
        /// The slots, or all if absent.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        rows: Option<Vec<u32>>,
    },
    /// From raw scores to 0 to 100.
    Normalize {
        /// The class.
        class: u32,
        /// Bit set over slots.
        feasible: String,
        /// One per slot.
        raw: Vec<i64>,
    },
    /// Why nodes were rejected.
    Explain {
        /// The class.
        class: u32,
        /// The slots.
        rows: Vec<u32>,
    },
    /// Filters hypothetical rows.
    Overlay {
        /// The class.
        class: u32,
        /// The hypothetical rows.
        delta: Delta,
    },
    /// Watched objects.
    Objects {
        /// Whether this is the complete set of objects.
        full: bool,
        /// What changed.
        changes: Vec<ObjectChange>,
    },
    /// Whether a pod may be tried.
    PreEnqueue {
        /// JSON.
        pod: String,
    },
    /// Returns a pod's queue sort key.
    SortKey {
        /// JSON.
        pod: String,
    },
    /// Returns the devices that could serve a pod.
    OfferDevices {
        /// JSON.
        pod: String,
        /// The chosen node.
        slot: u32,
    },
    /// Scores offered devices.
    ScoreDevices {
        /// JSON.
        pod: String,
        /// The chosen node.
        slot: u32,
        /// JSON.
        offer: String,
    },
    /// Sets the order in which devices are tried.
    PreferDevices {
        /// JSON.
        pod: String,
        /// The best device first.
        order: Vec<String>,
    },
    /// Reserves resources for a pod.
    Reserve {
        /// The pod and its node.
        placement: Placement,
    },
    /// Undoes a reservation.
    Unreserve {
        /// The pod and its node.
        placement: Placement,
    },
    /// Whether it may be bound.
    Permit {
        /// The pod and its node.
        placement: Placement,
    },
    /// Returns the writes that must precede the binding.
    PreBind {
        /// The pod and its node.
        placement: Placement,
    },
    /// Returns how the pod is bound.
    Bind {
        /// The pod and its node.
        placement: Placement,
    },
    /// The pod was bound.
    PostBind {
        /// The pod and its node.
        placement: Placement,
    },
    /// Whether a pod may evict others.
    Eligible {
        /// JSON.
        pod: String,
        /// The number of nodes.
        nodes: u32,
        /// Whether victims of an earlier attempt are still terminating.
        terminating: bool,
    },
    /// Returns the pods that may be evicted.
    Victims {
        /// JSON.
        pod: String,
        /// The pods on the candidate nodes.
        pods: CandidatePods,
    },
    /// Which candidate is best.
    Choose {
        /// JSON.
        pod: String,
        /// The victims on the candidate nodes.
        victims: CandidatePods,
    },
    /// Returns the limits on rebalancing.
    RebalanceSettings,
    /// Whether a running pod may move.
    Movable {
        /// JSON.
        pod: String,
    },
    /// Whether a move is worth an eviction.
    ApproveMove {
        /// JSON.
        pod: String,
        /// The move.
        proposal: Proposal,
    },
    /// A controller reconciles keys.
    Reconcile {
        /// JSON, as in `orlop:controller`.
        request: String,
    },
    /// A planner handles one request of a pass.
    Exchange {
        /// JSON, as in `orlop:planner`.
        request: String,
    },
    /// An admission plugin may change objects.
    Mutate {
        /// The batch.
        requests: Requests,
    },
    /// An admission plugin may deny requests.
    Validate {
        /// The batch.
        requests: Requests,
    },
}

impl Call {
    /// Returns the hook's name in the manifest and the WIT.
    #[must_use]
    pub const fn hook(&self) -> &'static str {
        match self {
            Self::Reset => "reset",
            Self::Sync { .. } => "sync",
            Self::Prepare { .. } => "prepare",
            Self::Release { .. } => "release",
            Self::Filter { .. } => "filter",
            Self::Score { .. } => "score",
            Self::ScoreRaw { .. } => "score-raw",
            Self::Normalize { .. } => "normalize",
            Self::Explain { .. } => "explain",
            Self::Overlay { .. } => "overlay",
            Self::Objects { .. } => "objects",
            Self::PreEnqueue { .. } => "pre-enqueue",
            Self::SortKey { .. } => "sort-key",
            Self::OfferDevices { .. } => "offer-devices",
            Self::ScoreDevices { .. } => "score-devices",
            Self::PreferDevices { .. } => "prefer-devices",
            Self::Reserve { .. } => "reserve",
            Self::Unreserve { .. } => "unreserve",
            Self::Permit { .. } => "permit",
            Self::PreBind { .. } => "pre-bind",
            Self::Bind { .. } => "bind",
            Self::PostBind { .. } => "post-bind",
            Self::Eligible { .. } => "eligible",
            Self::Victims { .. } => "victims",
            Self::Choose { .. } => "choose",
            Self::RebalanceSettings => "rebalance-settings",
            Self::Movable { .. } => "movable",
            Self::ApproveMove { .. } => "approve-move",
            Self::Reconcile { .. } => "reconcile",
            Self::Exchange { .. } => "exchange",
            Self::Mutate { .. } => "mutate",
            Self::Validate { .. } => "validate",
        }
    }
}

/// A failed call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Failure {
    /// `Trap`, `Deadline`, `MemoryLimit`, `BadOutput`, `Refused`, …
    pub reason: String,
    /// The human-readable message.
    pub message: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.reason, self.message)
    }
}

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// The plugin's result.
    Answer(Value),
    /// It failed.
    Failure(Failure),
}

impl Outcome {
    /// Whether two outcomes are equivalent. Failures are compared only by reason, because trap messages come from the
    /// runtime and a deadline may be measured in time or fuel.
    #[must_use]
    pub fn same_as(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Answer(a), Self::Answer(b)) => a == b,
            (Self::Failure(a), Self::Failure(b)) => {
                a.reason == b.reason && (a.reason != "Refused" || a.message == b.message)
            }
            _ => false,
        }
    }
}
