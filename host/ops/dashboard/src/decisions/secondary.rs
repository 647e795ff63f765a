//! Explains pods on Kubernetes, where Orlop is a secondary scheduler.
//!
//! A replica returns only what its scheduler knows. The command line builds the explanation, and reads all objects as
//! its user.

use super::explanation::{SchedulerView, of_pod, sentence};
use super::scheduling::{gates, is_pending, scheduler_name};
use super::{Query, devices, related};
use futures::future::BoxFuture;
use futures::{FutureExt, Stream, StreamExt, stream};
use orlop_apimachinery::ErrorChain;
use orlop_client::{ApiClient, ResourceRef};
use orlop_responses::decisions::PodDecisions;
use orlop_responses::explanation::{Explanation, PodState};
use orlop_scheduler::Decisions;
use orlop_scheduler::decisions::{Question, SchedulingState};
use orlop_types::core::v1::Pod;
use orlop_types::prelude::*;
use orlop_types::resources::NODES;
use serde_json::{Value, json};
use std::error::Error;

/// Starts recording decisions. The returned function takes a pod's UID and whether its state is needed, and returns this
/// replica's [`PodDecisions`].
pub fn decision_source(
    decisions: Decisions,
) -> Box<dyn Fn(String, bool) -> BoxFuture<'static, Value> + Send + Sync> {
    async fn respond(decisions: Decisions, uid: String, state: bool) -> Value {
        let recorded = decisions.of(&uid);
        let query = Query { pod: &Pod::default(), state, question: Question { uid, ..Question::default() } };
        let answer = query.ask_here(&decisions).await;
        json!(PodDecisions { recorded, ..answer })
    }

    decisions.keep();
    Box::new(move |uid, state| respond(decisions.clone(), uid, state).boxed())
}

/// Explains a pod of another scheduler.
pub async fn explain_foreign_pod(client: &dyn ApiClient, pod: &Pod) -> Explanation {
    let missing = format!(
        "The pod uses the scheduler {:?}, so Orlop has no record of why this node was chosen.",
        scheduler_name(pod)
    );
    let view = SchedulerView {
        state: Some(SchedulingState::Ignored),
        recorded: &[],
        sees_nodes: may_list_nodes(client).await,
        missing: Some(&missing),
    };
    explain(client, pod, &view).await
}

/// Explains a pod of Orlop's scheduler. It stops reading the replicas' responses when it has what it needs.
pub async fn explain_from_replicas(
    client: &dyn ApiClient,
    pod: &Pod,
    responses: impl Stream<Item = Result<PodDecisions, impl Error + 'static>> + Unpin,
) -> Explanation {
    let question = Question { uid: pod.uid().to_owned(), ..Question::default() };
    let query = Query { pod, state: is_pending(pod), question };

    let mut errors = Vec::new();
    let responses = responses.flat_map(|response| {
        stream::iter(response.inspect_err(|error| errors.push(ErrorChain(error).to_string())))
    });
    let mut answer = PodDecisions::default();
    let mut recorded = Vec::new();
    query.merge(responses, &mut answer, &mut recorded).await;
    query.sort_and_mark(&mut recorded);

    errors.extend(answer.error);
    errors.dedup();
    let missing = describe_missing(pod, &errors.join("; "));

    let sees_nodes = may_list_nodes(client).await;
    let view =
        SchedulerView { state: answer.state, recorded: &recorded, sees_nodes, missing: Some(&missing) };
    explain(client, pod, &view).await
}

async fn may_list_nodes(client: &dyn ApiClient) -> bool {
    client.query(ResourceRef::new(&NODES, "", ""), &[("limit", "1")]).await.is_ok()
}

fn describe_missing(pod: &Pod, errors: &str) -> String {
    const FROM_STATUS: &str = "This is based only on the pod's status and Events";
    match (is_pending(pod), errors) {
        (true, "") => sentence(FROM_STATUS, "no replica of Orlop has taken over scheduling yet"),
        (true, _) => sentence(FROM_STATUS, errors),
        (false, "") => {
            "There is no record of why this node was chosen. Records are kept in memory for recent pods, \
                        by the replica that scheduled them."
                .to_owned()
        }
        (false, _) => sentence("The record of why this node was chosen is not available", errors),
    }
}

async fn explain(client: &dyn ApiClient, pod: &Pod, view: &SchedulerView<'_>) -> Explanation {
    let mut explanation = of_pod(pod, view);
    if let Some(message) = unsupported_feature(pod, view) {
        explanation.conclude(PodState::Gated, message);
        explanation.details.clear();
        return explanation;
    }

    match explanation.state {
        // That scheduler has reported on the pod, so the hint to start it would mislead.
        PodState::OtherScheduler if pod.condition("PodScheduled").is_some() => explanation.hints.clear(),
        PodState::Unknown => explanation.hints.push(
            "The pod stays Pending until Orlop runs with its scheduler enabled, and has a profile of this name. To use \
             the default scheduler, create the pod again without `spec.schedulerName`."
                .to_owned(),
        ),
        _ => {}
    }

    if is_pending(pod) && matches!(view.state, None | Some(SchedulingState::Ignored)) {
        related::add_undiagnosed(client, pod, &mut explanation).await;
    } else {
        related::add(client, pod, &mut explanation).await;
    }

    // Devices are not the problem of a pod that no scheduler has evaluated.
    if !matches!(explanation.state, PodState::Unknown | PodState::Gated) {
        devices::add(client, pod, &mut explanation).await;
    }
    explanation
}

/// Returns the scheduler's message if the pod asks for the batch queue or DRA. The condition may be out of date.
fn unsupported_feature<'a>(pod: &'a Pod, view: &'a SchedulerView<'_>) -> Option<&'a str> {
    let scheduled = pod.condition("PodScheduled")?;
    if !is_pending(pod) || !gates(pod).is_empty() || scheduled.reason != "UnsupportedFeature" {
        return None;
    }

    match &view.state {
        None => Some(scheduled.message),
        Some(SchedulingState::Gated { message }) => Some(message),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_schedulers_state_overrides_an_outdated_condition() {
        let scheduled = json!({"type": "PodScheduled", "reason": "UnsupportedFeature", "message": "old"});
        let pod = Pod::from_manifest(&json!({"status": {"conditions": [scheduled]}})).unwrap();

        for (state, expected) in [
            (None, Some("old")),
            (Some(SchedulingState::Gated { message: "new".to_owned() }), Some("new")),
            (Some(SchedulingState::Bound { node: "n".to_owned() }), None),
        ] {
            let view = SchedulerView { state, ..SchedulerView::default() };
            assert_eq!(unsupported_feature(&pod, &view), expected);
        }
    }
}
