//! Invalid queues, failing planners and changes of leader.

use super::lab::{HOUR, Lab, MINUTE, SECOND, Scripted, Spec, builtin, job};
use orlop_batch::JobPhase;
use orlop_scheduler::batch::BatchKind;
use orlop_scheduler::framework::PluginError;
use orlop_scheduler::planner::{PassRecord, Planner, Role};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;

#[test]
fn a_job_that_its_queue_does_not_accept_is_told_why_and_blocks_nobody() {
    let mut lab = Lab::new(1);
    lab.queue("a", json!({"parent": "b"}));
    lab.queue("b", json!({"parent": "a"}));
    lab.queue("orphan", json!({"parent": "gone"}));
    lab.queue("private", json!({"namespaces": ["other"]}));
    lab.queue("short", json!({"maxTimeLimit": "10m"}));
    let cases = [
        ("typo", "UnknownQueue", "The queue \"typo\" does not exist."),
        ("a", "InvalidQueue", "cycle (a -> b -> a)"),
        ("orphan", "InvalidQueue", "the parent \"gone\" does not exist"),
        ("private", "NamespaceNotAllowed", "does not list the namespace \"ns\""),
        ("short", "TimeLimitTooLong", "1h is above the maximum of 10m"),
    ];
    cases
        .iter()
        .for_each(|(queue, ..)| lab.submit(queue, Spec { queue: (*queue).into(), ..job(1, 8, HOUR) }));
    lab.submit("valid", job(1, 8, MINUTE));
    lab.pass(0);
    assert_eq!(lab.starts("valid"), [0]);
    for (name, reason, message) in cases {
        let status = lab.status(name).unwrap();
        assert_eq!((status.phase, status.reason.as_str()), (JobPhase::Blocked, reason));
        assert!(status.message.contains(message), "{}", status.message);
        assert_eq!(lab.conditions[&lab.pods_of(name)[0]], ("Queued", status.message));
    }
    assert_eq!(lab.objects[&(BatchKind::Queue, "b".into())]["status"]["conditions"][0]["reason"], "Cycle");
    lab.queue("b", json!({}));
    lab.pass(2 * MINUTE);
    assert_eq!(lab.starts("a"), [60]);
}

#[test]
fn only_pods_that_more_nodes_would_help_are_unschedulable() {
    let mut lab = Lab::new(1);
    lab.queue("limited", json!({"limit": {"nvidia.com/gpu": 12}}));
    let jobs = [
        ("runs", "main", 1),
        ("next", "main", 1),
        ("later", "main", 1),
        ("large", "main", 2),
        ("over", "limited", 2),
    ];
    jobs.iter().for_each(|(name, queue, pods)| {
        lab.submit(name, Spec { queue: (*queue).into(), ..job(*pods, 8, HOUR) })
    });
    lab.pass(MINUTE);
    let reasons = ["next", "later", "large", "over"].map(|job| lab.conditions[&lab.pods_of(job)[0]].0);
    assert_eq!(reasons, ["Unschedulable", "Queued", "Unschedulable", "Queued"]);
}

#[test]
fn a_failing_planner_starts_nothing_and_stops_nothing() {
    fn reply(response: Value) -> Box<dyn Planner> {
        Box::new(Scripted(move |_: &[u8]| Ok(response.to_string().into_bytes())))
    }
    // The job `running` is group 2, and the waiting ones are groups 5 and 6.
    let start = |group: u64| json!({"op": "start", "group": group});
    let evict = json!({"op": "evict", "group": 2, "message": ""});
    let planners: [(Box<dyn Planner>, &str); 7] = [
        (Box::new(Scripted(|_: &[u8]| Err(PluginError::Deadline))), "missed its deadline"),
        (reply(json!([1])), "the response is invalid"),
        (reply(json!({})), "either questions or a plan"),
        (reply(json!({"questions": vec![json!({"step": start(99)}); 5000]})), "kept asking"),
        (
            reply(json!({"plan": {"steps": [evict, start(5), start(6)]}})),
            "group 6 is not possible: 0/1 nodes",
        ),
        (reply(json!({"plan": {"steps": [start(5), start(5)]}})), "already has a step"),
        (reply(json!({"plan": {"statuses": [{"group": 5, "reason": "<b>"}]}})), "not one word"),
    ];
    for (planner, failure) in planners {
        let mut lab = Lab::new(1);
        lab.submit("running", job(1, 2, HOUR));
        lab.pass(SECOND);
        lab.engine.batch_mut().set_planner(Role::Active, Some(planner));
        lab.submit("a", job(1, 4, HOUR));
        lab.submit("b", job(1, 4, HOUR));
        lab.pass(2 * SECOND);
        lab.submit("unqueued", Spec { queue: String::new(), ..job(1, 2, HOUR) });
        assert!(lab.status("a").unwrap().message.contains(failure), "{:?}", lab.status("a"));
        lab.pass(0);
        assert_eq!(["running", "a", "b", "unqueued"].map(|job| lab.nodes_of(job).len()), [1, 0, 0, 1]);
        lab.engine.batch_mut().set_planner(Role::Active, Some(builtin()));
        lab.pass(0);
        assert_eq!(lab.nodes_of("a").len(), 1);
    }
}

