//! Reusing the parsed form of an identical pod must not be observable.

use crate::batched::profile;
use crate::cluster::{cases, node, pod};
use crate::engine::{add_node, no_periodic_retry};
use crate::scripted::{object, put, remove};
use orlop_scheduler::columns::{REQUESTED_MEMORY, REQUESTED_PODS};
use orlop_scheduler::engine::{Action, BindResult, Engine};
use orlop_scheduler::surroundings::Surrounding;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::time::Instant;

#[derive(Clone, Debug)]
enum Step {
    Node(u8, Value),
    /// Name, and which body.
    Pod(u8, usize),
    NoPod(u8),
    /// A Service that selects pods of this application, or is gone.
    Service(Option<u8>),
    /// The team that the label of the namespace names.
    Namespace(u8),
}

fn steps() -> impl Strategy<Value = (Vec<Value>, Vec<Step>)> {
    let step = prop_oneof![
        2 => (0..6_u8, node()).prop_map(|(n, node)| Step::Node(n, node)),
        8 => (0..20_u8, 0..4_usize).prop_map(|(n, body)| Step::Pod(n, body)),
        2 => (0..20_u8).prop_map(Step::NoPod),
        1 => prop::option::of(0..2_u8).prop_map(Step::Service),
        1 => (0..2_u8).prop_map(Step::Namespace),
    ];
    (prop::collection::vec(pod(), 3), prop::collection::vec(step, 1..60))
}

/// Its claim is named after the pod.
fn with_ephemeral_volume(mut body: Value) -> Value {
    let template = json!({"spec": {"resources": {"requests": {"storage": "1Gi"}}}});
    body["spec"]["volumes"] = json!([{"name": "data", "ephemeral": {"volumeClaimTemplate": template}}]);
    body
}

/// With `unlike`, each pod has a unique annotation that no plugin reads.
fn follow(engine: &mut Engine, unlike: bool, bodies: &[Value], step: &Step, now: Instant) {
    match step {
        Step::Node(n, node) => add_node(engine, &format!("n{n}"), node, now),
        Step::Pod(n, body) => {
            let mut pod = bodies[*body].clone();
            pod["metadata"]["name"] = json!(format!("p{n}"));
            pod["metadata"]["namespace"] = json!("ns");
            pod["metadata"]["uid"] = json!(format!("uid-{n}-{body}"));
            if unlike {
                pod["metadata"]["annotations"] = json!({"own": format!("{n}-{body}")});
            }
            put(engine, &pod, now);
        }
        Step::NoPod(n) => remove(engine, &format!("p{n}"), now),
        Step::Service(app) => {
            let service = app.map(|app| {
                object(&json!({"metadata": {"namespace": "ns", "name": "s", "uid": "s"},
                    "spec": {"selector": {"app": format!("a{app}")}}}))
            });
            engine.surrounding(Surrounding::Service, "ns", "s", service.as_deref(), now);
        }
        Step::Namespace(team) => {
            let labels = json!({"team": format!("t{team}")});
            let namespace = object(&json!({"metadata": {"name": "ns", "uid": "ns", "labels": labels}}));
            engine.surrounding(Surrounding::Namespace, "", "ns", Some(&namespace), now);
        }
    }
}

proptest! {
    #![proptest_config(cases(300))]
    #[test]
    fn siblings_are_scheduled_as_if_parsed_individually((mut bodies, steps) in steps()) {
        bodies.push(with_ephemeral_volume(bodies[0].clone()));
        let now = Instant::now();
        let start = || Engine::new(vec![profile()], no_periodic_retry(), 7);
        let (mut engine, mut alone) = (start(), start());
        for step in steps {
            let mut message = Vec::new();
            for (engine, unlike) in [(&mut engine, false), (&mut alone, true)] {
                follow(engine, unlike, &bodies, &step, now);
                while engine.cycle(now) {}
                let actions = engine.take_actions();
                for action in &actions {
                    if let Action::Bind { pod, node } = action {
                        engine.bound(&pod.uid, node, BindResult::Bound, now);
                    }
                }
                message.push(actions);
            }
            prop_assert_eq!(&message[0], &message[1], "after {:?}", step);
        }
        for slot in 0..engine.table().slots() {
            for column in [REQUESTED_PODS, REQUESTED_MEMORY] {
                prop_assert_eq!(engine.table().s64(column, slot), alone.table().s64(column, slot));
            }
        }
    }
}
