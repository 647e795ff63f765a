//! The life of a gang, without the engine and the other parts.

use super::groups::GroupState;
use super::{Batch, BatchKind, Command};
use crate::action::Action;
use crate::fixtures;
use crate::framework::PluginError;
use crate::framework::planner::{Planner, Role};
use crate::placement::{Binder, Placer};
use crate::pod::Uid;
use orlop_apimachinery::Object;
use orlop_apimachinery::protocol::planner::{Plan, Request, Response, Step};
use orlop_batch::{JOB_LABEL, SUBMISSION_ANNOTATION, Span, Submission, reason};
use serde_json::json;
use std::time::{Duration, Instant};

/// Starts every group that it is told about.
struct StartAll;

impl Planner for StartAll {
    fn name(&self) -> &str {
        "StartAll"
    }

    fn exchange(&mut self, request: &[u8]) -> Result<Vec<u8>, PluginError> {
        let changes = serde_json::from_slice::<Request>(request).unwrap().changes.unwrap();
        let steps = changes.groups.iter().map(|group| Step::Start { group: group.id, until: None });
        let plan = Plan { steps: steps.collect(), ..Plan::default() };
        Ok(serde_json::to_vec(&Response { questions: Vec::new(), plan: Some(plan) }).unwrap())
    }
}

/// A gang of two pods that have nodes and are not bound yet. Its time limit is a minute.
struct Gang {
    batch: Batch,
    placer: Placer,
    binder: Binder,
    pods: [Uid; 2],
}

fn start_gang(now: Instant) -> Gang {
    let mut placer = fixtures::placer(&["node"]);
    let mut binder = Binder::default();
    let mut batch = Batch::default();
    let queue = Object::from_value(&json!({"metadata": {"name": "lab"}, "spec": {}})).unwrap();
    batch.object(BatchKind::Queue, "", "lab", Some(&queue), now);
    batch.set_planner(Role::Active, Some(Box::new(StartAll)));

    let submission = Submission {
        queue: "lab".to_owned(),
        mandatory: true,
        gang_size: 2,
        time_limit: Some(Span(60_000)),
        ..Submission::default()
    };

    let submission = serde_json::to_string(&submission).unwrap();
    let metadata = json!({"labels": {JOB_LABEL: "job"}, "annotations": {SUBMISSION_ANNOTATION: submission}});
    let pods: [Uid; 2] = ["first".into(), "second".into()];
    for uid in &pods {
        fixtures::add_pod(&mut placer, uid, metadata.clone());
        assert!(batch.pod_changed(&mut placer, &binder, uid, now).is_none());
    }

    assert!(batch.prepare_pass(&placer, now));
    let mut commit = batch.pass(&mut placer, now).unwrap();
    while let Some(command) = batch.next_command(&mut placer, &binder, &mut commit, now) {
        let Command::Assume(assignment) = command else { panic!("the start failed") };
        binder.assume(&mut placer, assignment, true, now);
    }
    batch.finish_pass(&placer, commit);

    Gang { batch, placer, binder, pods }
}

fn state(batch: &Batch) -> &GroupState {
    batch.jobs.groups.all().values().next().unwrap().state()
}

#[test]
fn a_gang_runs_once_all_pods_are_ready_and_stops_at_its_limit() {
    let now = Instant::now();
    let Gang { mut batch, mut placer, binder, pods } = start_gang(now);

    assert!(batch.gather(&pods[0]).is_empty());
    assert!(matches!(state(&batch), GroupState::Starting { unready: 1 }));
    assert_eq!(batch.gather(&pods[1]), pods);
    assert!(matches!(state(&batch), GroupState::Running));
    assert!(batch.next_expired(now + Duration::from_secs(59)).is_none());

    let limit = now + Duration::from_secs(60);
    let stop = batch.next_expired(limit).unwrap();
    assert!(batch.begin_stop(&placer, &binder, &stop, limit).is_none());
    batch.finish_stop(&mut placer, stop, limit);
    assert!(matches!(state(&batch), GroupState::Terminating { .. }));
    assert!(matches!(placer.take_actions()[..], [Action::Terminate { .. }, Action::Terminate { .. }]));
}

#[test]
fn one_failed_pod_aborts_the_start_and_blocks_the_gang() {
    let now = Instant::now();
    let Gang { mut batch, placer, binder, pods } = start_gang(now);

    let aborted = batch.lost_node(&placer, &binder, &pods[0], "no volume".into(), now).unwrap();
    assert_eq!(aborted.pods, pods[1..]);

    batch.refresh(now);
    assert!(matches!(state(&batch), GroupState::Blocked(block) if block.reason == reason::START_FAILED));
}
