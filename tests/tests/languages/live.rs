//! Compares a live scheduler with direct evaluation of a rule that reads `node.pods`, watched pods and objects by key.
//!
//! Each step creates a burst of pods among changes of ConfigMaps, or deletes pods. The scheduler must then bind every pod
//! that fits, and no other. `ORLOP_RULE_SEEDS` selects the seeds.

mod model;

use anyhow::{Context, Result, ensure};
use model::{NODES, Pod, Snapshot};
use orlop_tests::author::Project;
use orlop_tests::{Cluster, eventually, seeds};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom, SliceRandom};
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;

const PODS: &str = "/api/v1/namespaces/default/pods";
const STEPS: usize = 24;
const APPS: [&str; 3] = ["web", "api", "db"];
const TEAMS: [&str; 2] = ["red", "blue"];
/// About one and a half times what fits.
const MAX_PODS: usize = 36;

fn pod_object(name: &str, labels: &Value) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": labels},
        "spec": {"terminationGracePeriodSeconds": 0, "containers": [{"name": "c", "image": "app"}]},
    })
}

fn config_map(name: &str, value: &str) -> Value {
    let metadata = json!({"name": name, "namespace": "kube-system"});
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"value": value}})
}

struct Scenario<'a> {
    cluster: &'a Cluster,
    random: StdRng,
    state: Snapshot,
    created: usize,
    victims: usize,
    most_waiting: usize,
}

impl Scenario<'_> {
    fn step(&mut self, number: usize) -> Result<()> {
        let name = format!("marker-{number}");
        let mut before = self.state.clone();
        let mut objects = Vec::new();
        if before.pods.len() > MAX_PODS || self.random.random_bool(0.2) {
            self.delete(&mut before)?;
        } else if self.random.random_bool(0.7) {
            objects = self.burst(&mut before, &name);
        }

        // Each ConfigMap changes at most once, so that only two of its values are possible.
        let changes: BTreeMap<_, _> = (0..self.random.random_range(0..3)).map(|_| self.setting()).collect();
        objects.extend(changes.iter().map(|(name, value)| config_map(name, value)));
        objects.shuffle(&mut self.random);
        self.state.settings.0.extend(changes);

        let mut marker = pod_object(&name, &json!({"after": name}));
        marker["metadata"]["namespace"] = "markers".into();
        marker["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": "node-0"});
        objects.extend([marker, config_map(&name, "")]);
        self.cluster.apply(&json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string())?;
        self.cluster.wait_for(&["pod", "--namespace=markers", &name], "{.spec.nodeName}", "node-0")?;

        self.settle()
            .with_context(|| format!("{:?} fits in {:?}", self.state.missed_placement(), self.state))?;
        let checked = self.state.check_bindings(&before).and_then(|()| self.state.check_victims(&before));
        self.victims += checked.with_context(|| format!("from {before:?}\nto {:?}", self.state))?;

        let waiting = self.state.pods.values().filter(|pod| pod.node.is_none()).count();
        self.most_waiting = self.most_waiting.max(waiting);
        Ok(())
    }

    /// Deletes some pods.
    fn delete(&mut self, before: &mut Snapshot) -> Result<()> {
        // A waiting urgent pod could take a victim before its own deletion.
        let deletable = before.pods.iter().filter(|(_, pod)| pod.node.is_some() || !pod.is_urgent);
        let names = deletable.map(|(name, _)| name.clone()).choose_multiple(&mut self.random, MAX_PODS / 3);
        for name in &names {
            before.pods.remove(name);
        }

        if !names.is_empty() {
            let names: Vec<_> = names.iter().map(String::as_str).collect();
            self.cluster
                .kubectl(&[&["delete", "pods", "--ignore-not-found", "--wait=false"], &names[..]].concat())?;
        }
        Ok(())
    }

    /// Returns identical pods, which are added to `before` as waiting.
    fn burst(&mut self, before: &mut Snapshot, marker: &str) -> Vec<Value> {
        let is_urgent = self.random.random_bool(0.3);
        let app = APPS[self.random.random_range(0..APPS.len())].to_owned();
        let team = TEAMS.choose(&mut self.random).filter(|_| !is_urgent && self.random.random_bool(0.6));
        let pod = Pod { app, team: team.map(ToString::to_string), is_urgent, node: None };

        let mut labels = json!({"app": pod.app});
        if let Some(team) = team {
            labels["team"] = json!(team);
        }
        // kubectl creates pods one by one, but these all become schedulable at the same moment.
        if self.random.random_bool(0.6) {
            labels["after"] = json!(marker);
        }

        let size = self.random.random_range(if is_urgent { 1..4 } else { 4..14 });
        let create = |_| {
            self.created += 1;
            let name = format!("{}-{}", pod.app, self.created);
            let mut object = pod_object(&name, &labels);
            if is_urgent {
                object["spec"]["priorityClassName"] = "urgent".into();
            }
            before.pods.insert(name, pod.clone());
            object
        };
        (0..size).map(create).collect()
    }

    fn setting(&mut self) -> (String, String) {
        let node = NODES[self.random.random_range(0..NODES.len())];
        let app = APPS[self.random.random_range(0..APPS.len())];
        match self.random.random_bool(0.6) {
            true => (format!("limit-{node}"), self.random.random_range(0..4).to_string()),
            false if self.random.random_bool(0.3) => (format!("ban-{app}"), "all".to_owned()),
            false => (format!("ban-{app}"), node.to_owned()),
        }
    }

    /// Waits until no pod is terminating, and none that waits could be placed.
    fn settle(&mut self) -> Result<()> {
        eventually("the scheduler to place every pod that fits", || {
            let list: Value = serde_json::from_str(&self.cluster.kubectl(&["get", "--raw", PODS])?)?;
            let pods = list["items"].as_array().context("the list has no items")?;
            self.state.pods = pods.iter().filter_map(parse).collect();

            let is_terminating = pods.iter().any(|pod| pod["metadata"]["deletionTimestamp"].is_string());
            Ok((!is_terminating && self.state.missed_placement().is_none()).then_some(()))
        })
    }
}

