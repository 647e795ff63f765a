use super::explanation::{SchedulerView, of_pod};
use orlop_responses::decisions::RecordedDecision;
use orlop_scheduler::decisions::{
    AttemptFailure, Diagnosis, ExtensionPoint, Nomination, ReasonCount, RejectedNode, Rejection,
    SchedulingState, Shortage, Wait,
};
use orlop_types::core::v1::Pod;
use orlop_types::prelude::*;
use serde_json::{Value, json};

fn pod(spec: Value, status: Value) -> Value {
    json!({"metadata": {"namespace": "team", "name": "p"}, "spec": spec, "status": status})
}

fn explain(
    pod: &Value,
    state: Option<SchedulingState>,
    recorded: &[RecordedDecision],
    sees_nodes: bool,
) -> Value {
    json!(of_pod(
        &Pod::from_manifest(pod).unwrap(),
        &SchedulerView { state, recorded, sees_nodes, missing: None }
    ))
}

fn pending(state: SchedulingState) -> Value {
    explain(&pod(json!({"schedulerName": "s"}), json!({})), Some(state), &[], false)
}

fn queued(diagnosis: Diagnosis) -> SchedulingState {
    SchedulingState::Queued { diagnosis, nomination: None }
}

fn shortage(name: &str, requested: i64, free: i64, allocatable: i64) -> Shortage {
    Shortage { name: name.to_owned(), requested, free, allocatable }
}

/// Two nodes that both lack these resources.
fn lacking(best: Vec<Shortage>) -> Diagnosis {
    let rejection = |shortage: &Shortage| Rejection {
        plugin: "NodeResourcesFit".to_owned(),
        reason: format!("Insufficient {}", shortage.name),
        shortage: Some(shortage.clone()),
    };
    let is_large = best.iter().all(|it| it.requested <= it.allocatable);
    Diagnosis {
        nodes: 2,
        large_enough: Some(if is_large { 2 } else { 0 }),
        resolvable: if is_large { 2 } else { 0 },
        insufficient: 2,
        reasons: best.iter().map(|it| ReasonCount { nodes: 2, rejection: rejection(it) }).collect(),
        closest: vec![RejectedNode {
            node: "secret-node".to_owned(),
            rejections: best.iter().map(rejection).collect(),
        }],
        best,
        ..Diagnosis::default()
    }
}

#[test]
fn shortages_are_given_in_the_units_of_their_resource() {
    for (best, expected) in [
        (vec![shortage("nvidia.com/gpu", 8, 6, 8)], "8 GPUs; the best node has 6 free"),
        (vec![shortage("amd.com/gpu", 1, 0, 0)], "1 GPU; the best node has none"),
        (vec![shortage("cpu", 10_000, 250, 16_000)], "10 CPUs; the best node has 0.25 free"),
        (
            vec![shortage("memory", 8 << 30, (8 << 30) - 1, 9 << 30)],
            "8Gi of memory; the best node has 7.99Gi free",
        ),
        (
            vec![shortage("memory", (1 << 30) + 1, 1 << 30, 2 << 30)],
            "1.01Gi of memory; the best node has 1Gi free",
        ),
        (vec![shortage("memory", i64::MAX, 0, 1)], "8Ei of memory; the best node has 0 free"),
        (vec![shortage("pods", 1, 0, 110)], "1 pod slot; the best node has 0 free"),
        (vec![shortage("a.io/dongle", 2000, 100, 2000)], "2000 of a.io/dongle; the best node has 100 free"),
        (
            vec![shortage("cpu", 2000, 1000, 4000), shortage("memory", 1 << 30, 512 << 20, 2 << 30)],
            "2 CPUs and 1Gi of memory; the best node has 1 CPU and 512Mi of memory free",
        ),
    ] {
        assert_eq!(
            pending(queued(lacking(best)))["summary"],
            format!("No node fits the pod. It needs {expected}.")
        );
    }
}

#[test]
fn it_says_whether_waiting_can_help() {
    let details = |diagnosis| pending(queued(diagnosis))["details"][0].to_string();
    assert!(
        details(lacking(vec![shortage("cpu", 2, 1, 2)]))
            .contains("2 nodes could fit the pod if other pods left")
    );
    let absent = pending(queued(lacking(vec![shortage("nvida.com/gpu", 1, 0, 0)])));
    assert!(absent["hints"].to_string().contains("Check the name nvida.com/gpu"), "{absent}");
    let small = lacking(vec![shortage("cpu", 3, 1, 2)]);
    assert!(details(small.clone()).contains("No node is large enough"));
    let tainted = Diagnosis { nodes: 3, large_enough: Some(1), ..small };
    assert!(details(tainted.clone()).contains("will not help: every node that is large enough"));
    let summary = pending(queued(tainted))["summary"].to_string();
    assert!(
        summary.contains("the best of 2 nodes has 0.001 free, and 1 other node is rejected"),
        "{summary}"
    );
    assert_eq!(pending(queued(Diagnosis::default()))["summary"], "The cluster has no nodes.");
}

