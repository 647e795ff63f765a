//! A plugin's failure or slowness on placed pods or watched objects affects only their namespace.

use crate::scripted::{object, on, run, summarize};
use crate::world::{World, plugins};
use orlop_scheduler::engine::Step;
use orlop_scheduler::framework::{
    Call, Delta, Descriptor, Explanation, ObjectChange, PluginError, Prepared, Reply, Rows, SchedulerPlugin,
    Stale, Supervised, Synced,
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
    longest_call: Duration,
}

impl Faulty {
    fn check(&mut self, pod: &[u8]) -> Result<(), PluginError> {
        let inputs = format!("{}{}", self.pods, self.objects);
        let pod = str::from_utf8(pod).unwrap();

        // Each of these words in an input adds to the duration of a call.
        let count = |text: &str, word: &str| memchr::memmem::find_iter(text.as_bytes(), word).count();
        let millis = if pod.is_empty() {
            100 * count(&inputs, "bulky")
        } else {
            20 * count(&inputs, "sluggish") + 500 * count(pod, "sluggish")
        };
        self.longest_call = self.longest_call.max(Duration::from_millis(millis as u64));

        (self.fault)(&inputs, pod).map_or(Ok(()), Err)
    }
}

impl Supervised for Faulty {
    fn take_longest_call(&mut self) -> Duration {
        std::mem::take(&mut self.longest_call)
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
    fn overlay(&mut self, class: u32, delta: &Delta) -> Result<Vec<u64>, PluginError> {
        self.inner.overlay(class, delta)
    }
    fn call(&mut self, call: Call<'_>) -> Result<Reply, PluginError> {
        self.inner.call(call)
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
        longest_call: Duration::ZERO,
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
    world.engine.plugins().watched(&watch, namespace, name, exists.then(|| object(&body)));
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

/// Does what the scheduling thread does after slow steps.
fn search_slow(world: &mut World, namespace: &str, pod: Option<&str>) -> Vec<String> {
    let plugins = world.engine.take_slow_plugins();
    assert_eq!(plugins.len(), 1);

    let step = Step { namespace: namespace.into(), pod: pod.map(Into::into) };
    world.engine.isolate_slow_inputs(&plugins, &step, world.now);
    summarize(&run(&mut world.engine, world.now))
}

/// A pod on node `b` with this value in a label.
fn labelled(name: &str, value: &str) -> Value {
    let mut pod = on(pod("tenant", name), "b");
    pod["metadata"]["labels"]["x"] = json!(value);
    pod
}

#[test]
fn placed_pods_that_slow_down_another_namespace_are_isolated() {
    let large = format!("sluggish sluggish{}", " ".repeat(5000));
    let cases = [
        (vec![labelled("db", &"sluggish".repeat(5))], vec!["isolate db"]),
        (vec![labelled("db", &large), labelled("x", &large)], vec!["isolate db", "isolate x"]),
    ];
    for (placed, expected) in cases {
        let mut world = world(|_, _| None);
        for pod in &placed {
            submit(&mut world, pod);
        }
        submit(&mut world, &pod("neighbour", "first"));
        assert_eq!(search_slow(&mut world, "neighbour", Some("first")), expected);

        assert_eq!(submit(&mut world, &near("neighbour", "web", &json!({"app": "db"}))), ["bind web to b"]);
        assert!(world.engine.take_slow_plugins().is_empty());
    }
}

#[test]
fn nothing_is_isolated_for_a_slow_pod_or_for_the_number_of_ordinary_pods() {
    // The number of placed pods, the value of their label, and the pending pod.
    let cases = [
        (10, "sluggish".to_owned(), pod("neighbour", "web")),
        (1, "sluggish".repeat(5), pod("neighbour", "sluggish")),
        (1, "sluggish".repeat(5), pod("tenant", "own")),
    ];
    for (count, value, pending) in cases {
        let mut world = world(|_, _| None);
        for number in 0..count {
            submit(&mut world, &labelled(&format!("db-{number}"), &value));
        }
        submit(&mut world, &pending);

        let pending = object(&pending);
        assert!(search_slow(&mut world, pending.namespace(), Some(pending.uid())).is_empty());
    }
}

#[test]
fn an_object_that_is_slow_to_deliver_is_isolated() {
    let mut world = world(|_, _| None);
    set(&mut world, "configmaps", "tenant/good", json!({"data": {"a": "b"}}));
    set(&mut world, "configmaps", "tenant/bad", json!({"data": {"a": "bulky"}}));
    assert_eq!(search_slow(&mut world, "tenant", None), ["isolate bad"]);
}

#[test]
fn small_objects_that_fill_the_memory_do_not_stop_a_neighbour() {
    let faults: [Fault; 2] = [
        |inputs, _| (inputs.len() > 9_000_000).then_some(PluginError::MemoryLimit),
        |inputs, pod| {
            (inputs.len() > 9_000_000 && pod.contains("neighbour")).then_some(PluginError::MemoryLimit)
        },
    ];
    for fault in faults {
        let mut world = world(fault);
        let watch = world.engine.watches().into_iter().find(|watch| watch.resource == "configmaps").unwrap();
        for name in (0..6000).map(|number| format!("small-{number}")) {
            let small =
                json!({"metadata": {"namespace": "tenant", "name": name}, "data": {"a": "x".repeat(1500)}});
            world.engine.plugins().watched(&watch, "tenant", &name, Some(object(&small)));
        }
        world.engine.objects_changed(world.now);

        let actions = submit(&mut world, &near("neighbour", "web", &json!({"app": "ordinary-0"})));
        assert_eq!(actions[0], "bind web to a");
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

/// Creates a claim for one device of a class, and submits a pod that uses it.
fn claim_device(world: &mut World, name: &str, class: &str, status: &Value) -> String {
    let requests = json!([{"name": "r", "exactly": {"deviceClassName": class}}]);
    let claim = json!({"spec": {"devices": {"requests": requests}}, "status": status});
    set(world, "resourceclaims", &format!("tenant/{name}"), claim);

    let mut pod = pod("tenant", name);
    pod["spec"]["resourceClaims"] = json!([{"name": "c", "resourceClaimName": name}]);
    submit(world, &pod).concat()
}

#[test]
fn an_unreadable_claim_slice_or_class_stops_only_the_pods_that_need_it() {
    let mut world = World::new(plugins(&[]), &["a"]);
    let slice = |pool: &str, generation: i64, devices: Value| {
        let pool = json!({"name": pool, "generation": generation, "resourceSliceCount": 1});
        json!({"spec": {"driver": "d", "nodeName": "a", "pool": pool, "devices": devices}})
    };
    set(&mut world, "resourceslices", "/p", slice("p", 1, json!([{"name": "taken"}, {"name": "free"}])));
    set(&mut world, "resourceslices", "/old", slice("a", 1, json!([{"name": "outdated"}])));
    set(&mut world, "resourceslices", "/new", slice("a", 2, json!([{"name": "new", "capacity": 1}])));
    set(&mut world, "deviceclasses", "/any", json!({"spec": {}}));
    set(&mut world, "deviceclasses", "/broken", json!({"spec": {"selectors": 1}}));

    let result = json!({"driver": "d", "pool": "p", "device": "taken", "consumedCapacity": 1});
    let actions =
        claim_device(&mut world, "x", "any", &json!({"allocation": {"devices": {"results": [result]}}}));
    assert_eq!(actions, "", "the pod is kept out of the queue");

    let actions = claim_device(&mut world, "y", "broken", &json!({}));
    assert!(actions.contains("device class broken cannot be read"), "{actions}");

    let actions = claim_device(&mut world, "z", "any", &json!({}));
    assert!(actions.contains(r#""device":"free""#), "{actions}");
}

#[test]
fn a_pod_with_an_unreadable_submission_does_not_bypass_its_queue() {
    let mut queued = pod("tenant", "queued");
    queued["metadata"]["labels"][orlop_batch::JOB_LABEL] = json!("job");
    queued["metadata"]["annotations"][orlop_batch::SUBMISSION_ANNOTATION] = json!("{");

    let actions = submit(&mut World::new(plugins(&[]), &["a"]), &queued);
    assert!(matches!(&actions[..], [only] if only.contains("cannot be read")), "{actions:?}");
}