fn parse(object: &Value) -> Option<(String, Pod)> {
    let text = |path| object.pointer(path)?.as_str().map(str::to_owned);
    let pod = Pod {
        app: text("/metadata/labels/app")?,
        team: text("/metadata/labels/team"),
        is_urgent: text("/spec/priorityClassName").is_some(),
        node: text("/spec/nodeName"),
    };
    Some((text("/metadata/name")?, pod))
}

fn start(project: &Project) -> Result<Cluster> {
    let cluster = Cluster::dev(&["--nodes", "5"])?;
    cluster.kubectl(&["create", "namespace", "markers"])?;
    cluster.kubectl(&["create", "priorityclass", "urgent", "--value=1000"])?;

    let module = project.path("target/orlop/limits.wasm");
    cluster.plugin(&format!("apply --grant {}", module.display()), 0, "")?;
    cluster.plugin("enable limits", 0, "")?;
    Ok(cluster)
}

#[test]
fn a_live_scheduler_agrees_with_direct_evaluation() -> Result<()> {
    let project = Project::new("limits", "scheduler", "rust-handlers")?;
    fs::write(project.path("src/lib.rs"), include_str!("live/rule.rs"))?;
    project.plugin(&["build"])?;

    let mut victims = 0;
    let mut most_waiting = 0;
    for seed in seeds("ORLOP_RULE_SEEDS", 0..1)? {
        let cluster = start(&project)?;
        let mut scenario = Scenario {
            cluster: &cluster,
            random: StdRng::seed_from_u64(seed),
            state: Snapshot::default(),
            created: 0,
            victims,
            most_waiting,
        };

        for step in 0..STEPS {
            scenario
                .step(step)
                .with_context(|| format!("seed {seed}, step {step}\n{}", cluster.log_tail()))?;
        }
        victims = scenario.victims;
        most_waiting = scenario.most_waiting;
    }

    ensure!(
        victims > 0 && most_waiting > 0,
        "{victims} pods were preempted, and at most {most_waiting} waited"
    );
    Ok(())
}