fn decision(rival_total: i64) -> RecordedDecision {
    let row = |node: &str, total: Value, scores: [i64; 2]| json!({"node": node, "total": total, "cells": [{"score": null}, {"score": scores[0]}, {"score": scores[1]}]});
    let verdicts = json!({
        "nodes": 3,
        "feasible": 2,
        "silent": [],
        "plugins": [{"name": "Filter", "weight": 0}, {"name": "A", "weight": 1}, {"name": "B", "weight": 2}],
        "rows": [
            row("own", json!(190), [90, 50]),
            row("secret-rejected", Value::Null, [0, 0]),
            row("secret-rival", json!(rival_total), [77, 40]),
        ],
    });
    RecordedDecision {
        node: Some("own".to_owned()),
        bound: true,
        verdicts: serde_json::from_value(verdicts).unwrap(),
        ..RecordedDecision::default()
    }
}

#[test]
fn only_a_user_who_may_list_nodes_sees_other_nodes() {
    let state = || Some(queued(lacking(vec![shortage("nvidia.com/gpu", 8, 6, 8)])));
    let (unplaced, placed) = (pod(json!({}), json!({})), pod(json!({"nodeName": "own"}), json!({})));
    for sees_nodes in [false, true] {
        let unschedulable = explain(&unplaced, state(), &[], sees_nodes);
        assert_eq!(unschedulable["fit"]["reasons"][0]["resource"]["free"], 6);
        assert_eq!(unschedulable.to_string().contains("secret"), sees_nodes);
        let bound = explain(&placed, None, &[decision(157)], sees_nodes);
        assert_eq!(bound["placement"]["runnerUp"]["score"], 157);
        assert_eq!(bound.to_string().contains("secret"), sees_nodes);
        assert_eq!(bound["placement"]["scores"][0]["runnerUp"] == 77, sees_nodes);
    }
}

#[test]
fn a_placement_is_compared_with_the_runner_up() {
    let mut placed = pod(json!({"nodeName": "own"}), json!({}));
    for (rival, expected) in [
        (157, "190 points, 33 more than the next node, mostly because of B."),
        (190, "at random"),
        (200, "nominated"),
    ] {
        let details = explain(&placed, None, &[decision(rival)], false)["details"].to_string();
        assert!(details.contains(expected), "{details}");
    }
    assert!(explain(&placed, None, &[], false)["details"].to_string().contains("no record"));
    placed["metadata"]["managedFields"] = json!([{"fieldsV1": {"f:spec": {"f:nodeName": {}}}}]);
    assert!(
        explain(&placed, None, &[], false)["details"].to_string().contains("created with `spec.nodeName`")
    );
}

#[test]
fn every_scheduling_state_is_explained() {
    let wait = |extension_point, remaining_seconds| SchedulingState::Waiting {
        node: "n".to_owned(),
        waits: vec![Wait {
            plugin: "Gang".to_owned(),
            extension_point,
            message: "1 of 2".to_owned(),
            waited_seconds: 90,
            remaining_seconds,
        }],
    };
    let nominated = |terminating| SchedulingState::Queued {
        diagnosis: lacking(vec![shortage("cpu", 2, 1, 2)]),
        nomination: Some(Nomination { node: "n".to_owned(), terminating }),
    };
    let failing = SchedulingState::Failing { plugin: "P".to_owned(), message: "trap".to_owned() };
    for (state, name, words) in [
        (SchedulingState::Unknown, "Queued", "not seen"),
        (SchedulingState::Ignored, "OtherScheduler", "not one of Orlop's"),
        (SchedulingState::Gated { message: "no quota".to_owned() }, "Gated", "out of the queue: no quota."),
        (failing, "SchedulerError", "P fails for this pod: trap."),
        (
            wait(ExtensionPoint::Permit, Some(30)),
            "Waiting",
            "Gang has held the pod in Permit for 1m30s: 1 of 2.",
        ),
        (wait(ExtensionPoint::PreBind, Some(30)), "Waiting", "within 30s, the attempt will fail: 1 of 2."),
        (wait(ExtensionPoint::PreBind, None), "Waiting", "writes are in progress"),
        (SchedulingState::Bound { node: "n".to_owned() }, "Binding", "being bound to node n"),
        (nominated(2), "Nominated", "waits for 2 lower-priority pods"),
        (nominated(0), "Unschedulable", "does not fit it now"),
        (
            queued(Diagnosis { nodes: 2, feasible: 1, ..Diagnosis::default() }),
            "Queued",
            "fits on 1 of 2 nodes",
        ),
    ] {
        let why = pending(state);
        assert!(why["state"] == name && why.to_string().contains(words), "{why}");
    }
}

