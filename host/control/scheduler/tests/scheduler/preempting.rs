//! Preemption, budgets, nominated pods, and which events bring pods back.

use crate::scripted::{add_node, object, on, pod, put, remove, run, summarize};
use orlop_native_plugins::Builtin;
use orlop_scheduler::engine::{Action, Engine};
use orlop_scheduler::framework::PluginFactory;
use orlop_scheduler::profile::{Enabled, Profile};
use orlop_scheduler::queue::Backoff;
use orlop_scheduler::surroundings::Surrounding;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

fn engine(nodes: &[(&str, &str)]) -> (Engine, Instant) {
    let plugins = ["PrioritySort", "NodeUnschedulable", "NodeResourcesFit", "DefaultPreemption"];
    let plugins = plugins.map(|name| Enabled::new(Builtin.open(name, &json!({})).unwrap()));
    let profile = Profile::new("default-scheduler".into(), plugins.into());
    let mut engine = Engine::new(vec![profile], Backoff::default(), 7);
    for (name, cpu) in nodes {
        add_node(&mut engine, name, cpu);
    }
    (engine, Instant::now())
}

/// A pod that runs on a node since a second of the epoch.
fn running(name: &str, cpu: &str, priority: i32, node: &str, since: i64) -> Value {
    let mut pod = on(pod(name, cpu, priority), node);
    let since = format!("2026-01-01T00:{:02}:{:02}Z", since / 60, since % 60);
    pod["status"] = json!({"phase": "Running", "startTime": since});
    pod["metadata"]["labels"] = json!({"app": name.trim_end_matches(char::is_numeric)});
    pod
}

fn dying(mut pod: Value) -> Value {
    pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T01:00:00Z");
    pod["status"]["conditions"] =
        json!([{"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"}]);
    pod
}

fn budget(engine: &mut Engine, name: &str, app: &str, allowed: i64) {
    let budget = json!({
        "metadata": {"name": name, "namespace": "ns", "uid": name},
        "spec": {"selector": {"matchLabels": {"app": app}}},
        "status": {"disruptionsAllowed": allowed},
    });
    engine.surrounding(Surrounding::PodDisruptionBudget, "ns", name, Some(&object(&budget)), Instant::now());
}

fn attempts(actions: &[Action]) -> usize {
    actions.iter().filter(|a| matches!(a, Action::Event { reason: "FailedScheduling", .. })).count()
}

#[test]
fn the_cheapest_victims_are_evicted_and_the_pod_is_bound_afterwards() {
    let (mut engine, now) = engine(&[("a", "4"), ("b", "4")]);
    for pod in [
        running("mid", "4", 50, "a", 1),
        running("low", "2", 10, "b", 1),
        running("lower", "1", 5, "b", 2),
        running("same", "1", 100, "b", 3),
    ] {
        put(&mut engine, &pod, now);
    }
    put(&mut engine, &pod("high", "2", 100), now);
    let decided = summarize(&run(&mut engine, now));
    // b has the victim of lowest priority; the lower one there alone would not do, both are not needed.
    assert_eq!(
        decided,
        ["evict low for uid-high", "high Unschedulable: 0/2 nodes are available: 2 Insufficient cpu. [b]"]
    );
    // No other pod is evicted while the victim terminates.
    let later = now + Duration::from_secs(2);
    put(&mut engine, &dying(running("low", "2", 10, "b", 1)), later);
    add_node(&mut engine, "c", "1");
    put(&mut engine, &running("x", "1", 0, "c", 1), later);
    let decided = summarize(&run(&mut engine, now + Duration::from_secs(301)));
    assert_eq!(
        decided,
        [
            "high Unschedulable: 0/3 nodes are available: 3 Insufficient cpu. preemption: not eligible due to a \
          terminating pod on the nominated node."
        ]
    );
    // Lower-priority pods cannot use the freed capacity.
    remove(&mut engine, "low", now + Duration::from_secs(302));
    put(&mut engine, &pod("thief", "2", 40), now + Duration::from_secs(302));
    let decided = summarize(&run(&mut engine, now + Duration::from_secs(302)));
    // On b, the other victim is not enough. The preemptor does not have to wait for its backoff.
    assert_eq!(
        decided,
        [
            "thief Unschedulable: 0/3 nodes are available: 3 Insufficient cpu. preemption: 0/3 nodes are available: \
             1 Insufficient cpu, 1 No preemption victims found for incoming pod, 1 Preemption is not helpful for \
             scheduling.",
            "bind high to b"
        ]
    );
}