#[test]
fn a_shadow_is_compared_and_has_no_effect() {
    struct Eager(Arc<Mutex<Vec<(usize, usize)>>>);
    impl Planner for Eager {
        fn name(&self) -> &str {
            "Eager"
        }

        fn exchange(&mut self, request: &[u8]) -> Result<Vec<u8>, PluginError> {
            let request: Value = serde_json::from_slice(request).unwrap();
            let groups = request["changes"]["groups"].as_array().into_iter().flatten();
            let questions: Vec<_> =
                groups.map(|it| json!({"step": {"op": "start", "group": it["id"]}, "keep": true})).collect();
            Ok(if questions.is_empty() { json!({"plan": {}}) } else { json!({"questions": questions}) }
                .to_string()
                .into())
        }

        fn compared(&mut self, active: &PassRecord, shadow: &PassRecord) {
            self.0.lock().push((active.steps.len(), shadow.steps.len()));
        }
    }
    let (mut lab, compared) = (Lab::new(1), Arc::default());
    lab.queue("main", json!({"paused": true}));
    lab.engine.batch_mut().set_planner(Role::Shadow, Some(Box::new(Eager(Arc::clone(&compared)))));
    lab.submit("a", job(2, 4, HOUR));
    lab.pass(SECOND);
    assert_eq!((compared.lock()[0], lab.nodes_of("a").len()), ((0, 1), 0));
    lab.queue("main", json!({}));
    lab.pass(0);
    assert_eq!(lab.nodes_of("a").len(), 2);
}

#[test]
fn a_gang_is_completed_after_a_crash_or_a_rejected_binding() {
    for crashes in [true, false] {
        let mut lab = Lab::new(2);
        (lab.crashes_after, lab.rejects_bindings) = (crashes.then_some(2), u32::from(!crashes));
        lab.submit("gang", job(4, 4, HOUR));
        lab.pass(5 * SECOND);
        assert_eq!((lab.nodes_of("gang").len(), lab.jobs["gang"].evicted_pods), (4, 0));
        assert_eq!(lab.objects[&(BatchKind::Queue, "main".into())]["status"]["running"], 1);
    }
}

#[test]
fn usage_is_exact_across_outages_and_is_reset_by_deleting_its_record() {
    let mut lab = Lab::new(1);
    lab.submit("ends-in-outage", job(1, 2, HOUR));
    lab.submit("crosses-midnight", job(2, 1, 3 * HOUR));
    lab.pass(HOUR - 30 * SECOND);
    lab.change_leader(MINUTE);
    lab.change_leader(MINUTE);
    lab.pass(3 * HOUR);
    lab.change_leader(0);
    lab.pass(MINUTE);
    let ((_, name), record) = lab.objects.iter().find(|((kind, _), _)| *kind == BatchKind::Usage).unwrap();
    let days = record["usage"]["days"].as_array().unwrap().iter();
    let days: Vec<_> = days
        .map(|it| format!("{} {:.6}", it["date"], it["hours"]["nvidia.com/gpu"].as_f64().unwrap()))
        .collect();
    assert_eq!(days, ["\"2026-03-02\" 6.000000", "\"2026-03-03\" 2.000000"]);
    lab.remove(BatchKind::Usage, &name.clone());
    lab.pass(MINUTE);
    lab.change_leader(0);
    lab.pass(MINUTE);
    assert_eq!(lab.gpu_hours(), 0.0);
}
