//! Sends a [`Call`] to one or both revisions, according to its [`Effect`].

use super::{Canary, SyncState};
use orlop_scheduler::framework::{Call, Decision, Effect, PluginError, Reply, Subject};
use std::time::Instant;

/// How the revisions relate to the pod of a call.
#[derive(Default)]
struct Route {
    /// The pod's number, if it is being placed.
    placing: Option<u64>,
    active_skips: bool,
    candidate_skips: bool,
    /// Whether the candidate has missed no call about the pod.
    candidate_knows: bool,
    candidate_decides: bool,
}

impl Canary {
    pub(super) fn route(&mut self, call: Call<'_>) -> Result<Reply, PluginError> {
        let route = self.route_of(call);
        let mut reply = match call.effect() {
            Effect::Global => self.active.call(call),
            Effect::Decide => self.decide(call, &route),
            Effect::Update => self.update(call, &route),
            Effect::Finish => self.finish(call, &route),
        }?;

        if let Some(decisions) = reply.decisions() {
            for decision in decisions.iter() {
                self.waiting.remove(&decision.pod);
            }
            self.requeue_orphans(decisions);
        }
        Ok(reply)
    }

    fn route_of(&mut self, mut call: Call<'_>) -> Route {
        match call.subject() {
            Subject::Plugin => Route { candidate_knows: true, ..Route::default() },
            Subject::Pod(pod) => {
                Route { candidate_knows: true, candidate_decides: self.is_mine(pod), ..Route::default() }
            }
            Subject::Placement(at) => {
                self.newest = self.newest.max(at.pod);

                let class = self.classes.values().find(|class| *class.pod == *at.fields);
                let candidate = class.and_then(|class| class.candidate.as_ref());
                Route {
                    placing: Some(at.pod),
                    active_skips: class.is_some_and(|class| class.active.skip_placing),
                    candidate_skips: candidate.is_some_and(|prepared| prepared.skip_placing),
                    candidate_knows: self.sync_state == SyncState::Following && at.pod > self.since,
                    candidate_decides: self.is_mine(&at.fields),
                }
            }
        }
    }

    fn call_active(&mut self, call: Call<'_>, route: &Route) -> Result<Reply, PluginError> {
        if route.active_skips { call.neutral_reply() } else { self.active.call(call) }
    }

    /// Returns `None` if the candidate fails or does not know the pod.
    fn call_candidate(&mut self, call: Call<'_>, route: &Route) -> Option<Result<Reply, PluginError>> {
        if !route.candidate_knows {
            return None;
        }
        if route.candidate_skips {
            return Some(call.neutral_reply());
        }
        self.try_candidate(|plugin| plugin.call(call))
    }

    fn decide(&mut self, call: Call<'_>, route: &Route) -> Result<Reply, PluginError> {
        if !route.candidate_decides {
            return self.call_active(call, route);
        }

        // The candidate may refuse a placement. After any other refusal, the active revision decides.
        let began = Instant::now();
        let reply = self.call_candidate(call, route).filter(|reply| reply.is_ok() || route.placing.is_some());
        let Some(reply) = reply else { return self.call_active(call, route) };

        if !route.candidate_skips {
            self.comparison.candidate.add(began.elapsed());
        }
        if reply.as_ref().is_ok_and(Reply::holds_pod) {
            self.waiting.extend(route.placing);
        }
        reply
    }

    fn update(&mut self, call: Call<'_>, route: &Route) -> Result<Reply, PluginError> {
        let active = self.call_active(call, route);
        if !matches!(active, Ok(_) | Err(PluginError::Refused { .. })) {
            return active;
        }

        match self.call_candidate(call, route) {
            Some(reply) if route.candidate_decides => reply,
            _ => active,
        }
    }

    fn finish(&mut self, call: Call<'_>, route: &Route) -> Result<Reply, PluginError> {
        if let Some(pod) = route.placing {
            self.waiting.remove(&pod);
        }

        let mut reply = self.call_active(call, route)?;
        if let Some(Ok(mut candidate)) = self.call_candidate(call, route)
            && let Some(more) = candidate.decisions()
            && let Some(decisions) = reply.decisions()
        {
            decisions.append(more);
        }
        Ok(reply)
    }

    /// Requeues the pods that wait for a candidate that has failed.
    fn requeue_orphans(&mut self, decisions: &mut Vec<Decision>) {
        if self.sync_state == SyncState::Following {
            return;
        }

        let message = "the candidate that the pod waited for failed";
        let orphans = std::mem::take(&mut self.waiting).into_iter();
        decisions.extend(orphans.map(|pod| Decision { pod, rejected: Some(message.to_owned()) }));
    }
}
