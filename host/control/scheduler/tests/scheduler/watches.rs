//! What a plugin sees through its watches: the scheduler's own placements, and resources that are served late.

mod definitions;

use crate::batch::lab::{HOUR, Lab, MINUTE, job};
use crate::scripted::{add_node, object, on, pod, put, remove, run, summarize};
use crate::world::{World, plugins, replica};
use orlop_scheduler::columns::ColumnSet;
use orlop_scheduler::engine::{BindResult, Engine};
use orlop_scheduler::framework::{
    Call, Delta, Descriptor, EventSet, Explanation, Hooks, Normalize, ObjectChange, PluginError, Prepared,
    Reason, Reply, Rows, SchedulerPlugin, Stale, Supervised, Synced,
};
use orlop_scheduler::objects::WatchKey;
use orlop_scheduler::profile::{Enabled, Profile};
use orlop_scheduler::queue::Backoff;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The node of each watched object, by its name. It is empty for an object without one.
type Seen = Arc<Mutex<BTreeMap<String, String>>>;

/// Rejects a node that two watched objects name in `spec.nodeName`. The node in slot 0 must be `n0`, and so on.
struct Limit {
    descriptor: Descriptor,
    seen: Seen,
    slots: u32,
}

fn limit(watch: &Value, seen: &Seen) -> Enabled {
    let descriptor = Descriptor {
        name: "Limit".into(),
        hooks: Hooks::FILTER,
        columns: ColumnSet::NONE,
        only_changed_columns: false,
        row_by_row: false,
        pod_fields: vec![],
        placed_pod_fields: vec![],
        pod_dependency: Default::default(),
        watches: vec![serde_json::from_value(watch.clone()).unwrap()],
        normalize: Normalize::None,
        events: EventSet::OBJECTS,
    };
    Enabled::new(Box::new(Limit { descriptor, seen: seen.clone(), slots: 0 }))
}

impl Supervised for Limit {
    fn user(&self) -> &str {
        "system:plugin:limit"
    }
}

impl SchedulerPlugin for Limit {
    fn descriptor(&self) -> &Descriptor {
        &self.descriptor
    }
    fn reset(&mut self) -> Result<(), PluginError> {
        Ok(())
    }
    fn sync(&mut self, delta: &Delta) -> Result<Synced, PluginError> {
        self.slots = delta.slots;
        Ok(Synced::default())
    }
    fn objects(&mut self, full: bool, changes: &[ObjectChange]) -> Result<Stale, PluginError> {
        let mut seen = self.seen.lock().unwrap();
        if full {
            seen.clear();
        }

        for change in changes {
            seen.remove(&*change.name);
            if let Ok(object) = serde_json::from_slice::<Value>(&change.object) {
                let node = object["spec"]["nodeName"].as_str().unwrap_or_default();
                seen.insert(change.name.to_string(), node.to_owned());
            }
        }
        Ok(Stale::Everything)
    }
    fn prepare(&mut self, _: u32, _: &[u8]) -> Result<Prepared, PluginError> {
        Ok(Prepared::default())
    }
    fn release(&mut self, _: u32) -> Result<(), PluginError> {
        Ok(())
    }
    fn filter(&mut self, _: u32, rows: Rows<'_>) -> Result<Vec<u64>, PluginError> {
        let slots = match rows {
            Rows::All => (0..self.slots).collect(),
            Rows::Some(slots) => slots.to_vec(),
        };
        let seen = self.seen.lock().unwrap();
        let fits = |slot: &u32| seen.values().filter(|node| **node == format!("n{slot}")).count() < 2;
        Ok(vec![slots.iter().enumerate().map(|(at, slot)| u64::from(fits(slot)) << at).sum()])
    }
    fn explain(&mut self, _: u32, rows: &[u32]) -> Result<Explanation, PluginError> {
        let reasons = vec![Reason { text: "node(s) are full".into(), unresolvable: true }];
        Ok(Explanation { reasons, offsets: (0..=rows.len() as u32).collect(), refs: vec![0; rows.len()] })
    }
    fn score(&mut self, _: u32, _: Rows<'_>) -> Result<Vec<u8>, PluginError> {
        unreachable!("not declared")
    }
    fn score_raw(&mut self, _: u32, _: Rows<'_>) -> Result<Vec<i64>, PluginError> {
        unreachable!("not declared")
    }
    fn normalize(&mut self, _: u32, _: &[u64], _: &[i64]) -> Result<Vec<u8>, PluginError> {
        unreachable!("not declared")
    }
    fn overlay(&mut self, _: u32, _: &Delta) -> Result<Vec<u64>, PluginError> {
        unreachable!("not declared")
    }
    fn call(&mut self, call: Call<'_>) -> Result<Reply, PluginError> {
        Err(call.undeclared())
    }
}