#[test]
fn deleting_a_pod_can_make_preemption_succeed() {
    let (mut engine, now) = engine(&[("a", "4")]);
    put(&mut engine, &running("same", "2", 100, "a", 1), now);
    put(&mut engine, &running("low", "2", 10, "a", 2), now);
    put(&mut engine, &pod("p", "3", 100), now);
    let before = summarize(&run(&mut engine, now));
    assert!(before.len() == 1 && before[0].starts_with("p Unschedulable"), "{before:?}");
    let later = now + Duration::from_secs(20);
    remove(&mut engine, "same", later);
    let decided = summarize(&run(&mut engine, later));
    assert_eq!(decided.first().map(String::as_str), Some("evict low for uid-p"), "{decided:?}");
}

#[test]
fn a_candidate_node_includes_its_nominated_pods() {
    let (mut engine, now) = engine(&[("a", "4")]);
    put(&mut engine, &running("low", "1", 1, "a", 1), now);
    put(&mut engine, &running("gone", "3", 1, "a", 2), now);
    put(&mut engine, &pod("high", "2", 100), now);
    assert_eq!(summarize(&run(&mut engine, now))[0], "evict gone for uid-high");
    remove(&mut engine, "gone", now);
    // 4 - 1 - 2 is free, which is too little unless the lowest-priority pod is evicted.
    put(&mut engine, &pod("mid", "2", 50), now);
    let decided = summarize(&run(&mut engine, now));
    assert_eq!(decided[0], "evict low for uid-mid", "{decided:?}");
    assert_eq!(decided[1], "mid Unschedulable: 0/1 nodes are available: 1 Insufficient cpu. [a]");
}

#[test]
fn a_failed_preemption_reports_the_reasons_without_the_victims() {
    let (mut engine, now) = engine(&[("a", "4")]);
    let mut keep = running("keep", "1", 100, "a", 1);
    keep["spec"]["containers"][0]["resources"]["requests"]["memory"] = json!("6Gi");
    put(&mut engine, &keep, now);
    put(&mut engine, &running("low", "3", 1, "a", 2), now);
    let mut wants = pod("p", "2", 50);
    wants["spec"]["containers"][0]["resources"]["requests"]["memory"] = json!("4Gi");
    put(&mut engine, &wants, now);
    // Preemption could free the CPU.
    assert_eq!(
        summarize(&run(&mut engine, now)),
        [
            "p Unschedulable: 0/1 nodes are available: 1 Insufficient cpu, 1 Insufficient memory. preemption: 0/1 \
          nodes are available: 1 Insufficient memory."
        ]
    );
}

#[test]
fn a_condition_counts_from_the_last_change_of_its_status() {
    let (mut engine, now) = engine(&[("a", "1")]);
    let since = |actions: &[Action]| {
        let of = |action: &Action| match action {
            Action::Condition { since, .. } | Action::Evict { since, .. } => {
                Some(since.as_deref().map(str::to_owned))
            }
            _ => None,
        };
        actions.iter().find_map(of).unwrap()
    };
    let mut high = pod("high", "4", 9);
    put(&mut engine, &high, now);
    assert_eq!(since(&run(&mut engine, now)), None);
    let told = "2026-01-01T00:00:00Z";
    high["status"]["conditions"] = json!([{
        "type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "0/1", "lastTransitionTime": told,
    }]);
    put(&mut engine, &high, now);
    let mut low = running("low", "2", 1, "b", 1);
    low["status"]["conditions"] = json!([{"type": "DisruptionTarget", "status": "True", "reason": "Other", "lastTransitionTime": told}]);
    put(&mut engine, &low, now);
    add_node(&mut engine, "b", "4");
    let actions = run(&mut engine, now + Duration::from_secs(2));
    assert_eq!(summarize(&actions)[0], "evict low for uid-high");
    assert_eq!(since(&actions).as_deref(), Some(told));
    let conditions: Vec<Action> =
        actions.into_iter().filter(|action| matches!(action, Action::Condition { .. })).collect();
    assert_eq!(since(&conditions).as_deref(), Some(told));
}

