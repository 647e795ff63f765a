//! Requests that wait between the rounds of a plugin.
//!
//! A worker returns such a request to its own async task, which waits and then queues it again. So waiting holds no
//! thread and no instance, and ends when the client disconnects.

use super::decision::Decision;
use super::failure::Role;
use super::resolver::{QueryContext, Resolver};
use orlop_client::admission::AdmissionRequest;
use orlop_plugin::admission::Verdict;
use orlop_plugin::{PluginError, Sample};
use orlop_queries::{Origin, Query, SideEffects};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time for the queries of all plugins about one request.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// The same for requests that keep the cluster running, whose clients must still be waiting when they are exempted.
const SYSTEM_TIMEOUT: Duration = Duration::from_secs(5);
/// The time that each plugin has, even if others have used up the request's. A system Lease gets no more.
const MIN_TIMEOUT: Duration = Duration::from_secs(1);
/// Shorter waits are not carried over to the next phase.
const NEGLIGIBLE: Duration = Duration::from_millis(250);
/// Longer than a request can last.
const RETENTION: Duration = Duration::from_secs(65);

/// A decision in progress.
pub(super) struct Pending {
    /// The revision that makes it.
    pub(super) revision: u64,
    pub(super) resolver: Arc<Resolver>,
    pub(super) decision: Decision,
    pub(super) step: Step,
    /// See [`QueryContext::is_enforced`].
    pub(super) is_enforced: bool,
    /// Set when it first waits.
    pub(super) deadline: Option<Instant>,
}

/// The next step of a decision.
pub(super) enum Step {
    /// A worker calls the plugin.
    Call,
    /// The request's task waits for answers.
    Answer(Vec<Query>),
    /// The request's task claims the index values on which an allowing verdict relies.
    Claim(Conclusion),
    /// A worker applies the verdict.
    Apply(Conclusion),
    /// A worker applies the failure policy.
    Fail(PluginError),
}

/// The output of the final round.
pub(super) struct Conclusion {
    pub(super) verdict: Verdict,
    pub(super) samples: Vec<Sample>,
}

/// The time that slow requests have waited in earlier phases, by UID.
#[derive(Default)]
pub(super) struct Waits(Mutex<HashMap<String, Waited>>);

struct Waited {
    total: Duration,
    updated: Instant,
}

impl Pending {
    pub(super) const fn is_waiting(&self) -> bool {
        matches!(self.step, Step::Answer(_) | Step::Claim(_))
    }

    /// Performs the step that must not run on a worker.
    pub(super) async fn wait(&mut self, request: &AdmissionRequest, request_deadline: Instant) {
        let deadline =
            *self.deadline.get_or_insert_with(|| request_deadline.max(Instant::now() + MIN_TIMEOUT));

        self.step = match std::mem::replace(&mut self.step, Step::Call) {
            Step::Answer(queries) => {
                let side_effects =
                    if request.dry_run { SideEffects::Forbidden } else { SideEffects::Allowed };
                let origin = Origin { namespace: &request.namespace, side_effects };
                let context = QueryContext {
                    request,
                    origin,
                    deadline,
                    hides_object: false,
                    is_enforced: self.is_enforced,
                    replay: &[],
                };

                let answered = self.resolver.answer(&mut self.decision, queries, context).await;
                answered.map_or_else(Step::Fail, |()| Step::Call)
            }
            Step::Claim(conclusion) => {
                match tokio::time::timeout_at(deadline.into(), self.resolver.claim(&self.decision, request))
                    .await
                {
                    Ok(true) => Step::Apply(conclusion),
                    Ok(false) => {
                        // The answers from the first outdated one on are requested again.
                        let answers = &mut self.decision.transcript.answers;
                        answers
                            .truncate(answers.iter().take_while(|answer| answer.vacancy.is_none()).count());
                        Step::Call
                    }
                    Err(_) => Step::Fail(PluginError::Undecided {
                        message: "other requests are writing the same indexed value; try again".to_owned(),
                    }),
                }
            }
            step => step,
        };
    }
}

impl Waits {
    /// Returns the time that a request has left for queries.
    pub(super) fn remaining(&self, request: &AdmissionRequest) -> Duration {
        let timeout = match Role::of(request) {
            Role::Ordinary => TIMEOUT,
            _ if request.gvr.resource == "leases" => MIN_TIMEOUT,
            _ => SYSTEM_TIMEOUT,
        };
        timeout.saturating_sub(self.0.lock().get(&request.uid).map_or(Duration::ZERO, |waited| waited.total))
    }

    pub(super) fn add(&self, request: &AdmissionRequest, duration: Duration) {
        if duration < NEGLIGIBLE {
            return;
        }
        let now = Instant::now();
        let mut all = self.0.lock();
        all.retain(|_, waited| now.duration_since(waited.updated) < RETENTION);

        let earlier = all.get(&request.uid).map_or(Duration::ZERO, |waited| waited.total);
        all.insert(request.uid.clone(), Waited { total: earlier + duration, updated: now });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{anybody, create};

    #[test]
    fn the_phases_of_a_request_share_its_time() {
        let waits = Waits::default();
        let request = create("shop", anybody());
        waits.add(&request, Duration::from_secs(3));
        waits.add(&request, Duration::from_secs(4));

        assert_eq!(waits.remaining(&request), Duration::from_secs(3));
        assert_eq!(waits.remaining(&AdmissionRequest { uid: "other".into(), ..request }), TIMEOUT);
    }
}
