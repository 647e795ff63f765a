//! A plugin's failure on placed pods or watched objects affects only their namespace.

use crate::scripted::{object, on, run, summarize};
use crate::world::{World, plugins};
use orlop_scheduler::framework::{
    Delta, Descriptor, Explanation, ObjectChange, PluginError, Prepared, Rows, SchedulerPlugin, Stale, Synced,
};
use orlop_scheduler::profile::Enabled;
use serde_json::{Value, json};
use std::time::Duration;

/// Decides from all inputs of an instance, and from the pending pod if there is one, whether a call fails.
type Fault = fn(inputs: &str, pod: &str) -> Option<PluginError>;

/// A built-in plugin with a fault. It also watches ConfigMaps.
struct Faulty {
    inner: Box<dyn SchedulerPlugin>,
    descriptor: Descriptor,
    fault: Fault,
    pods: String,
    objects: String,
}

impl Faulty {
    fn check(&self, pod: &[u8]) -> Result<(), PluginError> {
        (self.fault)(&format!("{}{}", self.pods, self.objects), str::from_utf8(pod).unwrap())
            .map_or(Ok(()), Err)
    }
}

impl SchedulerPlugin for Faulty {
    fn descriptor(&self) -> &Descriptor {
        &self.descriptor
    }
    fn reset(&mut self) -> Result<(), PluginError> {
        self.pods.clear();
        self.objects.clear();
        self.inner.reset()
    }
    fn sync(&mut self, delta: &Delta) -> Result<Synced, PluginError> {
        if delta.full {
            self.pods.clear();
        }
        self.pods.extend(delta.dictionaries.iter().flat_map(|it| it.entries.clone()));
        self.check(b"")?;
        self.inner.sync(delta)
    }
    fn objects(&mut self, full: bool, changes: &[ObjectChange]) -> Result<Stale, PluginError> {
        if full {
            self.objects.clear();
        }
        self.objects.extend(changes.iter().map(|it| str::from_utf8(&it.object).unwrap()));
        self.check(b"").map(|()| Stale::Nothing)
    }
    fn prepare(&mut self, class: u32, pod: &[u8]) -> Result<Prepared, PluginError> {
        self.check(pod)?;
        self.inner.prepare(class, pod)
    }
    fn release(&mut self, class: u32) -> Result<(), PluginError> {
        self.inner.release(class)
    }
    fn filter(&mut self, class: u32, rows: Rows<'_>) -> Result<Vec<u64>, PluginError> {
        self.inner.filter(class, rows)
    }
    fn score(&mut self, class: u32, rows: Rows<'_>) -> Result<Vec<u8>, PluginError> {
        self.inner.score(class, rows)
    }
    fn score_raw(&mut self, class: u32, rows: Rows<'_>) -> Result<Vec<i64>, PluginError> {
        self.inner.score_raw(class, rows)
    }
    fn normalize(&mut self, class: u32, feasible: &[u64], raw: &[i64]) -> Result<Vec<u8>, PluginError> {
        self.inner.normalize(class, feasible, raw)
    }
    fn explain(&mut self, class: u32, rows: &[u32]) -> Result<Explanation, PluginError> {
        self.inner.explain(class, rows)
    }
}

/// Two nodes, some ordinary pods on the first, and the default plugins with a fault in InterPodAffinity.
fn world(fault: Fault) -> World {
    let mut all = plugins(&[]);
    let at = all.iter().position(|it| it.plugin.descriptor().name == "InterPodAffinity").unwrap();
    let inner = all.remove(at).plugin;
    let watches = serde_json::from_value(json!([{"apiVersion": "v1", "resource": "configmaps"}])).unwrap();
    let descriptor = Descriptor { watches, ..inner.descriptor().clone() };
    all.push(Enabled::new(Box::new(Faulty {
        inner,
        descriptor,
        fault,
        pods: String::new(),
        objects: String::new(),
    })));

    let mut world = World::new(all, &["a", "b"]);
    for (number, namespace) in ["big", "tenant", "big", "small"].iter().cycle().take(20).enumerate() {
        submit(&mut world, &on(pod(namespace, &format!("ordinary-{number}")), "a"));
    }
    world
}

fn trap(fails: bool) -> Option<PluginError> {
    fails.then(|| PluginError::Trap { message: "unreachable".to_owned() })
}

fn pod(namespace: &str, name: &str) -> Value {
    json!({"metadata": {"namespace": namespace, "name": name, "uid": name, "labels": {"app": name}}, "spec": {}})
}

