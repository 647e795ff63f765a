//! Explains why a pod is on its node.

use super::explanation::{SchedulerView, counted};
use orlop_responses::decisions::{VerdictColumn, VerdictRow};
use orlop_responses::explanation::{Explanation, Placement, RunnerUp, Score};
use orlop_types::core::v1::Pod;
use orlop_types::prelude::*;

pub(super) fn explain(pod: &Pod, view: &SchedulerView<'_>, explanation: &mut Explanation) {
    let Some(node) = explanation.node.as_deref() else { return };
    let decision = view.recorded.iter().rfind(|decision| decision.bound);
    let own = decision.and_then(|decision| decision.verdicts.rows.iter().find(|row| row.node == node));
    let Some((decision, own)) = decision.zip(own) else {
        return explanation.details.push(without_record(pod, view.missing).to_owned());
    };

    let verdicts = &decision.verdicts;
    let others = verdicts.rows.iter().filter(|row| row.node != node && row.total.is_some());
    let rival = others.max_by_key(|row| row.total);

    let score_at = |row: &VerdictRow, at: usize| row.cells.get(at)?.score.map(i64::from);
    let plugins = || verdicts.plugins.iter().enumerate();
    let score = |(at, plugin): (usize, &VerdictColumn)| {
        Some(Score {
            plugin: plugin.name.clone().unwrap_or_default(),
            weight: plugin.weight,
            score: score_at(own, at)?,
            runner_up: rival.filter(|_| view.sees_nodes).and_then(|row| score_at(row, at)),
        })
    };
    let placement = Placement {
        time: decision.time.clone(),
        profile: decision.profile.clone(),
        nodes: verdicts.nodes,
        feasible: verdicts.feasible,
        score: own.total.unwrap_or(0),
        runner_up: rival.map(|row| RunnerUp {
            node: view.sees_nodes.then(|| row.node.clone()),
            score: row.total.unwrap_or(0),
        }),
        scores: plugins().filter_map(score).collect(),
    };

    let lead = |(at, plugin): &(usize, &VerdictColumn)| {
        let points = |row: &VerdictRow| score_at(row, *at).unwrap_or(0) * plugin.weight;
        points(own) - rival.map_or(0, points)
    };
    let decisive = plugins().max_by_key(lead).and_then(|(_, plugin)| plugin.name.as_deref());
    explanation.details.push(describe(&placement, verdicts.sampled, node, decisive.unwrap_or_default()));
    explanation.placement = Some(placement);
}

/// `decisive` is the plugin that contributed most to the node's lead.
fn describe(placement: &Placement, is_sampled: bool, node: &str, decisive: &str) -> String {
    let Placement { nodes, feasible, score, .. } = *placement;
    let Some(rival) = &placement.runner_up else {
        return match nodes {
            1 => format!("The scheduler chose {node}, which was the only node."),
            _ => format!("The scheduler chose {node}, the only one of {nodes} nodes that fit the pod."),
        };
    };

    let chose = if is_sampled {
        format!(
            "Because of percentageOfNodesToScore, the scheduler stopped at {feasible} of {nodes} nodes that fit. \
             Of those, it chose {node}"
        )
    } else {
        format!("The pod fit on {feasible} of {nodes} nodes. The scheduler chose {node}")
    };
    let other = rival.node.as_deref().unwrap_or("the next node");
    let points = counted(score, "point");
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

fn without_record<'a>(pod: &Pod, cause: Option<&'a str>) -> &'a str {
    // A binding records no field manager.
    let mut managed =
        pod.metadata.managed_fields.iter().flatten().filter_map(|entry| entry.fields_v1.as_ref());
    if pod.annotation("kubernetes.io/config.mirror").is_some() {
        "It is a static pod, which its node runs without a scheduler."
    } else if managed.any(|fields| fields.0.pointer("/f:spec/f:nodeName").is_some()) {
        "The pod was created with `spec.nodeName`, so no scheduler chose its node."
    } else if let Some(cause) = cause {
        cause
    } else {
        "There is no record of why this node was chosen. Records are kept in memory for recent pods, by the master \
         that scheduled them."
    }
}
