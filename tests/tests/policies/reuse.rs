//! A reused verdict is exactly what a call would give.

use super::{add_namespace, cluster, expect, fixture, install, metric, policy};
use anyhow::{Result, ensure};
use orlop_tests::{Cluster, seeds};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};

const CALLS: &str = "orlop_plugin_call_duration_seconds_count";
/// Each is the name of a plugin and of its namespace.
const TWINS: [&str; 2] = ["reused", "called"];
const PODS_PER_ROUND: usize = 120;

#[test]
fn a_policy_costs_what_it_reads_and_keeps_its_verdicts() -> Result<()> {
    let c = cluster()?;
    for name in TWINS {
        add_namespace(&c, name)?;
    }

    for seed in seeds("ORLOP_SEEDS", 0..1)? {
        compare_with_calls(&c, seed)?;
    }
    other_fields_cost_no_call_and_one_client_needs_one_instance(&c)?;
    state_is_noticed(&c)?;
    clocks_random_numbers_and_logs_prevent_reuse(&c)
}

fn pod(random: &mut StdRng, number: usize) -> Value {
    let mut pick = |values: &[&'static str]| values.choose(random).copied().unwrap_or_default();
    let changes = ["", "", "default", "images", "sort", "sidecar", "copy", "move", "remove"];
    let checks =
        ["", "lookup", "lookup", "empty", "count", "json", "copy", "compare", "indirect", "name", "missing"];
    let mut map = |entries: &[(&str, &[&'static str])]| -> Value {
        let chosen = entries.iter().map(|(key, values)| (*key, pick(values)));
        chosen.filter(|(_, value)| !value.is_empty()).collect()
    };

    // Few pods in a row differ in how they are treated, so that sets of reads last long enough to be found again.
    let change = &changes[number / 7 % changes.len()..][..1];
    let check = &checks[number / 10 % checks.len()..][..1];
    let labels = map(&[("change", change), ("check", check), ("team", &["", "a", "b"])]);
    let annotations = map(&[("a", &["", "1"]), ("b", &["", "", "2"])]);

    let containers: Vec<_> = (0..random.random_range(1..=2))
        .map(|at| json!({ "name": format!("c{at}"), "image": (["x", "x", "y", "z"].choose(random)), "args": [number.to_string()] }))
        .collect();
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": { "name": format!("p{number}"), "labels": labels, "annotations": annotations },
        "spec": { "containers": containers, "automountServiceAccountToken": false },
    })
}

/// Returns the admitted pods, and the warnings and errors.
fn outcomes(c: &Cluster, twin: &str) -> Result<(String, String)> {
    let output = r#"-o=jsonpath={.metadata.name} {.metadata.labels} {.metadata.annotations} {.spec}{"\n"}"#;
    let file = c.dir().join("pods.json").display().to_string();
    let out =
        c.try_kubectl(&["-n", twin, "create", "--dry-run=server", "--validate=false", output, "-f", &file])?;
    Ok((out.stdout, out.stderr.replace(twin, "twin")))
}

fn compare_with_calls(c: &Cluster, seed: u64) -> Result<()> {
    let mut random = StdRng::seed_from_u64(seed);
    let source = fixture("varied.py")?;
    // A program that keeps an iterator counts as having state.
    let sources =
        [source.clone(), source + "\nplugin.state = iter(())\ncheck.state = lambda: plugin.state\n"];

    for round in 0..4 {
        let config = format!("--config={}", json!({ "banned": [(["y", "z"][round / 2])] }));
        let limit = random.random_range(0..1000).to_string();
        for (twin, source) in TWINS.iter().zip(&sources) {
            install(c, twin, source, &[&format!("--namespaces={twin}"), "--skip-trial", &config])?;
            let metadata = json!({ "name": "limits", "namespace": twin });
            let data = json!({ "a": limit });
            c.apply(
                &json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data })
                    .to_string(),
            )?;
        }

        // Each round starts with the lookups that the previous one has left in the cache.
        let numbers = (10..30).chain(round * PODS_PER_ROUND..(round + 1) * PODS_PER_ROUND).chain(10..30);
        let pods: Vec<_> = numbers.map(|number| pod(&mut random, number)).collect();
        let list = json!({ "apiVersion": "v1", "kind": "List", "items": pods });
        std::fs::write(c.dir().join("pods.json"), list.to_string())?;

        let reused = outcomes(c, TWINS[0])?;
        let called = outcomes(c, TWINS[1])?;
        for (reused, called) in [(reused.0, called.0), (reused.1, called.1)] {
            let difference = reused.lines().zip(called.lines()).find(|(reused, called)| reused != called);
            ensure!(reused == called, "seed {seed}, round {round}: {difference:#?}");
            ensure!(reused.lines().count() > 20, "too few results to compare: {reused}");
        }
    }

    let reused = metric(c, CALLS, TWINS[0])?;
    let called = metric(c, CALLS, TWINS[1])?;
    ensure!(0.0 < reused && reused < called, "{reused} calls with reuse, and {called} without");
    Ok(())
}