/// A pod that must share a node with the pod that has this label.
fn near(namespace: &str, name: &str, label: &Value) -> Value {
    let term = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": label}, "namespaceSelector": {}});
    let mut pod = pod(namespace, name);
    pod["spec"]["affinity"] =
        json!({"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    pod
}

fn submit(world: &mut World, pod: &Value) -> Vec<String> {
    let pod = object(pod);
    world.engine.pod(pod.namespace(), pod.name(), Some(&pod), world.now);
    summarize(&run(&mut world.engine, world.now))
}

/// Creates an object, or deletes it if `body` is null.
fn set(world: &mut World, resource: &str, key: &str, mut body: Value) -> Vec<String> {
    let (namespace, name) = key.split_once('/').unwrap();
    let exists = !body.is_null();
    body["metadata"] = json!({"namespace": namespace, "name": name, "uid": name});

    let watch = world.engine.watches().into_iter().find(|watch| watch.resource == resource).unwrap();
    world.engine.watched(&watch, namespace, name, exists.then(|| object(&body)));
    world.engine.objects_changed(world.now);
    summarize(&run(&mut world.engine, world.now))
}

#[test]
fn a_placed_pod_that_causes_a_failure_is_isolated_and_keeps_its_labels() {
    let faults: [Fault; 4] = [
        |inputs, _| trap(inputs.contains("poison")),
        |inputs, _| inputs.contains("poison").then_some(PluginError::Deadline),
        |inputs, pod| trap(inputs.contains("poison") && !pod.is_empty()),
        |inputs, pod| trap(inputs.contains("poison") && pod.contains("neighbour")),
    ];
    let in_term = near("tenant", "db", &json!({"x": "poison"}));
    let mut in_label = pod("tenant", "db");
    in_label["metadata"]["labels"]["x"] = json!("poison");

    for fault in faults {
        for culprit in [&in_term, &in_label] {
            let mut world = world(fault);
            submit(&mut world, &on(culprit.clone(), "b"));
            let actions = submit(&mut world, &near("neighbour", "web", &json!({"app": "db"})));
            assert_eq!(actions, ["bind web to b", "isolate db"]);
        }
    }
}

#[test]
fn the_total_is_charged_to_the_largest_pods_whose_labels_can_still_be_selected() {
    let mut world = world(|inputs, _| (inputs.len() > 50_000).then_some(PluginError::MemoryLimit));
    for name in ["x", "y"] {
        let mut large = on(pod("tenant", name), "b");
        large["metadata"]["labels"] = (0..3000).map(|number| (format!("k{number}"), name)).collect();
        submit(&mut world, &large);
    }

    let actions = submit(&mut world, &near("neighbour", "first", &json!({"k999": "x"})));
    assert_eq!(actions, ["bind first to b", "isolate x", "isolate y"]);
    assert_eq!(submit(&mut world, &near("neighbour", "next", &json!({"k998": "y"}))), ["bind next to b"]);
}

#[test]
fn ordinary_pods_are_not_isolated_for_the_fault_of_the_plugin_or_of_a_pending_pod() {
    let faults: [Fault; 3] = [
        |inputs, _| trap(inputs.contains("app")),
        |inputs, pod| trap(inputs.contains("app") && pod.contains("costly")),
        |inputs, pod| (inputs.len() > 1000 && pod.contains("costly")).then_some(PluginError::Deadline),
    ];
    for fault in faults {
        let actions = submit(&mut world(fault), &pod("tenant", "costly"));
        assert!(matches!(&actions[..], [only] if only.starts_with("costly SchedulerError")), "{actions:?}");
    }
}

#[test]
fn an_isolated_object_holds_back_only_its_namespace_until_it_is_corrected() {
    let mut world = world(|inputs, _| trap(inputs.contains("poison")));
    set(&mut world, "configmaps", "tenant/good", json!({"data": {"a": "b"}}));
    assert_eq!(
        set(&mut world, "configmaps", "tenant/bad", json!({"data": {"a": "poison"}})),
        ["isolate bad"]
    );
    assert!(submit(&mut world, &pod("neighbour", "other"))[0].starts_with("bind other"));
    assert!(submit(&mut world, &pod("tenant", "own"))[0].contains("configmaps/bad is isolated"));

    world.now += Duration::from_secs(2);
    assert!(set(&mut world, "configmaps", "tenant/bad", json!({}))[0].starts_with("bind own"));

    // Without the operator's object, the plugin might enforce no policy.
    assert!(set(&mut world, "configmaps", "kube-system/policy", json!({"data": {"a": "poison"}})).is_empty());
    assert!(submit(&mut world, &pod("neighbour", "last"))[0].starts_with("last SchedulerError"));
}

#[test]
fn claims_over_the_budget_of_their_namespace_keep_their_devices() {
    let mut world = World::new(plugins(&[]), &["a"]);
    let slice = json!({"driver": "d", "nodeName": "a", "pool": {"name": "p", "resourceSliceCount": 1},
        "devices": [{"name": "taken"}, {"name": "free"}]});
    set(&mut world, "resourceslices", "/a", json!({"spec": slice}));
    set(&mut world, "deviceclasses", "/any", json!({"spec": {}}));
    let user = |namespace: &str, claim: &str| {
        let mut pod = pod(namespace, claim);
        pod["spec"]["resourceClaims"] = json!([{"name": "c", "resourceClaimName": claim}]);
        pod
    };

    let mut large = json!({"spec": {"devices": {"config": [{"opaque": "x".repeat(5 << 20)}]}}});
    assert!(set(&mut world, "resourceclaims", "tenant/first", large.clone()).is_empty());
    large["status"] =
        json!({"allocation": {"devices": {"results": [{"driver": "d", "pool": "p", "device": "taken"}]}}});
    assert_eq!(set(&mut world, "resourceclaims", "tenant/second", large), ["isolate second"]);
    assert!(submit(&mut world, &user("tenant", "second"))[0].contains("resourceclaims/second is isolated"));

    let small =
        json!({"spec": {"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "any"}}]}}});
    set(&mut world, "resourceclaims", "tenant/small", small);
    let actions = submit(&mut world, &user("tenant", "small")).concat();
    assert!(actions.contains(r#""device":"free""#), "{actions}");

    world.now += Duration::from_secs(11);
    let actions = set(&mut world, "resourceclaims", "tenant/first", Value::Null).concat();
    assert!(actions.contains("write second"), "{actions}");
}
