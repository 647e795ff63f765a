//! The responses of a planner, in the scheduler's engine.

use anyhow::{Result, ensure};
use orlop_apimachinery::Object;
use orlop_apimachinery::json::pointer::list;
use orlop_batch::{JOB_LABEL, SUBMISSION_ANNOTATION};
use orlop_native_plugins::Builtin;
use orlop_scheduler::engine::{Action, BatchKind};
use orlop_scheduler::framework::{PluginError, PluginFactory};
use orlop_scheduler::planner::{Planner, Role};
use orlop_scheduler::{Engine, standalone};
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

/// The gangs of two pods with 1 CPU each, and their node if they run. The node has 4 CPUs, so one more gang fits.
const GANGS: [(&str, Option<&str>); 3] = [("running", Some("a")), ("first", None), ("second", None)];

/// Returns one line of the input for each call, and keeps the first request.
struct Scripted(VecDeque<Vec<u8>>, Arc<OnceLock<Vec<u8>>>);

impl Planner for Scripted {
    fn name(&self) -> &str {
        "Scripted"
    }

    fn exchange(&mut self, request: &[u8]) -> Result<Vec<u8>, PluginError> {
        self.1.get_or_init(|| request.to_vec());
        self.0.pop_front().ok_or(PluginError::Deadline)
    }
}

/// Valid passes with every kind of step.
pub(crate) fn seeds() -> Result<Vec<Vec<u8>>> {
    let request: Value = serde_json::from_slice(&pass(b"")?.1)?;
    let id =
        |job: &str| list(&request, "/changes/groups").iter().find(|it| it["job"] == job).map(|it| &it["id"]);
    let [running, first, second] = GANGS.map(|(job, _)| id(job));
    let start = json!({ "op": "start", "group": first, "until": 5_000_000 });
    let reserve = json!({ "op": "reserve", "group": second, "at": 7_200_000, "without": [running] });
    let preempt = json!({ "op": "preempt", "group": second, "victims": [running] });
    let evict = json!({ "op": "evict", "group": running, "message": "no" });
    let status = json!({ "group": second, "position": 1, "expectedStart": 7_200_000, "reason": "Resources", "message": "full" });
    let ask = |step: &Value| json!({ "step": step, "keep": true });
    let passes = [
        vec![
            json!({ "questions": [ask(&start), ask(&json!({ "op": "check", "group": second }))] }),
            json!({ "questions": [ask(&reserve)] }),
            json!({ "plan": { "statuses": [status], "wakeAt": 9_000_000 } }),
        ],
        vec![json!({ "plan": { "steps": [start, preempt] } })],
        vec![json!({ "plan": { "steps": [evict, start] } })],
    ];
    let seed = |responses: &Vec<Value>| {
        let seed = responses.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n").into_bytes();
        let (engine, _) = pass(&seed)?;
        let has_steps = engine.batch().last_pass().is_some_and(|pass| pass.steps.len() >= 2);
        ensure!(has_steps, "a seed is not a valid pass: {:?}", engine.batch().planner_failure());
        Ok(seed)
    };
    passes.iter().map(seed).collect()
}

/// Runs one pass with these responses, and returns the engine and the first request.
fn pass(input: &[u8]) -> Result<(Engine, Vec<u8>)> {
    let request = Arc::new(OnceLock::new());
    let (mut engine, _) = standalone::engine(&standalone::merge(None, [], &Builtin.names())?, &Builtin, 0)?;
    let now = Instant::now();
    engine.batch_mut().set_clock(now, 3_600_000);
    engine.batch_mut().keep_passes();
    let responses = input.split(|byte| *byte == b'\n').map(<[u8]>::to_vec).collect();
    engine.batch_mut().set_planner(Role::Active, Some(Box::new(Scripted(responses, Arc::clone(&request)))));
    let node =
        json!({ "metadata": { "name": "a" }, "status": { "allocatable": { "cpu": "4", "pods": "110" } } });
    engine.node("a", Some(&Object::from_value(&node)?));
    let queue = Object::from_value(&json!({ "metadata": { "name": "q" }, "spec": { "namespaces": ["*"] } }))?;
    engine.batch_mut().object(BatchKind::Queue, "", "q", Some(&queue), now);
    for ((job, node), index) in GANGS.into_iter().flat_map(|gang| [(gang, 0), (gang, 1)]) {
        let name = format!("{job}-{index}");
        let owner = json!({ "apiVersion": "batch/v1", "kind": "Job", "name": job, "uid": job });
        let submission =
            json!({ "queue": "q", "user": "u", "owner": owner, "gangSize": 2, "timeLimit": "90m" });
        let pod = json!({
            "metadata": {
                "namespace": "n", "name": name, "uid": name, "creationTimestamp": "1970-01-01T00:30:00Z",
                "labels": { JOB_LABEL: job }, "annotations": { SUBMISSION_ANNOTATION: submission.to_string() },
            },
            "spec": {
                "schedulerName": "default-scheduler", "nodeName": node,
                "containers": [{ "name": "c", "resources": { "requests": { "cpu": "1" } } }],
            },
            "status": { "startTime": node.map(|_| "1970-01-01T00:30:00Z") },
        });
        engine.pod("n", &name, Some(&Arc::new(Object::from_value(&pod)?)), now);
    }
    engine.objects_changed(now);
    while engine.cycle(now)
        && engine.batch().last_pass().is_none()
        && engine.batch().planner_failure().is_none()
    {}
    Ok((engine, request.get().cloned().unwrap_or_default()))
}

/// Whatever a planner responds, gangs start and stop whole, no node is overcommitted, and a failed pass does nothing.
pub(crate) fn run(input: &[u8]) -> Result<()> {
    let (mut engine, _) = pass(input)?;
    let actions = engine.take_actions();
    let bound = actions.iter().filter(|action| matches!(action, Action::Bind { .. })).count();
    let stopped = actions.iter().filter(|action| matches!(action, Action::Terminate { .. })).count();
    ensure!(bound <= 2, "{bound} pods were bound, but only 2 fit");
    ensure!(
        bound % 2 == 0 && stopped % 2 == 0,
        "a gang was split: {bound} pods were bound, {stopped} were stopped"
    );
    ensure!(
        engine.batch().last_pass().is_some() || engine.batch().planner_failure().is_some(),
        "the pass did not end"
    );
    ensure!(engine.batch().last_pass().is_some() || bound + stopped == 0, "a failed pass was carried out");
    Ok(())
}
