//! Explains scheduling decisions. The master that scheduled a pod has the recorded decision, and the master that runs
//! the scheduler now knows the pod's state and can replay the decision.
//!
//! A user needs permission to get the pod. Without permission to list Nodes, the user sees amounts and counts, but no
//! node other than the pod's own, and only the plugins' reasons that the pod's condition also reports.

mod batch;
mod devices;
mod explanation;
mod fit;
mod masters;
mod placement;
mod related;
mod runtime;
mod scheduling;
pub(crate) mod secondary;
#[cfg(test)]
mod tests;

pub(crate) use explanation::counted;
pub use explanation::{explain_from_status, read_pod};

use crate::{Options, UserRequest, status};
use explanation::SchedulerView;
use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt, stream};
use orlop_apimachinery::Status;
use orlop_responses::decisions::{PodDecisions, RecordedDecision};
use orlop_scheduler::Decisions;
use orlop_scheduler::decisions::Question;
use orlop_types::core::v1::Pod;
use orlop_types::prelude::*;
use orlop_types::resources::NODES;
use std::time::Duration;

/// The number of nodes in one page of a replay.
const PAGE: usize = 25;
/// The timeout for a query to this master's scheduler, including the wait for earlier queries.
const QUERY_TIMEOUT: Duration = Duration::from_secs(8);
/// The maximum length of a node name, in bytes.
const MAX_NAME: usize = 253;

/// `?namespace&pod` returns `recorded` and `why`. `&now[&node][&offset]` adds `now` or `error`.
///
/// Masters query each other with `&here`. Then other masters are not queried, and `why` is omitted; `&state` adds the
/// scheduler's `state` instead.
pub(crate) async fn answer(
    user_request: &UserRequest<'_>,
    options: &Options,
) -> Result<PodDecisions, Status> {
    let (namespace, name, node) =
        (user_request.text("namespace"), user_request.text("pod"), user_request.text("node"));
    let is_name = |text: &str| {
        text.len() <= MAX_NAME && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.".contains(&b))
    };
    if namespace.is_empty() || name.is_empty() {
        return Err(Status::bad_request("the query parameters namespace and pod are required"));
    }
    if ![namespace, name, node].into_iter().all(is_name) {
        return Err(Status::bad_request(
            "namespace, pod and node can contain only letters, digits, `-` and `.`",
        ));
    }
    let client = user_request.client();
    let pod = read_pod(&*client, namespace, name).await.map_err(status)?;
    let sees_nodes = user_request.may_list(&NODES, "").await;
    let has = |parameter: &str| user_request.request.query.contains_key(parameter);
    let query = Query {
        pod: &pod,
        state: if has("here") { sees_nodes && has("state") } else { scheduling::is_pending(&pod) },
        question: Question {
            uid: pod.uid().to_owned(),
            containing: node.to_owned(),
            offset: user_request.number("offset")?,
            limit: if sees_nodes && has("now") { PAGE } else { 0 },
        },
    };

    let mut recorded = options.decisions.of(&query.question.uid);
    let mut answer = query.ask_here(&options.decisions).await;
    if !has("here") {
        query.ask_others(user_request, options, &mut answer, &mut recorded).await;
    }
    query.sort_and_mark(&mut recorded);

    if !has("here") {
        let view =
            SchedulerView { state: answer.state.take(), recorded: &recorded, sees_nodes, missing: None };
        answer.why = Some(explanation::explain(&*client, &pod, &view).await);
    }

    if !sees_nodes {
        for decision in &mut recorded {
            decision.verdicts.rows.retain(|row| decision.node.as_ref() == Some(&row.node));
        }
    }
    Ok(PodDecisions { recorded, sees_nodes, ..answer })
}

/// What a request needs from the masters.
struct Query<'a> {
    pod: &'a Pod,
    /// Whether it needs the pod's state in the scheduler.
    state: bool,
    question: Question,
}

impl Query<'_> {
    const fn replays(&self) -> bool {
        self.question.limit > 0
    }

    /// Returns whether a recorded decision led to the pod's binding.
    fn is_binding(&self, decision: &RecordedDecision) -> bool {
        decision.node.as_deref() == Some(self.pod.node_name().unwrap_or_default())
            && decision.message.is_none()
    }

    /// Sorts decisions by time, and marks those that led to the pod's binding.
    fn sort_and_mark(&self, recorded: &mut [RecordedDecision]) {
        recorded.sort_by(|a, b| a.time.cmp(&b.time));
        for decision in recorded {
            decision.bound = self.is_binding(decision);
        }
    }

    fn is_complete(&self, answer: &PodDecisions, recorded: &[RecordedDecision]) -> bool {
        answer.schedules
            && (self.state || self.replays() || recorded.iter().any(|decision| self.is_binding(decision)))
    }

    async fn ask_here(&self, decisions: &Decisions) -> PodDecisions {
        let is_here = decisions.is_here();
        let mut answer = PodDecisions {
            schedules: is_here,
            uid: Some(self.question.uid.clone()),
            ..PodDecisions::default()
        };
        if !is_here || !(self.state || self.replays()) {
            return answer;
        }
        match tokio::time::timeout(QUERY_TIMEOUT, decisions.ask(self.question.clone())).await {
            Ok(Ok(result)) => {
                if self.state {
                    answer.state = Some(result.state);
                }
                match result.verdicts {
                    Some(Ok(verdicts)) => answer.now = Some(verdicts.to_response()),
                    Some(Err(error)) => answer.error = Some(error.to_string()),
                    None => {}
                }
            }
            Ok(Err(error)) => answer.error = Some(error.to_string()),
            Err(_) => answer.error = Some("the scheduler is busy; try again".to_owned()),
        }
        answer
    }

    /// Adds the decisions of other masters, and takes the answer of the one that runs the scheduler.
    async fn ask_others(
        &self,
        user_request: &UserRequest<'_>,
        options: &Options,
        answer: &mut PodDecisions,
        recorded: &mut Vec<RecordedDecision>,
    ) {
        if self.is_complete(answer, recorded) {
            return;
        }

        let namespace = self.pod.namespace();
        let name = self.pod.name();
        let mut path = format!("/dashboard/api/decisions?here&namespace={namespace}&pod={name}");
        if self.state {
            path.push_str("&state");
        }
        if self.replays() {
            path.push_str(&format!("&now&node={}&offset={}", self.question.containing, self.question.offset));
        }
        // The list includes this master, which responds like the others.
        let addresses = masters::addresses(user_request).await;
        let others: FuturesUnordered<_> =
            addresses.into_iter().map(|master| masters::ask(options, master, &path)).collect();
        self.merge(others.flat_map(stream::iter), answer, recorded).await;
    }

    /// Reads responses until the answer is complete.
    async fn merge(
        &self,
        mut others: impl Stream<Item = PodDecisions> + Unpin,
        answer: &mut PodDecisions,
        recorded: &mut Vec<RecordedDecision>,
    ) {
        while let Some(mut theirs) = others.next().await {
            // The pod may have been replaced by another with the same name.
            if theirs.uid.as_ref() != Some(&self.question.uid) {
                continue;
            }
            for decision in theirs.recorded.drain(..) {
                if !recorded.iter().any(|known| known.id == decision.id) {
                    recorded.push(decision);
                }
            }
            if theirs.schedules {
                *answer = theirs;
            }
            if self.is_complete(answer, recorded) {
                break;
            }
        }
    }
}
