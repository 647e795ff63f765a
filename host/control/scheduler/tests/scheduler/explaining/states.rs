//! The state that the engine reports for a pod.

use crate::batched::profile;
use crate::scripted::{Shared, add_node, object, on, pod, put, run, scripted, summarize, ticket, wait};
use orlop_scheduler::Engine;
use orlop_scheduler::decisions::{
    AttemptFailure, Diagnosis, ExtensionPoint, Nomination, Question, SchedulingState, Shortage, Wait,
};
use orlop_scheduler::framework::Hooks;
use orlop_scheduler::profile::Profile;
use orlop_scheduler::queue::Backoff;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const GPU: &str = "nvidia.com/gpu";

fn engine() -> (Engine, Instant) {
    (Engine::new(vec![profile()], Backoff::default(), 7), Instant::now())
}

fn state(engine: &mut Engine, name: &str, now: Instant) -> SchedulingState {
    let answer = engine.answer(&Question { uid: format!("uid-{name}"), ..Question::default() }, now);
    assert!(answer.verdicts.is_none() && engine.take_actions().is_empty());
    answer.state
}

fn diagnosis(engine: &mut Engine, pod: &Value, now: Instant) -> Diagnosis {
    put(engine, pod, now);
    run(engine, now);
    match state(engine, pod["metadata"]["name"].as_str().unwrap(), now) {
        SchedulingState::Queued { diagnosis, .. } => diagnosis,
        other => panic!("{other:?}"),
    }
}

fn gpu_node(engine: &mut Engine, name: &str, gpus: u32, spec: &Value) {
    let allocatable =
        json!({"cpu": "8", "memory": "8Gi", "pods": "110", "a.io/other": "3", GPU: gpus.to_string()});
    let node = json!({"metadata": {"name": name}, "spec": spec, "status": {"allocatable": allocatable}});
    engine.node(name, Some(&object(&node)));
}

fn gpu_pod(name: &str, gpus: u32) -> Value {
    let mut pod = pod(name, "1", 0);
    pod["spec"]["containers"][0]["resources"]["requests"][GPU] = json!(gpus.to_string());
    pod
}

fn shortage(name: &str, requested: i64, free: i64, allocatable: i64) -> Shortage {
    Shortage { name: name.to_owned(), requested, free, allocatable }
}

fn closest(diagnosis: &Diagnosis) -> Vec<&str> {
    diagnosis.closest.iter().map(|node| node.node.as_str()).collect()
}

#[test]
fn amounts_come_only_from_the_nodes_that_count_for_the_reason() {
    let (mut engine, now) = engine();
    gpu_node(&mut engine, "busy", 8, &json!({}));
    gpu_node(&mut engine, "full", 12, &json!({}));
    gpu_node(&mut engine, "small", 4, &json!({}));
    gpu_node(&mut engine, "tainted", 16, &json!({"taints": [{"key": "team", "effect": "NoSchedule"}]}));
    put(&mut engine, &on(gpu_pod("a", 2), "busy"), now);
    put(&mut engine, &on(gpu_pod("b", 12), "full"), now);

    let eight = diagnosis(&mut engine, &gpu_pod("eight", 8), now);
    let reasons: Vec<_> = eight.reasons.iter().map(|it| (it.nodes, it.rejection.shortage.clone())).collect();
    assert_eq!(reasons, [(3, Some(shortage(GPU, 8, 6, 12))), (1, None)]);
    assert_eq!(eight.best, [shortage(GPU, 8, 6, 8)]);
    assert_eq!(
        (eight.feasible, eight.large_enough, eight.resolvable, eight.insufficient),
        (0, Some(3), 2, 3)
    );
    assert_eq!(closest(&eight), ["busy", "full", "tainted", "small"]);

    let sixteen = diagnosis(&mut engine, &gpu_pod("sixteen", 16), now);
    assert_eq!((sixteen.large_enough, sixteen.resolvable), (Some(1), 0));
    let huge = diagnosis(&mut engine, &gpu_pod("huge", 17), now);
    assert_eq!((huge.large_enough, huge.best), (Some(0), vec![shortage(GPU, 17, 6, 8)]));
}

#[test]
fn a_later_filter_can_rule_out_a_node_that_counts_as_full() {
    let (mut engine, now) = engine();
    add_node(&mut engine, "a", "2");
    put(&mut engine, &on(pod("other", "2", 0), "a"), now);
    let mut spread = pod("p", "1", 0);
    spread["spec"]["topologySpreadConstraints"] = json!([{"maxSkew": 1, "topologyKey": "rack", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {}}]);
    let found = diagnosis(&mut engine, &spread, now);
    assert_eq!((found.reasons.len(), found.resolvable, found.closest[0].rejections.len()), (1, 0, 2));
}

