//! Puts the scheduler's diagnosis of a queued pod in words, and removes what the user may not see.

use super::explanation::{counted, sentence};
use orlop_responses::explanation::{CloseNode, Explanation, Fit, PodState, Reason};
use orlop_scheduler::decisions::{Diagnosis, ReasonCount, RejectedNode, Rejection, Shortage};
use orlop_types::core::v1::Pod;
use orlop_types::prelude::*;

/// The plugin that allocates the devices of claims.
const DEVICES_PLUGIN: &str = "DynamicResources";

pub(super) fn from_diagnosis(diagnosis: &Diagnosis, sees_nodes: bool) -> Fit {
    let reason = |ReasonCount { nodes, rejection }: &ReasonCount| Reason {
        plugin: rejection.plugin.clone(),
        reason: rejection.reason.clone(),
        nodes: *nodes,
        text: rejection.shortage.as_ref().map(|shortage| of_nodes(shortage, *nodes)),
        resource: rejection.shortage.clone(),
    };
    let close = |RejectedNode { node, rejections }: &RejectedNode| {
        let words = |it: &Rejection| it.shortage.as_ref().map_or_else(|| it.reason.clone(), of_node);
        CloseNode { node: node.clone(), reasons: rejections.iter().map(words).collect() }
    };
    Fit {
        nodes: diagnosis.nodes,
        feasible: diagnosis.feasible,
        large_enough: diagnosis.large_enough,
        resolvable: diagnosis.resolvable,
        reasons: diagnosis.reasons.iter().map(reason).collect(),
        closest: diagnosis.closest.iter().filter(|_| sees_nodes).map(close).collect(),
    }
}

/// Returns the reasons in the form of the `PodScheduled` condition's message.
pub(super) fn message(fit: &Fit) -> String {
    let reasons = fit.reasons.iter().map(|it| match fit.large_enough {
        Some(_) => format!("{} {}", it.nodes, it.reason),
        None => it.reason.clone(),
    });
    format!("0/{} nodes are available: {}.", fit.nodes, reasons.collect::<Vec<_>>().join(", "))
}

/// Whether nodes have too little of an extended resource, and none is rejected for a claim.
pub(super) fn lacks_only_amounts(fit: &Fit) -> bool {
    fit.reasons.iter().all(|it| it.plugin != DEVICES_PLUGIN)
        && fit.reasons.iter().flat_map(|it| &it.resource).any(|it| it.name.contains('/'))
}

/// Explains a pod that fits on no node.
pub(super) fn explain(pod: &Pod, diagnosis: &Diagnosis, explanation: &mut Explanation) {
    explanation.conclude(PodState::Unschedulable, summary(diagnosis));
    let Some(large_enough) = diagnosis.large_enough.filter(|_| diagnosis.nodes > 0) else { return };
    let Explanation { details, hints, .. } = explanation;
    let is_rejected_by = |plugin: &str| diagnosis.reasons.iter().any(|it| it.rejection.plugin == plugin);
    if large_enough == 0 {
        details.push("No node is large enough for the pod, even if it were empty.".to_owned());
        let mut shortages = diagnosis.reasons.iter().filter_map(|it| it.rejection.shortage.as_ref());
        hints.push(match shortages.find(|it| it.allocatable == 0 && it.name.contains('/')) {
            Some(Shortage { name, .. }) => {
                format!(
                    "Check the name {name}, and that a node has this resource and runs its device plugin."
                )
            }
            None => "Lower the pod's requests, or add a larger node.".to_owned(),
        });
    } else if diagnosis.resolvable > 0 {
        details
            .push(format!("{} could fit the pod if other pods left.", counted(diagnosis.resolvable, "node")));
    } else if !is_rejected_by(DEVICES_PLUGIN) {
        // That plugin's reasons are unresolvable only because no pod is preempted for its devices.
        let scope = if large_enough < diagnosis.nodes { " that is large enough" } else { "" };
        details.push(format!(
            "Waiting for other pods to finish will not help: every node{scope} is rejected even if they leave."
        ));
    }
    if diagnosis.reserved > 0 {
        let nodes = counted(diagnosis.reserved, "node");
        details.push(format!(
            "The free capacity of {nodes} is held for nominated pods of equal or higher priority."
        ));
    }
    if is_rejected_by("NodeAffinity")
        && let Some(selector) = pod.spec().node_selector.as_ref().filter(|labels| !labels.is_empty())
    {
        let label = |(key, value)| format!("{key}={value}");
        details.push(sentence(
            "The pod's node selector",
            &selector.iter().map(label).collect::<Vec<_>>().join(", "),
        ));
    }
}

