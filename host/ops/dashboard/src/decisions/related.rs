//! Adds what Events, PersistentVolumeClaims and Nodes reveal about a pod.
//!
//! Everything is read as the user. An object that cannot be read is left out.

use super::explanation::sentence;
use orlop_client::{Api, ApiClient, ListOptions};
use orlop_responses::explanation::{Explanation, PodState, RelatedEvent};
use orlop_types::core::v1::{Node, PersistentVolumeClaim, Pod, Taint, Volume};
use orlop_types::prelude::*;
use orlop_types::resources::EVENTS;
use orlop_types::{HasMetadata, decode_or_warn, kind, nullable, rules};
use serde::Deserialize;

const MAX_EVENTS: usize = 5;
const MAX_CLAIMS: usize = 8;
/// The reason of the TaintToleration plugin, which does not name the taints.
const UNTOLERATED: &str = "node(s) had untolerated taint(s)";

/// An Event, with its times as they were written.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct EventText {
    r#type: String,
    reason: String,
    message: String,
    count: i64,
    #[serde(deserialize_with = "nullable")]
    series: Series,
    last_timestamp: Option<String>,
    event_time: Option<String>,
}

kind!(EventText, EVENTS);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Series {
    count: i64,
    last_observed_time: Option<String>,
}

pub(super) async fn add(client: &dyn ApiClient, pod: &Pod, explanation: &mut Explanation) {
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
    let lacks_claim = explanation.state == PodState::Gated && pod.spec().resource_claims.is_some();
    if is_on_node
        || lacks_claim
        || matches!(explanation.state, PodState::Failed | PodState::OtherScheduler | PodState::Unknown)
    {
        let is_placed = explanation.node.is_some();
        let is_relevant = |event: &EventText| match event.reason.as_str() {
            "FailedScheduling" => !is_placed,
            "Pulling" => explanation.state == PodState::NotRunning,
            _ => event.r#type == "Warning",
        };
        explanation.events = events(client, "Pod", pod, is_relevant).await;
    }
    explanation.events.drain(..explanation.events.len().saturating_sub(MAX_EVENTS));
}

/// Adds the warnings and unbound claims of a pending pod for which there is no diagnosis.
pub(super) async fn add_undiagnosed(client: &dyn ApiClient, pod: &Pod, explanation: &mut Explanation) {
    explanation.events = events(client, "Pod", pod, |event| event.r#type == "Warning").await;
    add_claims(client, pod, explanation).await;
    explanation.events.drain(..explanation.events.len().saturating_sub(MAX_EVENTS));
}

/// Returns an object's Events, oldest first.
async fn events(
    client: &dyn ApiClient,
    kind: &str,
    object: &(impl HasMetadata + Sync),
    is_relevant: impl Fn(&EventText) -> bool,
) -> Vec<RelatedEvent> {
    let options = ListOptions {
        resource_version: Some(0),
        ..ListOptions::fields(format!("involvedObject.uid={}", object.uid()))
    };
    let api = Api::<EventText>::namespaced(client, object.namespace()).undecoded();
    let Ok(listed) = api.list_matching(&options).await else { return Vec::new() };

    let mut events = Vec::new();
    for stored in listed {
        let Some(event) = decode_or_warn(&stored).filter(&is_relevant) else { continue };
        let time = event.series.last_observed_time.or(event.last_timestamp).or(event.event_time);
        events.push(RelatedEvent {
            object: format!("{kind}/{}", object.name()),
            reason: event.reason,
            message: event.message,
            count: event.series.count.max(event.count).max(1),
            time: time.unwrap_or_else(|| stored.meta().creation_timestamp.to_string()),
        });
    }
    events.sort_by(|a, b| a.time.cmp(&b.time));
    events
}

/// Reports the pod's unbound claims, each with its latest Event.
async fn add_claims(client: &dyn ApiClient, pod: &Pod, explanation: &mut Explanation) {
    let claim_name = |volume: &Volume| match volume.ephemeral {
        Some(_) => Some(format!("{}-{}", pod.name(), volume.name)),
        None => volume.persistent_volume_claim.as_ref().map(|source| source.claim_name.clone()),
    };
    let names: Vec<String> =
        pod.spec().volumes.iter().flatten().filter_map(claim_name).take(MAX_CLAIMS).collect();

    let claims = Api::<PersistentVolumeClaim>::namespaced(client, pod.namespace());
    for name in names {
        let Ok(claim) = claims.get(&name).await else { continue };
        if claim.status().phase.as_deref() == Some("Bound") {
            continue;
        }

        let class = match claim.spec().storage_class_name.as_deref().unwrap_or_default() {
            "" => "no StorageClass".to_owned(),
            class => format!("the StorageClass {class}"),
        };
        explanation.details.push(format!("The PersistentVolumeClaim {name} is not bound, and has {class}."));
        explanation.events.extend(events(client, "PersistentVolumeClaim", &claim, |_| true).await.pop());
    }
}

/// Names the untolerated taints of the closest nodes.
async fn add_taints(client: &dyn ApiClient, pod: &Pod, explanation: &mut Explanation) {
    let Some(fit) = &mut explanation.fit else { return };
    let tolerations = pod.spec().tolerations.as_deref().unwrap_or_default();

    for close in &mut fit.closest {
        let Some(reason) = close.reasons.iter_mut().find(|reason| *reason == UNTOLERATED) else { continue };
        let Ok(node) = Api::<Node>::all(client).get(&close.node).await else { continue };

        let taints: Vec<String> = node
            .taints()
            .iter()
            .filter(|taint| taint.effect != "PreferNoSchedule" && !rules::tolerates(tolerations, taint))
            .map(|Taint { key, value, effect, .. }| match value.as_deref().unwrap_or_default() {
                "" => format!("{key}:{effect}"),
                value => format!("{key}={value}:{effect}"),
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
    let detail = match Api::<Node>::all(client).get_opt(name).await {
        Ok(Some(node)) if !node.is_ready() => sentence(
            &format!("Node {name} is not ready"),
            node.condition("Ready").map_or("", |it| it.message),
        ),
        Ok(None) => format!("Node {name} does not exist."),
        Ok(Some(_)) | Err(_) => return,
    };
    explanation.details.insert(0, detail);
}
