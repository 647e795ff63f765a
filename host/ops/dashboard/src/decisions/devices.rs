//! Adds a pod's devices, or why it cannot get any. Everything is read as the user.

use super::explanation::sentence;
use super::fit;
use crate::devices::compute;
use crate::status;
use orlop_apimachinery::Status;
use orlop_client::ApiClient;
use orlop_device_report::{Kind, PodReport, Problem, Report, Snapshot, uses_devices};
use orlop_responses::devices::{DeviceState, PodDevices};
use orlop_responses::explanation::{Explanation, PodState};
use orlop_types::core::v1::Pod;

const MAX_DEVICES: usize = 16;

pub(super) async fn add(client: &dyn ApiClient, pod: &Pod, explanation: &mut Explanation) {
    if !uses_devices(pod) {
        return;
    }
    let Report { mut devices, extended_resources, mut pods, hidden, .. } =
        match read(client, pod, explanation).await {
            Ok(report) => report,
            Err(error) => {
                return explanation.details.push(sentence("Devices could not be read", &error.message));
            }
        };
    let Some(PodReport { claims, problem, .. }) = pods.pop() else { return };
    // The scheduler knows better: it has found a node, or is freeing one.
    let problem = problem.filter(|_| {
        !matches!(
            explanation.state,
            PodState::Queued
                | PodState::Retrying
                | PodState::Nominated
                | PodState::Waiting
                | PodState::Binding
        )
    });
    if let Some(problem) = &problem {
        explain(problem, explanation);
    }
    if devices.iter().any(|device| device.state == DeviceState::Unknown) {
        let detail = "A device in the state Unknown may be held by a claim that you cannot list.";
        explanation.details.push(detail.to_owned());
    }
    let more = devices.len().saturating_sub(MAX_DEVICES);
    devices.truncate(MAX_DEVICES);
    explanation.devices = Some(PodDevices {
        claims,
        devices,
        more,
        extended_resources,
        problem: problem.as_ref().map(Into::into),
        hidden: hidden.into_iter().map(str::to_owned).collect(),
    });
}

async fn read(client: &dyn ApiClient, pod: &Pod, explanation: &Explanation) -> Result<Report, Status> {
    let closest = explanation.fit.iter().flat_map(|fit| &fit.closest).map(|close| close.node.clone());
    let nodes = explanation.node.clone().map_or_else(|| closest.collect(), |node| vec![node]);
    let snapshot = Snapshot::read_nodes(client, &explanation.namespace, nodes).await.map_err(status)?;
    let (pod, message) = (pod.clone(), explanation.fit.as_ref().map(fit::message));
    compute(move || Report::of_pod(&snapshot, &pod, message.as_deref())).await
}

fn explain(Problem { kind, cause, remedy, .. }: &Problem, explanation: &mut Explanation) {
    let is_short = explanation.fit.as_ref().is_some_and(fit::lacks_only_amounts);
    match (&explanation.state, kind) {
        // The amounts of a device plugin's resource already say this.
        (_, Kind::NoDriver | Kind::TooFew | Kind::InUse) if is_short => return,
        (_, Kind::OtherNodes) => {}
        (PodState::Unschedulable | PodState::Gated, _) => {
            explanation.summary = sentence("The pod cannot get its devices", cause);
            explanation.hints.retain(|_| !is_short);
        }
        _ if explanation.summary.contains(cause) => {}
        _ => explanation.details.push(capitalized(cause)),
    }
    explanation.hints.insert(0, capitalized(remedy));
}

fn capitalized(text: &str) -> String {
    let mut text = sentence(text.trim_end_matches('.'), "");
    text.get_mut(..1).into_iter().for_each(str::make_ascii_uppercase);
    text
}