fn all_pods() -> Value {
    json!({"apiVersion": "v1", "resource": "pods", "fields": ["spec.nodeName"]})
}

fn permit(engine: &mut Engine) -> WatchKey {
    let watch = engine.watches().into_iter().find(|watch| watch.resource == "pods").unwrap();
    engine.plugins().watch_permitted(&watch, true);
    watch
}

/// An engine with the node `n0`, whose plugin's watch delivers only what the test tells it to.
struct Fixture {
    engine: Engine,
    watch: WatchKey,
    seen: Seen,
    now: Instant,
}

impl Fixture {
    fn new(watch: &Value) -> Self {
        let seen = Seen::default();
        let mut engine = Engine::new(vec![profile(watch, &seen)], Backoff::default(), 1);
        add_node(&mut engine, "n0", "10");
        Self { watch: permit(&mut engine), engine, seen, now: Instant::now() }
    }

    /// Returns the bindings.
    fn submit(&mut self, pods: &[Value]) -> Vec<String> {
        pods.iter().for_each(|pod| put(&mut self.engine, pod, self.now));
        let actions = summarize(&run(&mut self.engine, self.now));
        actions.into_iter().filter(|action| action.starts_with("bind")).collect()
    }

    fn deliver(&mut self, name: &str, pod: Option<&Value>) {
        self.engine.plugins().watched(&self.watch, "ns", name, pod.map(object));
    }

    /// Returns `pod:node` for each pod that the plugin sees.
    fn seen(&mut self) -> Vec<String> {
        self.engine.objects_changed(self.now);
        self.seen.lock().unwrap().iter().map(|(name, node)| format!("{name}:{node}")).collect()
    }
}

fn profile(watch: &Value, seen: &Seen) -> Profile {
    Profile::new(
        "default-scheduler".to_owned(),
        plugins(&[]).into_iter().chain([limit(watch, seen)]).collect(),
    )
}

fn small(name: &str) -> Value {
    pod(name, "1", 0)
}

fn labelled(name: &str, app: &str, version: u32) -> Value {
    let mut pod = small(name);
    pod["metadata"]["labels"] = json!({"app": app});
    pod["metadata"]["resourceVersion"] = version.to_string().into();
    pod
}

#[test]
fn each_pod_of_a_burst_sees_the_earlier_ones() {
    let mut f = Fixture::new(&all_pods());
    f.deliver("a", Some(&small("a")));
    assert_eq!(f.submit(&["a", "b", "c"].map(small)), ["bind a to n0", "bind b to n0"]);

    // The scheduler's informer is ahead of the plugin's, which still reports the pod as pending.
    f.submit(&[on(small("b"), "n0")]);
    f.deliver("b", Some(&small("b")));
    assert_eq!(f.seen(), ["a:n0", "b:n0"]);
}

#[test]
fn an_undone_placement_disappears_and_wakes_waiting_pods() {
    let mut f = Fixture::new(&all_pods());
    f.deliver("a", Some(&small("a")));
    f.submit(&["a", "b", "c"].map(small));

    remove(&mut f.engine, "b", f.now);
    f.now += Duration::from_secs(20);
    assert_eq!(f.submit(&[]), ["bind c to n0"]);

    f.engine.bound(&"uid-a".into(), "n0", BindResult::Failed("unavailable".into()), f.now);
    assert_eq!(f.seen(), ["a:", "c:n0"]);
}

