//! An engine in virtual time, with the API server, nodes and workload controllers that react to its actions.

use crate::scripted::{object, run};
use orlop_native_plugins::Builtin;
use orlop_scheduler::config::SchedulerConfig;
use orlop_scheduler::engine::{Action, BindResult, Engine, NodeUsage};
use orlop_scheduler::framework::PluginFactory;
use orlop_scheduler::profile::{Enabled, Profile};
use orlop_scheduler::queue::Backoff;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

pub(crate) const GI: i64 = 1 << 30;

/// The default plugins and these, each with its weight and arguments.
pub(crate) fn plugins(more: &[(&str, i64, Value)]) -> Vec<Enabled> {
    let enabled: Vec<Value> =
        more.iter().map(|(name, weight, _)| json!({"name": name, "weight": weight})).collect();
    let args: Vec<Value> = more.iter().map(|(name, _, args)| json!({"name": name, "args": args})).collect();
    let file = json!({
        "apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration",
        "profiles": [{"plugins": {"multiPoint": {"enabled": enabled}}, "pluginConfig": args}],
    });
    let config = SchedulerConfig::parse(&file.to_string(), &Builtin.names()).unwrap();
    let open = |p: &orlop_scheduler::config::PluginSpec| Enabled {
        hooks: p.hooks,
        weight: p.weight,
        ..Enabled::new(Builtin.open(&p.name, &p.args).unwrap())
    };
    config.profiles[0].plugins.iter().map(open).collect()
}

/// A pod of the ReplicaSet `app`, which requests `cpu` cores and as many GiB.
pub(crate) fn replica(app: &str, cpu: f64) -> Value {
    let requests = json!({"cpu": format!("{}m", (cpu * 1000.0) as i64), "memory": (cpu * GI as f64) as i64});
    json!({
        "metadata": {
            "namespace": "ns", "labels": {"app": app},
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": app, "uid": app, "controller": true}],
        },
        "spec": {"containers": [{"resources": {"requests": requests}}]},
    })
}

pub(crate) struct World {
    pub(crate) engine: Engine,
    pub(crate) now: Instant,
    pub(crate) pods: BTreeMap<String, Value>,
    created: u32,
    /// Whether pods start as soon as they are bound.
    pub(crate) starts_pods: bool,
    /// Whether evicted pods disappear at once, or stay until [`World::delete`].
    pub(crate) stops_pods: bool,
    pub(crate) replaces_pods: bool,
    pub(crate) refuses_evictions: bool,
    /// The requested evictions, as `pod: from -> to`.
    pub(crate) moves: Vec<String>,
    /// The messages of evictions and of dry runs.
    pub(crate) messages: Vec<String>,
}

impl World {
    /// Creates nodes with 10 cores and 10 GiB.
    pub(crate) fn new(plugins: Vec<Enabled>, nodes: &[&str]) -> Self {
        let profile = Profile::new("default-scheduler".to_owned(), plugins);
        let mut world = Self {
            engine: Engine::new(vec![profile], Backoff::default(), 7),
            now: Instant::now(),
            pods: BTreeMap::new(),
            created: 0,
            starts_pods: true,
            stops_pods: true,
            replaces_pods: true,
            refuses_evictions: false,
            moves: Vec::new(),
            messages: Vec::new(),
        };
        nodes.iter().for_each(|name| world.node(name, &json!({})));
        world
    }

    pub(crate) fn set_plugins(&mut self, plugins: Vec<Enabled>) {
        let profile = Profile::new("default-scheduler".to_owned(), plugins);
        self.engine.set_profiles(vec![profile], Backoff::default(), self.now);
    }

    pub(crate) fn node(&mut self, name: &str, spec: &Value) {
        let node = json!({
            "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}}, "spec": spec,
            "status": {"allocatable": {"cpu": "10", "memory": "10Gi", "pods": "110"}},
        });
        self.engine.node(name, Some(&object(&node)));
    }

    /// Measures that a node uses this percentage of its CPU and memory.
    pub(crate) fn measure(&mut self, node: &str, percent: i64) {
        self.engine.node_usage(
            node,
            Some(NodeUsage { cpu: percent * 100, memory: percent * GI / 10 }),
            self.now,
        );
    }

    /// Creates a pod, running if it has a node, and returns its name.
    pub(crate) fn create(&mut self, mut pod: Value, node: Option<&str>) -> String {
        self.created += 1;
        let name = format!("{}-{}", pod["metadata"]["labels"]["app"].as_str().unwrap(), self.created);
        pod["metadata"]["name"] = json!(name);
        pod["metadata"]["uid"] = json!(name);
        pod["status"] = json!({"phase": "Pending"});
        if let Some(node) = node {
            pod["spec"]["nodeName"] = json!(node);
            pod["status"] = running(true);
        }
        self.pods.insert(name.clone(), pod);
        self.update(&name, |_| {});
        name
    }

    pub(crate) fn update(&mut self, name: &str, change: impl FnOnce(&mut Value)) {
        let pod = self.pods.get_mut(name).unwrap();
        change(pod);
        self.engine.pod(pod["metadata"]["namespace"].as_str().unwrap(), name, Some(&object(pod)), self.now);
    }

    pub(crate) fn set_ready(&mut self, name: &str, ready: bool) {
        self.update(name, |pod| pod["status"] = running(ready));
    }

    pub(crate) fn delete(&mut self, name: &str) {
        let pod = self.pods.remove(name).unwrap();
        self.engine.pod(pod["metadata"]["namespace"].as_str().unwrap(), name, None, self.now);
    }

    /// Returns the number of pods on a node.
    pub(crate) fn count(&self, node: &str) -> usize {
        self.pods.values().filter(|pod| pod["spec"]["nodeName"] == node).count()
    }

    /// Lets time pass. The engine runs now, and then only when it requests a wakeup.
    pub(crate) fn pass(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        loop {
            let actions = run(&mut self.engine, self.now);
            if !actions.is_empty() {
                actions.into_iter().for_each(|action| self.perform(action));
                continue;
            }
            let Some(at) = self.engine.next_wakeup().filter(|at| *at <= end) else { break };
            assert!(at > self.now, "the engine is idle but requests an immediate wakeup");
            self.now = at;
        }
        self.now = end;
    }

    fn perform(&mut self, action: Action) {
        match action {
            Action::Bind { pod, node } => {
                self.engine.bound(&pod.uid, &node, BindResult::Bound, self.now);
                self.update(&pod.name, |pod| pod["spec"]["nodeName"] = json!(*node));
                if self.starts_pods {
                    self.set_ready(&pod.name, true);
                }
            }
            Action::Rebalance { pod, from, to, message } => {
                self.moves.push(format!("{}: {from} -> {to}", pod.name));
                self.messages.push(message.to_string());
                if self.refuses_evictions {
                    return self.engine.rebalance_failed(&pod.uid, self.now);
                }
                let mut template = self.pods[&*pod.name].clone();
                template["spec"].as_object_mut().unwrap().remove("nodeName");
                self.update(&pod.name, |pod| {
                    pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z")
                });
                if self.stops_pods {
                    self.delete(&pod.name);
                }
                if self.replaces_pods {
                    self.create(template, None);
                }
            }
            Action::Event { reason: "RebalanceDryRun", message, .. } => {
                self.messages.push(message.to_string())
            }
            _ => {}
        }
    }
}

fn running(ready: bool) -> Value {
    json!({"phase": "Running", "conditions": [{"type": "Ready", "status": if ready { "True" } else { "False" }}]})
}
