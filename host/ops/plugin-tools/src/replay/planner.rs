//! Replays the passes of a planner.
//!
//! The recorded answers belong to the recorded questions. Once a module asks other questions or takes other steps, the rest
//! of that pass is skipped, and a new instance begins the next pass with the full recorded state, as it would after a
//! restart in a cluster.

use orlop_apimachinery::protocol::planner::{
    Changes, Cluster, Group, GroupId, Question, Request, Response, Step, Time,
};
use orlop_plugin::planner::PlannerWorld;
use orlop_plugin::{PluginError, Slot};
use orlop_plugin_set::monitor::reconciled;
use orlop_plugin_set::record::{Call, Failure, Outcome};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// The number of groups or accounts in one request of the full state.
const CHUNK: usize = 1000;

/// A planner, and the state of the cluster in which its calls were recorded.
pub(crate) struct Replayer {
    slot: Slot<PlannerWorld>,
    recorded: RecordedState,
    /// Whether the instance has received every recorded request, and has decided as recorded.
    is_in_step: bool,
}

/// What the recorded planner knew.
#[derive(Default)]
struct RecordedState {
    cluster: Cluster,
    /// The groups for which the last plan had a reservation, with its time.
    reserved: BTreeMap<GroupId, Option<Time>>,
    /// The questions that the next request answers.
    questions: Vec<Question>,
    /// The steps that the current pass has kept.
    kept: Vec<Step>,
}

impl Replayer {
    pub(crate) fn new(slot: Slot<PlannerWorld>) -> Self {
        Self { slot, recorded: RecordedState::default(), is_in_step: true }
    }

    /// Makes a recorded call, or returns `None` if it no longer applies.
    pub(crate) fn perform(&mut self, call: &Call, recorded: &Outcome) -> Option<Outcome> {
        let failure =
            |reason: &str, message| Some(Outcome::Failure(Failure { reason: reason.to_owned(), message }));
        let text = match call {
            Call::Exchange { request } => request,
            Call::Reset => {
                self.slot.clear();
                (self.recorded, self.is_in_step) = (RecordedState::default(), true);
                return Some(Outcome::Answer(Value::Null));
            }
            _ => return failure("Incompatible", format!("a planner has no {} hook", call.hook())),
        };
        let request: Request = match serde_json::from_str(text) {
            Ok(request) => request,
            Err(error) => return failure("BadRecording", format!("invalid request: {error}")),
        };
        let begins_pass = request.plan;
        self.recorded.receive(request);
        let response = match self.is_in_step {
            true => Some(self.exchange(text.as_bytes())),
            false => begins_pass.then(|| self.restart()),
        };
        let expected = parse(recorded);
        self.recorded.respond(expected.clone().unwrap_or_default());
        let replayed = match response? {
            Ok(response) => reconciled(&response),
            Err(error) => failure(error.reason(), error.to_string())?,
        };
        let decisions = |response: Response| (response.questions, response.plan.map(|plan| plan.steps));
        self.is_in_step = expected.is_some() && parse(&replayed).map(decisions) == expected.map(decisions);
        Some(replayed)
    }

    /// Adds the names of their jobs to the groups in a response.
    pub(crate) fn name_groups(&self, value: &mut Value) {
        let name = |id: &mut Value| {
            if let Some(group) = id.as_u64().and_then(|id| self.recorded.cluster.group(id)) {
                *id = format!("{} ({}/{})", group.id, group.namespace, group.job).into();
            }
        };
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| self.name_groups(item)),
            Value::Object(fields) => {
                fields.iter_mut().for_each(|(field, value)| match (field.as_str(), value) {
                    ("group", id) => name(id),
                    ("victims" | "without", Value::Array(ids)) => ids.iter_mut().for_each(name),
                    (_, value) => self.name_groups(value),
                })
            }
            _ => {}
        }
    }

    fn exchange(&mut self, request: &[u8]) -> Result<Vec<u8>, PluginError> {
        self.slot.instance()?.0.exchange(request)
    }

    /// Begins a pass on a new instance.
    fn restart(&mut self) -> Result<Vec<u8>, PluginError> {
        self.slot.clear();
        let mut response = Vec::new();
        for request in self.recorded.full_state() {
            response = self.exchange(&serde_json::to_vec(&request).unwrap_or_default())?;
        }
        Ok(response)
    }
}

fn parse(outcome: &Outcome) -> Option<Response> {
    match outcome {
        Outcome::Answer(response) => Response::deserialize(response).ok(),
        Outcome::Failure(_) => None,
    }
}

impl RecordedState {
    fn receive(&mut self, request: Request) {
        let answered = self.questions.drain(..).zip(&request.answers);
        let kept = answered.filter(|(question, answer)| question.keep && answer.possible);
        self.kept.extend(kept.map(|(question, _)| question.step));
        if let Some(changes) = request.changes {
            if changes.full {
                self.reserved.clear();
            }
            self.reserved.extend(
                changes
                    .groups
                    .iter()
                    .filter(|group| group.reserved)
                    .map(|group| (group.id, group.reserved_at)),
            );
            self.cluster.apply(changes);
        }
    }

