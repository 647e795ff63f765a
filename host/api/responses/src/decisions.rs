//! A pod's scheduling decisions, as recorded and as replayed on the current nodes.

use crate::explanation::Explanation;
use crate::scheduling::SchedulingState;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};

/// The response of `api/decisions`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct PodDecisions {
    /// The pod's UID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<String>,
    /// Whether the master that runs the scheduler has responded.
    pub schedules: bool,
    /// Whether the user may list Nodes.
    pub sees_nodes: bool,
    /// Oldest first.
    pub recorded: Vec<RecordedDecision>,
    /// The replay, if one was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub now: Option<NodeVerdicts>,
    /// Why the query to the scheduler failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Only in a response to another master.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "known_state")]
    #[cfg_attr(test, ts(skip))]
    pub state: Option<SchedulingState>,
    /// Omitted only in a response to another master.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(as = "Explanation"))]
    pub why: Option<Explanation>,
}

/// Skips a state that only a newer master knows, so that the rest of its response is still used.
fn known_state<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<SchedulingState>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum State {
        Known(SchedulingState),
        Newer(IgnoredAny),
    }

    Ok(match State::deserialize(deserializer)? {
        State::Known(state) => Some(state),
        State::Newer(IgnoredAny) => None,
    })
}

/// One attempt to place a pod.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct RecordedDecision {
    /// Distinguishes it from the decisions of other masters.
    pub id: String,
    /// RFC 3339 in UTC with milliseconds, so that it sorts as text.
    pub time: String,
    pub profile: String,
    /// The chosen node.
    pub node: Option<String>,
    /// Whether it led to the pod's binding. The master that responds to the user sets this.
    #[serde(default)]
    pub bound: bool,
    /// The number of consecutive attempts that found no node, including this one.
    pub attempts: u32,
    /// Why the attempt failed.
    pub message: Option<String>,
    pub verdicts: NodeVerdicts,
}

/// The filter and score results of a profile's plugins for some nodes.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct NodeVerdicts {
    /// The number of nodes in the cluster.
    pub nodes: u32,
    /// The number of nodes that fit.
    pub feasible: u32,
    /// Whether the scheduler stopped looking after that many, because of `percentageOfNodesToScore`.
    #[serde(default)]
    pub sampled: bool,
    /// In a replay, the number of nodes that match the query.
    pub matching: Option<usize>,
    pub refusal: Option<Refusal>,
    pub plugins: Vec<VerdictColumn>,
    /// The plugins that did not apply to the pod.
    pub silent: Vec<String>,
    pub rows: Vec<VerdictRow>,
}

/// A plugin's rejection of a pod for all nodes.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Refusal {
    pub plugin: Option<String>,
    pub reason: String,
}

/// A plugin that took part in a decision.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct VerdictColumn {
    pub name: Option<String>,
    /// The number of nodes that it rejects, if it filters.
    pub rejects: Option<u32>,
    /// 0 if it does not score.
    pub weight: i64,
}

/// The results for one node.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct VerdictRow {
    pub node: String,
    /// The weighted sum of the scores, if the node fits.
    pub total: Option<i64>,
    /// One for each column.
    pub cells: Vec<Verdict>,
}

/// One plugin's result for one node.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Verdict {
    /// Set if the plugin filters.
    pub passes: Option<bool>,
    /// Set if the plugin scores and the node fits.
    pub score: Option<u8>,
    /// In a replay, why the plugin rejects the node.
    pub reason: Option<String>,
}