#[test]
fn budgets_are_respected_if_possible() {
    let (mut engine, now) = engine(&[("a", "4"), ("b", "4")]);
    put(&mut engine, &running("web1", "4", 1, "a", 1), now);
    put(&mut engine, &running("job1", "4", 50, "b", 1), now);
    budget(&mut engine, "web", "web", 0);
    put(&mut engine, &pod("high", "2", 100), now);
    let decided = summarize(&run(&mut engine, now));
    // Although its priority is higher: the other would violate a budget.
    assert_eq!(decided[0], "evict job1 for uid-high");
    // If every choice violates a budget, the fewest violations win.
    let (mut engine, now) = self::engine(&[("a", "4"), ("b", "4")]);
    for (name, node) in [("web1", "a"), ("web2", "a"), ("web3", "b"), ("job1", "b")] {
        put(&mut engine, &running(name, "2", 1, node, 1), now);
    }
    budget(&mut engine, "web", "web", 0);
    put(&mut engine, &pod("high", "4", 100), now);
    let mut decided = summarize(&run(&mut engine, now));
    decided.sort();
    assert_eq!(decided[..2], ["evict job1 for uid-high", "evict web3 for uid-high"]);
}

#[test]
fn a_budget_spares_its_pods_first() {
    let (mut engine, now) = engine(&[("a", "4")]);
    // One disruption is allowed: the second of the two would violate, and is given back first.
    put(&mut engine, &running("web1", "2", 1, "a", 1), now);
    put(&mut engine, &running("web2", "2", 1, "a", 2), now);
    budget(&mut engine, "web", "web", 1);
    put(&mut engine, &pod("high", "2", 100), now);
    assert_eq!(summarize(&run(&mut engine, now))[0], "evict web1 for uid-high");
}

#[test]
fn messages_of_a_failed_preemption() {
    let (mut engine, now) = engine(&[("a", "4"), ("b", "4"), ("c", "4")]);
    engine.node(
        "c",
        Some(&object(&json!({
            "metadata": {"name": "c", "uid": "uid-c"}, "spec": {"unschedulable": true},
            "status": {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "110"}},
        }))),
    );
    put(&mut engine, &running("high", "4", 100, "a", 1), now);
    put(&mut engine, &running("low", "1", 1, "b", 1), now);
    put(&mut engine, &running("keep", "3", 100, "b", 1), now);
    put(&mut engine, &pod("p", "3", 50), now);
    assert_eq!(
        summarize(&run(&mut engine, now)),
        ["p Unschedulable: 0/3 nodes are available: 1 node(s) were unschedulable, 2 Insufficient cpu. \
          preemption: 0/3 nodes are available: 1 Insufficient cpu, 1 No preemption victims found for \
          incoming pod, 1 Preemption is not helpful for scheduling."]
    );
    let mut never = pod("never", "3", 1000);
    never["spec"]["preemptionPolicy"] = json!("Never");
    put(&mut engine, &never, now);
    let decided = summarize(&run(&mut engine, now));
    assert!(decided[0].ends_with(". preemption: not eligible due to preemptionPolicy=Never."), "{decided:?}");
}

#[test]
fn a_higher_priority_pod_displaces_a_nomination() {
    let (mut engine, now) = engine(&[("a", "4")]);
    put(&mut engine, &running("low", "4", 1, "a", 1), now);
    put(&mut engine, &pod("mid", "4", 50), now);
    assert_eq!(summarize(&run(&mut engine, now))[0], "evict low for uid-mid");
    put(&mut engine, &pod("high", "4", 100), now);
    let decided = summarize(&run(&mut engine, now));
    // The victim is already terminating.
    assert_eq!(
        decided,
        ["withdraw mid", "high Unschedulable: 0/1 nodes are available: 1 Insufficient cpu. [a]"]
    );
    remove(&mut engine, "low", now);
    let decided = summarize(&run(&mut engine, now + Duration::from_secs(2)));
    assert_eq!(decided[0], "bind high to a");
}

#[test]
fn a_nomination_survives_a_restart() {
    let (mut engine, now) = engine(&[("a", "4")]);
    put(&mut engine, &dying(running("low", "4", 1, "a", 1)), now);
    let mut high = pod("high", "4", 100);
    high["status"] = json!({"nominatedNodeName": "a"});
    put(&mut engine, &high, now);
    let decided = summarize(&run(&mut engine, now));
    assert!(decided.iter().all(|d| !d.starts_with("evict")), "{decided:?}");
    remove(&mut engine, "low", now);
    put(&mut engine, &pod("thief", "1", 50), now);
    let decided = summarize(&run(&mut engine, now + Duration::from_secs(2)));
    assert_eq!(decided[0], "bind high to a");
}

