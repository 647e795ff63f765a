//! The answer to "why is this pod in this state?", as `orlop why` and the dashboard show it.

use super::{batch, devices, placement, related, runtime, scheduling};
use orlop_client::{Api, ApiClient, ApiError};
use orlop_responses::decisions::RecordedDecision;
use orlop_responses::explanation::Explanation;
use orlop_scheduler::decisions::SchedulingState;
use orlop_types::Kind;
use orlop_types::core::v1::Pod;
use orlop_types::prelude::*;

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

/// Reads a pod with its `managedFields`, which show whether its creator chose its node.
///
/// # Errors
/// The pod cannot be read.
pub async fn read_pod(client: &dyn ApiClient, namespace: &str, name: &str) -> Result<Pod, ApiError> {
    let object = Api::<Pod>::namespaced(client, namespace).undecoded().get(name).await?;

    // Version 0.1.0 could store `managedFields` that are nested too deeply to be parsed.
    Ok(Pod::from_json(&object.bytes()).or_else(|_| Pod::decode(&object))?)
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
    let pod = read_pod(client, namespace, name).await?;
    Ok(explain(client, &pod, &SchedulerView::default()).await)
}

/// `client` acts as the user.
pub(super) async fn explain(client: &dyn ApiClient, pod: &Pod, view: &SchedulerView<'_>) -> Explanation {
    let mut explanation = of_pod(pod, view);
    batch::add(client, pod, &mut explanation).await;
    related::add(client, pod, &mut explanation).await;
    devices::add(client, pod, &mut explanation).await;
    explanation
}

/// Builds the part of an explanation that needs no other objects.
pub(super) fn of_pod(pod: &Pod, view: &SchedulerView<'_>) -> Explanation {
    let mut explanation = Explanation {
        namespace: pod.namespace().to_owned(),
        pod: pod.name().to_owned(),
        node: pod.node_name().map(str::to_owned),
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
