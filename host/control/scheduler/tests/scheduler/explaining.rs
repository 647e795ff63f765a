//! Checks explanations against the reference on random clusters.

mod states;

use crate::batched::profile;
use crate::cluster::{cases, node, pod};
use crate::engine::{add_node, add_pod, bindings, named, no_periodic_retry};
use crate::reference::State;
use orlop_scheduler::decisions::{Question, SchedulingState};
use orlop_scheduler::{Decisions, Engine};
use proptest::prelude::*;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Instant;

fn items<'a>(value: &'a Value, name: &str) -> &'a [Value] {
    value[name].as_array().unwrap()
}

/// Returns the nodes reported as feasible, and checks that each total is the sum of its cells.
fn totals(verdicts: &Value) -> BTreeMap<String, i64> {
    let of = |row: &Value| {
        let cells = items(row, "cells").iter().zip(items(verdicts, "plugins"));
        let weighted =
            |(c, p): (&Value, &Value)| c["score"].as_i64().unwrap_or(0) * p["weight"].as_i64().unwrap();
        assert_eq!(row["total"].is_null(), items(row, "cells").iter().any(|c| c["passes"] == false), "{row}");
        let total = row["total"].as_i64()?;
        assert_eq!(total, cells.map(weighted).sum::<i64>(), "{row}");
        Some((row["node"].as_str().unwrap().to_owned(), total))
    };
    items(verdicts, "rows").iter().filter_map(of).collect()
}

proptest! {
    #![proptest_config(cases(20))]
    #[test]
    fn explanations_match_decisions_and_queries_have_no_side_effects(
        nodes in prop_oneof![prop::collection::vec(node(), 1..12), prop::collection::vec(node(), 130..150)],
        pods in prop::collection::vec(pod(), 1..8),
    ) {
        let (mut engine, log) = (Engine::new(vec![profile()], no_periodic_retry(), 7), Decisions::default());
        log.keep();
        engine.explain_to(log.clone());
        let (now, mut state) = (Instant::now(), State::default());
        for (i, node) in nodes.into_iter().enumerate() {
            add_node(&mut engine, &format!("n{i}"), &node, now);
            state.nodes.insert(format!("n{i}"), node);
        }
        for (i, pod) in pods.into_iter().enumerate() {
            let (name, uid) = (format!("p{i}"), format!("uid-p{i}"));
            let mut pod = named(pod, &name);
            let wanted = state.judge(&pod).totals;
            add_pod(&mut engine, &pod, now);
            while engine.cycle(now) {}
            let chosen = bindings(&engine.take_actions()).pop().map(|(_, node)| node);
            let decision = json!(log.of(&uid).pop().unwrap());
            prop_assert_eq!(decision["node"].as_str(), chosen.as_deref());
            prop_assert_eq!(decision["message"].is_string(), chosen.is_none());
            prop_assert_eq!(&decision["verdicts"]["feasible"], wanted.len());
            let kept = totals(&decision["verdicts"]);
            prop_assert!(kept.iter().all(|(node, total)| wanted.get(node) == Some(total)));
            let best = |all: &BTreeMap<String, i64>| {
                let mut all: Vec<i64> = all.values().copied().collect();
                all.sort_unstable();
                all.into_iter().rev().take(8).collect::<Vec<_>>()
            };
            prop_assert_eq!(best(&kept), best(&wanted));

            if let Some(node) = chosen {
                pod["spec"]["nodeName"] = json!(node);
                add_pod(&mut engine, &pod, now);
                state.placed.insert(name.clone(), (node, pod));
            }
            let question = Question { uid, limit: 200, ..Question::default() };
            let answer = engine.answer(&question, now);
            if let Some(message) = decision["message"].as_str() {
                let SchedulingState::Queued { diagnosis, .. } = &answer.state else { panic!("{answer:?}") };
                prop_assert_eq!(diagnosis.feasible, 0);
                let mut reasons: Vec<String> =
                    diagnosis.reasons.iter().map(|it| format!("{} {}", it.nodes, it.rejection.reason)).collect();
                reasons.sort();
                let histogram = format!("available: {}.", reasons.join(", "));
                prop_assert!(diagnosis.large_enough.is_none() || message.contains(&histogram), "{message} {histogram}");
                for reason in diagnosis.reasons.iter().map(|it| &it.rejection) {
                    prop_assert_eq!(reason.shortage.is_some(), reason.plugin == "NodeResourcesFit");
                }
            } else {
                prop_assert!(matches!(answer.state, SchedulingState::Bound { .. }), "{answer:?}");
            }
            let answer = json!(answer.verdicts.unwrap().unwrap().to_response());
            prop_assert_eq!(totals(&answer), wanted, "the pod does not stand in its own way");
            let mut cells = items(&answer, "rows").iter().flat_map(|row| items(row, "cells"));
            prop_assert!(cells.all(|cell| (cell["passes"] == false) == cell["reason"].is_string()));
            prop_assert!(engine.take_actions().is_empty());
            // A pending pod could become schedulable because of the next one.
            if !state.placed.contains_key(&name) {
                engine.pod("ns", &name, None, now);
            }
        }
    }
}

#[test]
#[ignore = "it measures what a decision costs to keep"]
fn cost() {
    let pod =
        json!({"spec": {"containers": [{"resources": {"requests": {"cpu": "100m", "memory": "64Mi"}}}]}});
    for is_kept in [false, true].repeat(4) {
        let (mut engine, log) = (Engine::new(vec![profile()], no_periodic_retry(), 7), Decisions::default());
        is_kept.then(|| log.keep());
        engine.explain_to(log);
        let now = Instant::now();
        for i in 0..5000 {
            let capacity = json!({"cpu": "32", "memory": "128Gi", "pods": "110"});
            let node = json!({"spec": {"unschedulable": i % 100 == 0}, "status": {"allocatable": capacity}});
            add_node(&mut engine, &format!("n{i}"), &node, now);
        }
        (0..30_000).for_each(|i| add_pod(&mut engine, &named(pod.clone(), &format!("p{i}")), now));
        let hundred = |_| {
            let began = Instant::now();
            assert!((0..100).all(|_| engine.cycle(now)));
            began.elapsed() / 100
        };
        let mut times: Vec<_> = (0..300).map(hundred).collect();
        times.sort_unstable();
        println!("kept: {is_kept}, median of a cycle: {:?}", times[150]);
    }
}