/// Creates pods that differ only in their names and arguments, and returns how many calls that has cost a plugin.
fn calls_for_pods(c: &Cluster, plugin: &str, count: usize) -> Result<f64> {
    let pods = (0..count).map(|number| {
        let container = json!({ "name": "app", "image": "web", "args": [number.to_string()] });
        let metadata = json!({ "generateName": "web-", "namespace": plugin, "labels": { "number": number.to_string() } });
        json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": { "containers": [container] } })
    });
    let file = c.dir().join("distinct.json");
    std::fs::write(
        &file,
        json!({ "apiVersion": "v1", "kind": "List", "items": Vec::from_iter(pods) }).to_string(),
    )?;

    let before = metric(c, CALLS, plugin)?;
    c.kubectl(&["create", "--dry-run=server", "-f", &file.display().to_string()])?;
    Ok(metric(c, CALLS, plugin)? - before)
}

fn install_alone(c: &Cluster, name: &str, source: &str) -> Result<()> {
    add_namespace(c, name)?;
    install(c, name, source, &[&format!("--namespaces={name}")])
}

fn other_fields_cost_no_call_and_one_client_needs_one_instance(c: &Cluster) -> Result<()> {
    let top = "import hashlib, re\nBANNED = {'a': [re.compile('x')]}";
    let condition = "BANNED['a'][0].match(hashlib.sha256(pod.labels.get('team', '').encode()).hexdigest())";
    install_alone(c, "small", &policy(top, condition, "no"))?;
    let calls = calls_for_pods(c, "small", 30)?;
    ensure!(calls <= 1.0, "30 pods with the same label have cost {calls} calls");
    let one = metric(c, "orlop_plugin_memory_bytes", "small")?;

    install(c, "small", &policy("", "pod.labels['number'] == ''", "no"), &[])?;
    ensure!(calls_for_pods(c, "small", 30)? >= 30.0, "a verdict was reused for another label");
    let memory = metric(c, "orlop_plugin_memory_bytes", "small")?;
    ensure!(memory < 1.5 * one, "an instance has {one} bytes, but one client has caused {memory}");
    Ok(())
}

fn state_is_noticed(c: &Cluster) -> Result<()> {
    let counters = [
        "n = 0\ndef count():\n    global n\n    n += 1\n    return n",
        "def make():\n    n = 0\n    def count():\n        nonlocal n\n        n += 1\n        return n\n    return count\ncount = make()",
        "def count(seen=[]):\n    seen.append(1)\n    return len(seen)",
        "class Counter:\n    n = 0\ndef count():\n    Counter.n += 1\n    return Counter.n",
        "import itertools\ncount = itertools.count(1).__next__",
        "import json\ndef count():\n    json.n = getattr(json, 'n', 0) + 1\n    return json.n",
        "import os\ndef count():\n    os.environ['n'] = os.environ.get('n', '') + 'x'\n    return len(os.environ['n'])",
    ];
    add_namespace(c, "stateful")?;
    let run = |labels| format!("-n stateful run web --image=web --dry-run=server --labels={labels}");

    for counter in counters {
        // The state first changes in a call that has only some of the labels, and that must not count.
        let condition = "'a' in pod.labels and 'b' not in pod.labels and count() == 3";
        install(c, "stateful", &policy(counter, condition, "it is the third"), &["--namespaces=stateful"])?;

        expect(c, &run("c=1"), true, "")?;
        expect(c, &run("c=1,d=1"), true, "")?;
        expect(c, &run("a=1,b=1"), true, "")?;
        expect(c, "-n stateful create job web --image=web --dry-run=server", true, "")?;
        expect(c, &run("a=1"), true, "")?;
        expect(c, &run("a=1"), true, "")?;
        expect(c, &run("a=1"), false, "it is the third")?;
    }
    Ok(())
}

fn clocks_random_numbers_and_logs_prevent_reuse(c: &Cluster) -> Result<()> {
    add_namespace(c, "impure")?;
    for (top, condition) in [
        ("", "ctx.now.year < 2000"),
        ("import time", "time.time() < 0"),
        ("import random", "random.random() < 0"),
        ("", "print('checking')"),
        ("from collections import OrderedDict", "OrderedDict(a='1') == pod.labels"),
    ] {
        install(c, "impure", &policy(top, condition, "no"), &["--namespaces=impure"])?;
        ensure!(calls_for_pods(c, "impure", 5)? >= 5.0, "a verdict with `{condition}` was reused");
    }
    Ok(())
}