#[test]
fn a_pod_that_permit_rejected_is_not_reported_as_fitting() {
    let last_failure = Some(AttemptFailure::Rejected { message: "the gang is incomplete".to_owned() });
    let why = pending(queued(Diagnosis { nodes: 1, feasible: 1, last_failure, ..Diagnosis::default() }));
    assert_eq!(why["state"], "Retrying");
    assert_eq!(
        why["summary"],
        "The pod fits on 1 of 1 node, but its last attempt failed: the gang is incomplete."
    );
}

#[test]
fn the_rejection_of_an_older_scheduler_is_quoted() {
    let mut sent = json!(Diagnosis { nodes: 1, feasible: 1, ..Diagnosis::default() });
    sent.as_object_mut().unwrap().remove("lastFailure").unwrap();
    let message = "0/1 nodes are available: 1 the gang is incomplete.";
    let undone = RecordedDecision {
        node: Some("n".to_owned()),
        message: Some(message.to_owned()),
        ..RecordedDecision::default()
    };

    let state = queued(serde_json::from_value(sent).unwrap());
    let why = explain(&pod(json!({}), json!({})), Some(state), &[undone], false);
    assert_eq!(why["state"], "Retrying");
    assert!(why["summary"].as_str().unwrap().ends_with(message), "{why}");
}

#[test]
fn a_failed_preemption_is_summarized() {
    for (failure, expected) in [
        (AttemptFailure::NoVictims, "Preemption found no pods of lower priority to evict."),
        (
            AttemptFailure::PreemptionFailed { message: "1 Insufficient cpu".to_owned() },
            "Preemption did not free a node: 1 Insufficient cpu.",
        ),
    ] {
        let diagnosis = Diagnosis { last_failure: Some(failure), ..lacking(vec![shortage("cpu", 2, 1, 2)]) };
        assert_eq!(pending(queued(diagnosis))["details"][1], expected);
    }
}

#[test]
fn without_a_scheduler_the_status_is_used() {
    let condition = json!({"type": "PodScheduled", "reason": "Unschedulable", "message": "0/1 nodes."});
    let why = explain(&pod(json!({}), json!({"conditions": [condition]})), None, &[], false);
    assert_eq!([&why["state"], &why["summary"]], ["Unschedulable", "The last attempt failed: 0/1 nodes."]);
    assert!(why["details"].to_string().contains("could not be queried"));
    let why = explain(
        &pod(json!({"schedulingGates": [{"name": "a"}, {"name": "b"}]}), json!({})),
        None,
        &[],
        false,
    );
    assert_eq!(why["summary"], "The pod has scheduling gates: a, b.");
}

#[test]
fn a_placed_pod_is_explained_by_its_containers() {
    let with = |phase: &str, container: Value| json!({"phase": phase, "containerStatuses": [container]});
    let waiting =
        |reason: &str| json!({"name": "c", "state": {"waiting": {"reason": reason, "message": "m"}}});
    let running = json!({"name": "c", "state": {"running": {}}, "started": true});
    let mut killed = waiting("CrashLoopBackOff");
    killed["lastState"] = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}});
    let mut initializing = with("Pending", waiting("PodInitializing"));
    initializing["initContainerStatuses"] = json!([running]);
    let mut restarted = with("Running", running.clone());
    restarted["conditions"] = json!([{"type": "Ready", "status": "True"}]);
    restarted["containerStatuses"][0]["ready"] = json!(true);
    restarted["containerStatuses"][0]["lastState"] = json!({"terminated": {"exitCode": 1}});
    for (status, state, words) in [
        (restarted, "Running", "-c c --previous"),
        (json!({"phase": "Pending"}), "NotRunning", "has not reported"),
        (with("Pending", waiting("ErrImagePull")), "NotRunning", "Container c is waiting (ErrImagePull): m."),
        (initializing, "NotRunning", "but is not running. Init container c has not finished.\""),
        (with("Running", killed), "NotRunning", "exited with code 137 (OOMKilled)"),
        (with("Running", running), "NotReady", "has not passed its readiness probe"),
        (
            json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}),
            "Running",
            "on node n",
        ),
        (json!({"phase": "Succeeded"}), "Succeeded", "completed"),
        (
            json!({"phase": "Failed", "reason": "Evicted", "message": "Low on memory. "}),
            "Failed",
            "(Evicted): Low",
        ),
        (
            with("Failed", json!({"name": "c", "state": {"terminated": {"exitCode": 3}}})),
            "Failed",
            "with code 3.",
        ),
    ] {
        let why = explain(&pod(json!({"nodeName": "n"}), status), None, &[], false);
        assert!(why["state"] == state && why.to_string().contains(words), "{why}");
    }
    let mut deleted = pod(json!({}), json!({}));
    deleted["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    deleted["metadata"]["finalizers"] = json!(["a.io/keep"]);
    let why = explain(&deleted, None, &[], false);
    assert!(why["state"] == "Terminating" && why["details"].to_string().contains("a.io/keep"), "{why}");
}
