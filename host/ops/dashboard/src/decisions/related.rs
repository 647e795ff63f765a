//! Adds what Events, PersistentVolumeClaims and Nodes reveal about a pod.
//!
//! Everything is read as the user. An object that cannot be read is left out.

use super::NODES;
use super::explanation::{condition, sentence};
use orlop_apimachinery::Gvr;
use orlop_apimachinery::json::pointer::{items, number, text};
use orlop_apimachinery::toleration::{Taint, any_tolerates};
use orlop_client::{ApiClient, ListOptions, ResourceRef};
use orlop_responses::explanation::{Explanation, PodState, RelatedEvent};
use serde_json::Value;

static EVENTS: Gvr = Gvr::new("", "v1", "events");
static CLAIMS: Gvr = Gvr::new("", "v1", "persistentvolumeclaims");
const MAX_EVENTS: usize = 5;
const MAX_CLAIMS: usize = 8;
/// The reason of the TaintToleration plugin, which does not name the taints.
const UNTOLERATED: &str = "node(s) had untolerated taint(s)";

pub(super) async fn add(client: &dyn ApiClient, pod: &Value, explanation: &mut Explanation) {
    let reasons = explanation.fit.iter().flat_map(|fit| &fit.reasons).map(|reason| &reason.plugin);
    let waits = explanation.waiting.iter().map(|wait| &wait.plugin);
    if reasons.chain(waits).any(|plugin| plugin == "VolumeBinding") {
        add_claims(client, pod, explanation).await;
    }
    add_taints(client, pod, explanation).await;
    let is_on_node =
        matches!(explanation.state, PodState::NotRunning | PodState::NotReady | PodState::Terminating);
    if is_on_node {
        add_node(client, explanation).await;
    }
    // In the other states, Events would only repeat the scheduler's answer.
    let lacks_claim = explanation.state == PodState::Gated && !pod["spec"]["resourceClaims"].is_null();
    if is_on_node
        || lacks_claim
        || matches!(explanation.state, PodState::Failed | PodState::OtherScheduler | PodState::Unknown)
    {
        let is_placed = explanation.node.is_some();
        let is_relevant = |event: &Value| match text(event, "/reason") {
            "FailedScheduling" => !is_placed,
            "Pulling" => explanation.state == PodState::NotRunning,
            _ => event["type"] == "Warning",
        };
        explanation.events = events(client, "Pod", pod, is_relevant).await;
    }
    explanation.events.drain(..explanation.events.len().saturating_sub(MAX_EVENTS));
}

/// Adds the warnings and unbound claims of a pending pod for which there is no diagnosis.
pub(super) async fn add_undiagnosed(client: &dyn ApiClient, pod: &Value, explanation: &mut Explanation) {
    explanation.events = events(client, "Pod", pod, |event| event["type"] == "Warning").await;
    add_claims(client, pod, explanation).await;
    explanation.events.drain(..explanation.events.len().saturating_sub(MAX_EVENTS));
}

/// Returns an object's Events, oldest first.
async fn events(
    client: &dyn ApiClient,
    kind: &str,
    object: &Value,
    is_relevant: impl Fn(&Value) -> bool,
) -> Vec<RelatedEvent> {
    let options = ListOptions {
        namespace: text(object, "/metadata/namespace").to_owned(),
        field_selector: format!("involvedObject.uid={}", text(object, "/metadata/uid")),
        resource_version: Some(0),
        ..ListOptions::default()
    };
    let Ok(list) = client.list(&EVENTS, &options).await else { return Vec::new() };
    let event = |event: Value| {
        let times =
            ["/series/lastObservedTime", "/lastTimestamp", "/eventTime", "/metadata/creationTimestamp"];
        RelatedEvent {
            object: format!("{kind}/{}", text(object, "/metadata/name")),
            reason: text(&event, "/reason").to_owned(),
            message: text(&event, "/message").to_owned(),
            count: number(&event, "/series/count").max(number(&event, "/count")).max(1),
            time: times
                .into_iter()
                .map(|at| text(&event, at))
                .find(|it| !it.is_empty())
                .unwrap_or("")
                .to_owned(),
        }
    };
    let mut events: Vec<RelatedEvent> =
        list.items.iter().map(|it| it.to_value()).filter(is_relevant).map(event).collect();
    events.sort_by(|a, b| a.time.cmp(&b.time));
    events
}

/// Reports the pod's unbound claims, each with its latest Event.
async fn add_claims(client: &dyn ApiClient, pod: &Value, explanation: &mut Explanation) {
    let claim_name = |volume: &Value| match volume.get("ephemeral") {
        Some(_) => Some(format!("{}-{}", text(pod, "/metadata/name"), text(volume, "/name"))),
        None => volume["persistentVolumeClaim"]["claimName"].as_str().map(str::to_owned),
    };
    let names: Vec<String> = items(pod, "/spec/volumes").filter_map(claim_name).take(MAX_CLAIMS).collect();
    for name in names {
        let Ok(claim) = client.get(ResourceRef::new(&CLAIMS, &explanation.namespace, &name)).await else {
            continue;
        };
        let claim = claim.to_value();
        if claim["status"]["phase"] == "Bound" {
            continue;
        }
        let class = match text(&claim, "/spec/storageClassName") {
            "" => "no StorageClass".to_owned(),
            class => format!("the StorageClass {class}"),
        };
        explanation.details.push(format!("The PersistentVolumeClaim {name} is not bound, and has {class}."));
        explanation.events.extend(events(client, "PersistentVolumeClaim", &claim, |_| true).await.pop());
    }
}

/// Names the untolerated taints of the closest nodes.
async fn add_taints(client: &dyn ApiClient, pod: &Value, explanation: &mut Explanation) {
    let Some(fit) = &mut explanation.fit else { return };
    for close in &mut fit.closest {
        let Some(reason) = close.reasons.iter_mut().find(|reason| *reason == UNTOLERATED) else { continue };
        let Ok(node) = client.get(ResourceRef::new(&NODES, "", &close.node)).await else { continue };
        let node = node.to_value();
        let taints: Vec<String> = items(&node, "/spec/taints")
            .map(Taint::from_value)
            .filter(|taint| {
                taint.effect != "PreferNoSchedule" && !any_tolerates(&pod["spec"]["tolerations"], taint)
            })
            .map(|Taint { key, value, effect }| match value {
                "" => format!("{key}:{effect}"),
                _ => format!("{key}={value}:{effect}"),
            })
            .collect();
        if !taints.is_empty() {
            *reason = format!("untolerated taint {}", taints.join(", "));
        }
    }
}

/// Reports that the pod's node is missing or not ready.
async fn add_node(client: &dyn ApiClient, explanation: &mut Explanation) {
    let Some(name) = &explanation.node else { return };
    let detail = match client.get(ResourceRef::new(&NODES, "", name)).await.map(|node| node.to_value()) {
        Ok(node) if condition(&node, "Ready")["status"] != "True" => {
            sentence(&format!("Node {name} is not ready"), text(condition(&node, "Ready"), "/message"))
        }
        Err(error) if error.is_not_found() => format!("Node {name} does not exist."),
        Ok(_) | Err(_) => return,
    };
    explanation.details.insert(0, detail);
}
