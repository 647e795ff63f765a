//! The answer to "why is this pod in this state?", as `orlop why` and the dashboard show it.

use super::{PODS, batch, devices, placement, related, runtime, scheduling};
use orlop_apimachinery::json::pointer::{items, text};
use orlop_client::{ApiClient, ApiError, ResourceRef};
use orlop_responses::decisions::RecordedDecision;
use orlop_responses::explanation::Explanation;
use orlop_scheduler::decisions::SchedulingState;
use serde_json::Value;

/// What the masters know about a pod, before it is reduced to what the user may see.
#[derive(Default)]
pub(super) struct SchedulerView<'a> {
    /// `None` if no scheduler was queried, or none responded.
    pub(super) state: Option<SchedulingState>,
    /// The recorded decisions, oldest first.
    pub(super) recorded: &'a [RecordedDecision],
    /// Whether the user may list Nodes.
    pub(super) sees_nodes: bool,
    /// What to tell the user if the state or the record is missing, when the cause is known.
    pub(super) missing: Option<&'a str>,
}

/// Explains a pod from its status and Events alone, for an API server that does not serve explanations.
///
/// # Errors
/// The pod cannot be read.
pub async fn explain_from_status(
    client: &dyn ApiClient,
    namespace: &str,
    name: &str,
) -> Result<Explanation, ApiError> {
    let pod = client.get(ResourceRef::new(&PODS, namespace, name)).await?.to_value();
    Ok(explain(client, &pod, &SchedulerView::default()).await)
}

/// `client` acts as the user.
pub(super) async fn explain(client: &dyn ApiClient, pod: &Value, view: &SchedulerView<'_>) -> Explanation {
    let mut explanation = of_pod(pod, view);
    batch::add(client, pod, &mut explanation).await;
    related::add(client, pod, &mut explanation).await;
    devices::add(client, pod, &mut explanation).await;
    explanation
}

/// Builds the part of an explanation that needs no other objects.
pub(super) fn of_pod(pod: &Value, view: &SchedulerView<'_>) -> Explanation {
    let mut explanation = Explanation {
        namespace: text(pod, "/metadata/namespace").to_owned(),
        pod: text(pod, "/metadata/name").to_owned(),
        node: Some(text(pod, "/spec/nodeName").to_owned()).filter(|node| !node.is_empty()),
        sees_nodes: view.sees_nodes,
        ..Explanation::default()
    };
    if scheduling::is_pending(pod) {
        scheduling::explain(pod, view, &mut explanation);
    } else {
        runtime::explain(pod, &mut explanation);
        placement::explain(pod, view, &mut explanation);
    }
    explanation
}

/// Returns a condition of a Pod or Node, or null.
pub(super) fn condition<'v>(object: &'v Value, kind: &str) -> &'v Value {
    items(object, "/status/conditions").find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
}

/// Formats a number with its noun, such as `2 nodes`.
pub(crate) fn counted(number: impl Into<i64>, noun: &str) -> String {
    match number.into() {
        1 => format!("1 {noun}"),
        number => format!("{number} {noun}s"),
    }
}

/// Ends a sentence with another component's message, which may be empty or have its own full stop.
pub(super) fn sentence(start: &str, message: &str) -> String {
    match message.trim().trim_end_matches('.') {
        "" => format!("{start}."),
        message => format!("{start}: {message}."),
    }
}