#[test]
fn the_watch_takes_over_once_it_has_caught_up() {
    let mut f = Fixture::new(&all_pods());
    f.submit(&["a", "b"].map(small));

    f.deliver("a", Some(&on(small("a"), "elsewhere")));
    f.deliver("b", Some(&on(small("b"), "n0")));
    f.deliver("b", None);
    assert_eq!(f.seen(), ["a:elsewhere"]);
}

#[test]
fn an_earlier_pod_with_the_same_name_hides_no_placement() {
    let mut f = Fixture::new(&all_pods());
    let mut earlier = on(labelled("a", "web", 1), "elsewhere");
    earlier["metadata"]["uid"] = "earlier".into();

    f.submit(&[labelled("a", "web", 5)]);
    f.deliver("a", Some(&earlier));
    assert_eq!(f.seen(), ["a:n0"]);
    f.deliver("a", None);
    assert_eq!(f.seen(), ["a:n0"]);
}

#[test]
fn a_watch_shows_only_the_placements_that_it_would_deliver() {
    let mut f = Fixture::new(&json!({"apiVersion": "v1", "resource": "pods", "namespace": "other"}));
    f.submit(&[small("a")]);
    assert!(f.seen().is_empty());

    let mut f = Fixture::new(&json!({"apiVersion": "v1", "resource": "pods", "labelSelector": "app=web"}));
    f.submit(&[labelled("a", "web", 1), labelled("b", "db", 2)]);
    assert_eq!(f.seen(), ["a:n0"]);
    f.submit(&[labelled("a", "db", 3), labelled("b", "web", 4)]);
    assert_eq!(f.seen(), ["b:n0"]);

    f.engine.plugins().watch_permitted(&f.watch, false);
    assert!(f.seen().is_empty());
}

#[test]
fn a_new_watch_shows_the_pods_that_are_already_assumed_once_it_is_permitted() {
    let mut f = Fixture::new(&json!({"apiVersion": "v1", "resource": "pods", "namespace": "other"}));
    f.submit(&[small("a")]);

    f.engine.set_profiles(vec![profile(&all_pods(), &f.seen)], Backoff::default(), f.now);
    assert!(f.seen().is_empty());
    permit(&mut f.engine);
    assert_eq!(f.seen(), ["a:n0"]);
}

#[test]
fn a_planner_s_trial_placements_count() {
    let seen = Seen::default();
    let shared = seen.clone();
    let mut lab = Lab::with_plugins(2, move || vec![limit(&all_pods(), &shared)]);
    permit(&mut lab.engine);

    lab.submit("large", job(5, 1, HOUR));
    lab.pass(MINUTE);
    assert!(lab.nodes_of("large").is_empty());

    lab.submit("fits", job(4, 1, HOUR));
    lab.pass(MINUTE);
    assert_eq!(lab.nodes_of("fits"), ["n0", "n0", "n1", "n1"]);
    let now = lab.instant();
    lab.engine.objects_changed(now);
    assert_eq!(seen.lock().unwrap().len(), 4);
}

#[test]
fn a_pod_does_not_count_against_itself_in_rebalancing() {
    let moves = |count: usize| {
        let seen = Seen::default();
        let all = plugins(&[("Rebalancer", 1, json!({"fixViolationsOf": ["Limit"]}))])
            .into_iter()
            .chain([limit(&all_pods(), &seen)]);
        let mut world = World::new(all.collect(), &["n0", "n1"]);
        let watch = permit(&mut world.engine);
        world.replaces_pods = false;
        world.stops_pods = false;

        for _ in 0..count {
            let name = world.create(replica("web", 0.1), Some("n0"));
            world.engine.plugins().watched(&watch, "ns", &name, Some(object(&world.pods[&name])));
        }
        world.pass(3600);
        world.messages.iter().filter(|message| message.contains("no longer satisfies Limit")).count()
    };
    assert_eq!((moves(2), moves(3)), (0, 1));
}