#[test]
fn deleting_a_nominated_pod_frees_its_capacity() {
    let (mut engine, now) = engine(&[("a", "4")]);
    put(&mut engine, &running("low", "3", 1, "a", 1), now);
    put(&mut engine, &pod("high", "2", 100), now);
    assert_eq!(summarize(&run(&mut engine, now))[0], "evict low for uid-high");
    // It fits alone but not with the nominated pod. Both fit once the victim is gone.
    put(&mut engine, &pod("small", "1", 50), now);
    let decided = summarize(&run(&mut engine, now));
    assert_eq!(decided, ["small Unschedulable: 0/1 nodes are available: 1 Insufficient cpu. [a]"]);
    remove(&mut engine, "high", now);
    assert_eq!(summarize(&run(&mut engine, now + Duration::from_secs(1))), ["bind small to a"]);
}

#[test]
fn a_failed_eviction_is_retried() {
    let (mut engine, now) = engine(&[("a", "4")]);
    put(&mut engine, &running("low", "4", 1, "a", 1), now);
    put(&mut engine, &pod("high", "4", 100), now);
    assert_eq!(summarize(&run(&mut engine, now))[0], "evict low for uid-high");
    engine.eviction_failed(&"uid-low".into(), &"uid-high".into(), now);
    assert_eq!(summarize(&run(&mut engine, now)), ["withdraw high"]);
    let decided = summarize(&run(&mut engine, now + Duration::from_secs(1)));
    assert_eq!(decided[0], "evict low for uid-high");
}

#[test]
fn an_irrelevant_event_requeues_no_pod() {
    let (mut engine, now) = engine(&[("a", "4"), ("b", "4")]);
    put(&mut engine, &running("x", "4", 100, "a", 1), now);
    put(&mut engine, &running("y", "3", 100, "b", 1), now);
    put(&mut engine, &running("z", "1", 100, "b", 1), now);
    for i in 0..3 {
        put(&mut engine, &pod(&format!("big{i}"), "2", 0), now);
    }
    assert_eq!(attempts(&run(&mut engine, now)), 3);
    let later = now + Duration::from_secs(60);
    // Too little freed capacity, a small new node, and a node that only got labels.
    remove(&mut engine, "z", later);
    add_node(&mut engine, "c", "1");
    assert_eq!(attempts(&run(&mut engine, later)), 0);
    assert_eq!(engine.queue().depths(), [0, 0, 3, 0]);
    // This is enough: all pods of the class are tried, one fits, and the others keep waiting.
    add_node(&mut engine, "d", "2");
    let actions = run(&mut engine, later);
    assert_eq!(attempts(&actions), 2);
    assert_eq!(summarize(&actions).iter().filter(|s| s.starts_with("bind")).count(), 1);
    assert_eq!(engine.queue().depths(), [0, 0, 2, 0]);
}

#[test]
fn a_new_node_with_a_victim_requeues_the_preemptor() {
    let (mut engine, now) = engine(&[("a", "1")]);
    put(&mut engine, &pod("high", "4", 100), now);
    assert_eq!(attempts(&run(&mut engine, now)), 1);
    // The pod is observed before its node.
    put(&mut engine, &running("low", "4", 1, "b", 1), now);
    let later = now + Duration::from_secs(60);
    assert_eq!(attempts(&run(&mut engine, later)), 0);
    add_node(&mut engine, "b", "4");
    assert_eq!(summarize(&run(&mut engine, later))[0], "evict low for uid-high");
}

#[test]
fn one_victim_among_many_nodes() {
    let (mut engine, now) = engine(&[]);
    for i in 0..300 {
        let name = format!("n{i}");
        add_node(&mut engine, &name, "4");
        put(&mut engine, &running(&format!("p{i}"), "4", 50, &name, 1), now);
    }
    put(&mut engine, &pod("high", "2", 100), now);
    let decided = summarize(&run(&mut engine, now));
    assert_eq!(decided.iter().filter(|d| d.starts_with("evict")).count(), 1, "{decided:?}");
}