fn summary(diagnosis: &Diagnosis) -> String {
    if diagnosis.nodes == 0 {
        return "The cluster has no nodes.".to_owned();
    }
    if let (None, Some(ReasonCount { rejection, .. })) = (diagnosis.large_enough, diagnosis.reasons.first()) {
        return sentence(&format!("{} rejects the pod for all nodes", rejection.plugin), &rejection.reason);
    }
    if diagnosis.best.is_empty() {
        let reasons =
            diagnosis.reasons.iter().take(3).map(|it| format!("{} {}", it.nodes, it.rejection.reason));
        return sentence("No node fits the pod", &reasons.collect::<Vec<_>>().join(", "));
    }
    let needs: Vec<String> = diagnosis.best.iter().map(request).collect();
    let has = match diagnosis.best.as_slice() {
        [Shortage { allocatable: 0, .. }] => "none".to_owned(),
        [only] => format!("{} free", amount(&only.name, only.free, Round::Down)),
        several => {
            let free = several.iter().map(|it| with_unit(&it.name, &amount(&it.name, it.free, Round::Down)));
            format!("{} free", free.collect::<Vec<_>>().join(" and "))
        }
    };
    let needs = needs.join(" and ");
    match (diagnosis.nodes.saturating_sub(diagnosis.insufficient), diagnosis.insufficient) {
        (0, _) => format!("No node fits the pod. It needs {needs}; the best node has {has}."),
        (others, short) => {
            let best = if short == 1 { "one node".to_owned() } else { format!("the best of {short} nodes") };
            let others =
                format!("{} {}", counted(others, "other node"), if others == 1 { "is" } else { "are" });
            format!(
                "No node fits the pod. It needs {needs}; {best} has {has}, and {others} rejected for other reasons."
            )
        }
    }
}

/// Describes a shortage on one node.
fn of_node(shortage: &Shortage) -> String {
    let shown = |units| amount(&shortage.name, units, Round::Down);
    match shortage.allocatable {
        0 => format!("needs {}; the node has none", request(shortage)),
        total => format!(
            "needs {}; the node has {} free of {}",
            request(shortage),
            shown(shortage.free),
            shown(total)
        ),
    }
}

/// Describes a shortage that has the highest amounts of several nodes.
fn of_nodes(shortage: &Shortage, nodes: u32) -> String {
    let (needs, shown) = (request(shortage), |units| amount(&shortage.name, units, Round::Down));
    match (nodes, shortage.allocatable) {
        (1, _) => of_node(shortage),
        (_, 0) => format!("needs {needs}; these nodes have none"),
        (_, total) => format!(
            "needs {needs}; the best of these nodes has {} free, and the largest has {} in total",
            shown(shortage.free),
            shown(total)
        ),
    }
}

fn request(shortage: &Shortage) -> String {
    with_unit(&shortage.name, &amount(&shortage.name, shortage.requested, Round::Up))
}

/// Requests are rounded up and capacity down, so that a shortage never shows as two equal amounts.
#[derive(Clone, Copy)]
enum Round {
    Up,
    Down,
}

fn is_bytes(resource: &str) -> bool {
    matches!(resource, "memory" | "ephemeral-storage") || resource.starts_with("hugepages-")
}

/// Formats millicores as CPUs, bytes with a binary suffix, and other resources as a plain number.
fn amount(resource: &str, units: i64, round: Round) -> String {
    const SUFFIXES: [&str; 7] = ["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
    let units = u128::try_from(units).unwrap_or(0);
    let decimal = |thousandths: u128| {
        let text = format!("{}.{:03}", thousandths / 1000, thousandths % 1000);
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    };
    if resource == "cpu" {
        return decimal(units);
    }
    let power = units.checked_ilog(1024).filter(|_| is_bytes(resource)).unwrap_or(0);
    let hundredths = match round {
        Round::Up => (units * 100).div_ceil(1024_u128.pow(power)),
        Round::Down => units * 100 / 1024_u128.pow(power),
    };
    format!("{}{}", decimal(hundredths * 10), SUFFIXES.get(power as usize).unwrap_or(&""))
}

fn with_unit(resource: &str, amount: &str) -> String {
    let plural = if amount == "1" { "" } else { "s" };
    match resource {
        "cpu" => format!("{amount} CPU{plural}"),
        "pods" => format!("{amount} pod slot{plural}"),
        _ if resource.ends_with("/gpu") => format!("{amount} GPU{plural}"),
        _ => format!("{amount} of {resource}"),
    }
}
