//! Explains why a pod is on its node.

use super::explanation::{Explanation, SchedulerView, counted};
use orlop_apimachinery::json::pointer::{items, list, number, text};
use serde::Serialize;
use serde_json::Value;

/// The recorded decision that chose a pod's node.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Placement {
    time: String,
    profile: String,
    nodes: i64,
    feasible: i64,
    /// The weighted sum of `scores`.
    score: i64,
    runner_up: Option<RunnerUp>,
    scores: Vec<Score>,
}

/// The best of the other feasible nodes.
#[derive(Debug, Serialize)]
struct RunnerUp {
    /// Set if the user may list Nodes.
    node: Option<String>,
    score: i64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Score {
    plugin: String,
    weight: i64,
    score: i64,
    /// Set if the user may list Nodes.
    runner_up: Option<i64>,
}

pub(super) fn explain(pod: &Value, view: &SchedulerView<'_>, explanation: &mut Explanation) {
    let Some(node) = explanation.node.as_deref() else { return };
    let decision = view.recorded.iter().rfind(|decision| decision["bound"] == true);
    let rows = decision.map_or(&[][..], |decision| list(decision, "/verdicts/rows"));
    let (Some(decision), Some(own)) = (decision, rows.iter().find(|row| row["node"] == node)) else {
        return explanation.details.push(without_record(pod).to_owned());
    };
    let others = rows.iter().filter(|row| row["node"] != node && row["total"].is_i64());
    let rival = others.max_by_key(|row| number(row, "/total"));
    let score_at = |row: &Value, at: usize| row["cells"][at]["score"].as_i64();
    let plugins = || items(decision, "/verdicts/plugins").enumerate();
    let score = |(at, plugin): (usize, &Value)| {
        Some(Score {
            plugin: text(plugin, "/name").to_owned(),
            weight: number(plugin, "/weight"),
            score: score_at(own, at)?,
            runner_up: rival.filter(|_| view.sees_nodes).and_then(|row| score_at(row, at)),
        })
    };
    let placement = Placement {
        time: text(decision, "/time").to_owned(),
        profile: text(decision, "/profile").to_owned(),
        nodes: number(decision, "/verdicts/nodes"),
        feasible: number(decision, "/verdicts/feasible"),
        score: number(own, "/total"),
        runner_up: rival.map(|row| RunnerUp {
            node: view.sees_nodes.then(|| text(row, "/node").to_owned()),
            score: number(row, "/total"),
        }),
        scores: plugins().filter_map(score).collect(),
    };
    let lead = |(at, plugin): &(usize, &Value)| {
        let points = |row: &Value| score_at(row, *at).unwrap_or(0) * number(plugin, "/weight");
        points(own) - rival.map_or(0, points)
    };
    let decisive = plugins().max_by_key(lead).map_or("", |(_, plugin)| text(plugin, "/name"));
    explanation.details.push(placement.describe(node, decisive));
    explanation.placement = Some(placement);
}

impl Placement {
    /// `decisive` is the plugin that contributed most to the node's lead.
    fn describe(&self, node: &str, decisive: &str) -> String {
        let Self { nodes, feasible, score, .. } = *self;
        let Some(rival) = &self.runner_up else {
            return match nodes {
                1 => format!("The scheduler chose {node}, which was the only node."),
                _ => format!("The scheduler chose {node}, the only one of {nodes} nodes that fit the pod."),
            };
        };
        let chose = format!("The pod fit on {feasible} of {nodes} nodes. The scheduler chose {node}");
        let (other, points) = (rival.node.as_deref().unwrap_or("the next node"), counted(score, "point"));
        match score - rival.score {
            0 => format!("{chose} at random among the nodes with the highest score, {points}."),
            ..0 => format!(
                "{chose} with {points}, although the highest score was {}: it was nominated for the pod, or the \
                 better nodes were held for nominated pods.",
                rival.score
            ),
            lead => format!("{chose} with {points}, {lead} more than {other}, mostly because of {decisive}."),
        }
    }
}

fn without_record(pod: &Value) -> &'static str {
    // A binding records no field manager.
    let sets_node = |manager: &Value| manager["fieldsV1"]["f:spec"].get("f:nodeName").is_some();
    if pod["metadata"]["annotations"].get("kubernetes.io/config.mirror").is_some() {
        "It is a static pod, which its node runs without a scheduler."
    } else if items(pod, "/metadata/managedFields").any(sets_node) {
        "The pod was created with `spec.nodeName`, so no scheduler chose its node."
    } else {
        "There is no record of why this node was chosen. Records are kept in memory for recent pods, by the master \
         that scheduled them."
    }
}