    fn respond(&mut self, response: Response) {
        self.questions = response.questions;
        if let Some(plan) = response.plan {
            let steps = self.kept.drain(..).chain(plan.steps);
            let reservation = |step| match step {
                Step::Reserve { group, at, .. } => Some((group, at)),
                Step::Preempt { group, .. } => Some((group, None)),
                _ => None,
            };
            self.reserved = steps.filter_map(reservation).collect();
        }
    }

    /// Returns the requests that give a new instance the whole state, and begin a pass.
    fn full_state(&self) -> Vec<Request> {
        let cluster = &self.cluster;
        let part = || Changes {
            now: cluster.now,
            report: cluster.report,
            capacity: cluster.capacity.clone(),
            ..Changes::default()
        };
        let mut parts = vec![Changes {
            full: true,
            resources: Some(cluster.resources.clone()),
            queues: Some(cluster.queues.clone()),
            reservations: Some(cluster.reservations.clone()),
            ..part()
        }];
        let groups = cluster.running.values().chain(cluster.waiting.values());
        let groups: Vec<Group> = groups
            .map(|group| Group {
                reserved: self.reserved.contains_key(&group.id),
                reserved_at: self.reserved.get(&group.id).copied().flatten(),
                ..group.clone()
            })
            .collect();
        parts.extend(groups.chunks(CHUNK).map(|groups| Changes { groups: groups.to_vec(), ..part() }));
        let accounts: Vec<_> = cluster.accounts.values().cloned().collect();
        parts
            .extend(accounts.chunks(CHUNK).map(|accounts| Changes { accounts: accounts.to_vec(), ..part() }));
        let count = parts.len();
        let request =
            |(i, changes)| Request { changes: Some(changes), plan: i + 1 == count, answers: Vec::new() };
        parts.into_iter().enumerate().map(request).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::HOST;
    use crate::replay::{Replay, replay};
    use crate::workbench::Workbench;
    use orlop_plugin_fixtures::planner as fixture;
    use orlop_plugin_set::record::Entry;
    use serde_json::json;

    /// Two passes. The first reserves for group 1 after a question, and the second takes no step.
    fn recording() -> [(Value, Value); 4] {
        let group = |id: u64| json!({ "id": id, "namespace": "lab", "job": format!("job-{id}") });
        let reserve =
            json!({ "questions": [{ "step": { "op": "reserve", "group": 1, "at": 9 }, "keep": true }] });
        [
            (
                json!({ "changes": { "now": 1, "full": true, "groups": [group(1), group(2)] }, "plan": true }),
                reserve,
            ),
            (json!({ "answers": [{ "possible": true }] }), json!({ "plan": {} })),
            (json!({ "changes": { "now": 2, "removed": [2] } }), json!({})),
            (json!({ "changes": { "now": 2, "groups": [group(3)] }, "plan": true }), json!({ "plan": {} })),
        ]
    }

    fn replayed(responses: &[&str]) -> Replay {
        let workbench = Workbench::deterministic(HOST, None).unwrap();
        let plugin = workbench.load(&fixture::scripted("P", responses, "")).unwrap();
        let opened = Entry::Opened { instance: 0, digest: String::new(), config: json!({}) };
        let calls = recording().map(|(request, response)| Entry::Called {
            seed: None,
            now: None,
            instance: 0,
            call: Call::Exchange { request: request.to_string() },
            outcome: Outcome::Answer(response),
        });
        replay(&workbench, &plugin, [opened].into_iter().chain(calls).map(Ok)).unwrap()
    }

    #[test]
    fn after_other_questions_the_replay_continues_with_the_next_pass() {
        let same = recording().map(|(_, response)| response.to_string());
        let mut responses: Vec<&str> = same.iter().map(String::as_str).collect();
        let result = replayed(&responses);
        assert_eq!((result.calls(), result.different(), result.skipped), (4, 0, 0));

        responses[1] = r#"{"plan": {"statuses": [{"group": 2, "reason": "Other"}]}}"#;
        let result = replayed(&responses);
        assert_eq!(
            (result.calls(), result.different(), result.skipped),
            (4, 1, 0),
            "statuses decide nothing"
        );

        let start = r#"{"questions": [{"step": {"op": "start", "group": 2}}]}"#;
        let result = replayed(&[start, fixture::IDLE]);
        assert_eq!((result.calls(), result.different(), result.skipped), (2, 1, 2));
        let Outcome::Answer(shown) = &result.differences[0].replayed else { panic!("{result:?}") };
        assert_eq!(shown["questions"][0]["step"]["group"], "2 (lab/job-2)");
    }

    #[test]
    fn a_new_instance_gets_the_recorded_groups_and_reservations() {
        let mut state = RecordedState::default();
        for (i, (request, response)) in recording().into_iter().enumerate() {
            state.receive(serde_json::from_value(request).unwrap());
            if i < 3 {
                state.respond(serde_json::from_value(response).unwrap());
            }
        }
        let requests = state.full_state();
        assert_eq!(requests.iter().map(|request| request.plan).collect::<Vec<_>>(), [false, true]);
        let mut cluster = Cluster::default();
        requests.into_iter().filter_map(|request| request.changes).for_each(|changes| cluster.apply(changes));
        let groups: Vec<_> =
            cluster.waiting.values().map(|group| (group.id, group.reserved, group.reserved_at)).collect();
        assert_eq!((cluster.now, groups), (2, vec![(1, true, Some(9)), (3, false, None)]));
    }
}