#[test]
fn nodes_that_a_pod_does_not_name_count_for_node_affinity() {
    let (mut engine, now) = engine();
    gpu_node(&mut engine, "cordoned", 0, &json!({"unschedulable": true}));
    add_node(&mut engine, "named", "1");
    let mut daemon = pod("p", "2", 0);
    let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["named"]}]});
    daemon["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
        json!({"nodeSelectorTerms": [term]});
    let found = diagnosis(&mut engine, &daemon, now);
    let plugins: Vec<_> = found.reasons.iter().map(|it| it.rejection.plugin.as_str()).collect();
    assert_eq!(plugins, ["NodeResourcesFit", "NodeAffinity"]);
    assert_eq!(found.best, [shortage("cpu", 2000, 1000, 1000)]);
}

#[test]
fn a_preemptor_waits_for_its_victims_and_holds_their_capacity() {
    let (mut engine, now) = engine();
    add_node(&mut engine, "a", "4");
    put(&mut engine, &on(pod("low", "2", 0), "a"), now);
    put(&mut engine, &pod("high", "3", 100), now);
    assert_eq!(summarize(&run(&mut engine, now))[0], "evict low for uid-high");
    let SchedulingState::Queued { nomination, .. } = state(&mut engine, "high", now) else { panic!() };
    assert_eq!(nomination, Some(Nomination { node: "a".to_owned(), terminating: 1 }));

    let found = diagnosis(&mut engine, &pod("small", "2", 0), now);
    assert_eq!((found.feasible, found.reserved, found.resolvable), (0, 1, 1));
    assert_eq!(found.best, [shortage("cpu", 2000, 0, 4000)]);
}

#[test]
fn the_result_of_preemption_survives_an_update_of_the_pod() {
    let (mut engine, now) = engine();
    add_node(&mut engine, "a", "4");
    put(&mut engine, &on(pod("equal", "3", 0), "a"), now);

    let mut waiting = pod("p", "2", 0);
    assert_eq!(diagnosis(&mut engine, &waiting, now).last_failure, Some(AttemptFailure::NoVictims));

    waiting["metadata"]["annotations"] = json!({"note": "changed"});
    assert_eq!(diagnosis(&mut engine, &waiting, now).last_failure, Some(AttemptFailure::NoVictims));
}

#[test]
fn pods_outside_the_queue_are_distinguished() {
    let (mut engine, now) = engine();
    add_node(&mut engine, "a", "4");
    let (mut gated, mut foreign, mut claim) =
        (pod("gated", "1", 0), pod("foreign", "1", 0), pod("claim", "1", 0));
    gated["spec"]["schedulingGates"] = json!([{"name": "g"}]);
    foreign["spec"]["schedulerName"] = json!("other");
    claim["spec"]["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "missing"}}]);
    [gated, foreign, pod("bound", "1", 0)].iter().for_each(|pod| put(&mut engine, pod, now));
    run(&mut engine, now);
    assert!(matches!(state(&mut engine, "gated", now), SchedulingState::Gated { .. }));
    assert_eq!(state(&mut engine, "foreign", now), SchedulingState::Ignored);
    assert_eq!(state(&mut engine, "bound", now), SchedulingState::Bound { node: "a".to_owned() });
    assert_eq!(state(&mut engine, "absent", now), SchedulingState::Unknown);
    let rejected = diagnosis(&mut engine, &claim, now);
    assert!(rejected.large_enough.is_none() && rejected.reasons[0].rejection.reason.contains("missing"));
}

#[test]
fn a_waiting_pod_reports_the_plugin_its_message_and_the_time() {
    let (script, now) = (Shared::default(), Instant::now());
    let after = |seconds| now + Duration::from_secs(seconds);
    let plugin = scripted("S", Hooks::PRE_ENQUEUE.or(Hooks::PERMIT).or(Hooks::PRE_BIND), &script);
    let mut engine =
        Engine::new(vec![Profile::new("default-scheduler".into(), vec![plugin])], Backoff::default(), 7);
    add_node(&mut engine, "a", "4");
    let waiting =
        |extension_point, message: &str, waited_seconds, remaining_seconds| SchedulingState::Waiting {
            node: "a".to_owned(),
            waits: vec![Wait {
                plugin: "S".to_owned(),
                extension_point,
                message: message.to_owned(),
                waited_seconds,
                remaining_seconds,
            }],
        };

    script.lock().unwrap().gates.insert("gated".into(), "no quota".into());
    script.lock().unwrap().permit.push_back(wait(60));
    put(&mut engine, &pod("gated", "1", 0), now);
    put(&mut engine, &pod("p", "1", 0), now);
    run(&mut engine, now);
    assert_eq!(state(&mut engine, "gated", now), SchedulingState::Gated { message: "no quota".to_owned() });
    assert_eq!(state(&mut engine, "p", after(10)), waiting(ExtensionPoint::Permit, "not yet", 10, Some(50)));

    script.lock().unwrap().pre_bind.push_back((wait(30).0, vec![b"write".to_vec()]));
    put(&mut engine, &pod("q", "1", 0), after(10));
    let write = ticket(&run(&mut engine, after(10)));
    assert_eq!(state(&mut engine, "q", after(11)), waiting(ExtensionPoint::PreBind, "", 1, None));
    engine.written(&"uid-q".into(), write, Ok(()), after(12));
    assert_eq!(state(&mut engine, "q", after(15)), waiting(ExtensionPoint::PreBind, "not yet", 5, Some(25)));
}
