//! Which changes of watched objects bring waiting pods back, and what the others cost.

use crate::scripted::{add_node, object, on, pod, put, remove, run, summarize};
use orlop_native_plugins::Builtin;
use orlop_scheduler::engine::{Action, BindResult, Engine};
use orlop_scheduler::framework::{
    Call, Delta, Descriptor, Explanation, Hooks, ObjectChange, PluginError, PluginFactory, Prepared, Reason,
    Reply, Rows, SchedulerPlugin, Stale, Supervised, Synced,
};
use orlop_scheduler::profile::{Enabled, Profile};
use orlop_scheduler::queue::Backoff;
use orlop_scheduler::reuse::{Lookup, Path, Reusing, Traced};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// How the host can reuse a rule's results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tracing {
    None,
    Reads,
    Lookups,
}

const TRACINGS: [Tracing; 3] = [Tracing::None, Tracing::Reads, Tracing::Lookups];

/// Rejects the nodes that are booked for another team. A booking is named after its node's slot.
struct Bookings {
    descriptor: Descriptor,
    tracing: Tracing,
    slots: u32,
    bookings: HashMap<String, Value>,
    teams: HashMap<u32, Value>,
    lookups: Vec<Lookup>,
    evaluations: Arc<AtomicUsize>,
}

impl Bookings {
    fn passes(&mut self, class: u32, rows: &[u32]) -> Vec<u64> {
        self.evaluations.fetch_add(rows.len(), Ordering::Relaxed);
        let mut mask = vec![0; rows.len().div_ceil(64)];
        for (position, slot) in (0..).zip(rows) {
            let name = slot.to_string();
            let passes = self.bookings.get(&name).is_none_or(|booking| booking["team"] == self.teams[&class]);
            mask[position as usize / 64] |= u64::from(passes) << (position % 64);
            self.lookups.push(Lookup { position, watch: 0, namespace: String::new(), name });
        }
        mask
    }
}

impl Supervised for Bookings {}

impl Traced for Bookings {
    fn reads(&mut self, _: u32) -> Result<Vec<Path>, PluginError> {
        let paths = ["node.name", "node.requested", "pod.metadata.labels.team"];
        let has_overlay = self.descriptor.hooks.has(Hooks::OVERLAY);
        let paths = paths.into_iter().filter(|path| has_overlay || *path != "node.requested");
        Ok(paths.map(|path| path.split('.').map(str::to_owned).collect()).collect())
    }

    fn take_lookups(&mut self) -> Option<Vec<Lookup>> {
        Some(std::mem::take(&mut self.lookups)).filter(|_| self.tracing == Tracing::Lookups)
    }
}

impl SchedulerPlugin for Bookings {
    fn descriptor(&self) -> &Descriptor {
        &self.descriptor
    }
    fn reset(&mut self) -> Result<(), PluginError> {
        unreachable!("it never fails")
    }
    fn sync(&mut self, delta: &Delta) -> Result<Synced, PluginError> {
        self.slots = delta.slots;
        Ok(Synced::default())
    }
    fn prepare(&mut self, class: u32, pod: &[u8]) -> Result<Prepared, PluginError> {
        let pod: Value = serde_json::from_slice(pod).unwrap();
        self.teams.insert(class, pod["metadata"]["labels"]["team"].clone());
        Ok(Prepared::default())
    }
    fn release(&mut self, class: u32) -> Result<(), PluginError> {
        self.teams.remove(&class);
        Ok(())
    }
    fn filter(&mut self, class: u32, rows: Rows<'_>) -> Result<Vec<u64>, PluginError> {
        Ok(match rows {
            Rows::All => self.passes(class, &(0..self.slots).collect::<Vec<_>>()),
            Rows::Some(rows) => self.passes(class, rows),
        })
    }
    fn explain(&mut self, class: u32, rows: &[u32]) -> Result<Explanation, PluginError> {
        self.passes(class, rows);
        let unresolvable = !self.descriptor.hooks.has(Hooks::OVERLAY);
        let reasons = vec![Reason { text: "node(s) are booked".to_owned(), unresolvable }];
        Ok(Explanation { reasons, offsets: (0..=rows.len() as u32).collect(), refs: vec![0; rows.len()] })
    }
    fn overlay(&mut self, class: u32, delta: &Delta) -> Result<Vec<u64>, PluginError> {
        Ok(self.passes(class, &delta.rows))
    }
    fn objects(&mut self, _: bool, changes: &[ObjectChange]) -> Result<Stale, PluginError> {
        for change in changes {
            match serde_json::from_slice(&change.object) {
                Ok(booking) => self.bookings.insert(change.name.to_string(), booking),
                Err(_) => self.bookings.remove(&*change.name),
            };
        }
        Ok(Stale::Everything)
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
    fn call(&mut self, call: Call<'_>) -> Result<Reply, PluginError> {
        Err(call.undeclared())
    }
}

/// Nodes of 4 CPUs that are named after their slots, in virtual time.
struct Cluster {
    engine: Engine,
    now: Instant,
    evaluations: Arc<AtomicUsize>,
    updates: u32,
}

impl Cluster {
    /// `position` is that of the rule among the filters, where 1 is after NodeResourcesFit.
    fn new(nodes: u32, tracing: Tracing, hooks: &[&str], position: usize) -> Self {
        let section = json!({
            "hooks": hooks, "columns": ["node.name"], "podFields": ["metadata.labels"],
            "watches": [{"apiVersion": "example.org/v1", "resource": "bookings"}],
        });
        let evaluations = Arc::<AtomicUsize>::default();
        let rule = Bookings {
            descriptor: Descriptor::from_manifest("Bookings", &section).unwrap(),
            tracing,
            slots: 0,
            bookings: HashMap::new(),
            teams: HashMap::new(),
            lookups: Vec::new(),
            evaluations: evaluations.clone(),
        };
        let rule: Box<dyn SchedulerPlugin> =
            if tracing == Tracing::None { Box::new(rule) } else { Box::new(Reusing::new(rule)) };

        let plugins = ["NodeResourcesFit", "PrioritySort", "DefaultPreemption"];
        let mut plugins =
            Vec::from(plugins.map(|name| Enabled::new(Builtin.open(name, &json!({})).unwrap())));
        plugins.insert(position, Enabled::new(rule));
        let mut engine =
            Engine::new(vec![Profile::new("default-scheduler".into(), plugins)], Backoff::default(), 7);
        (0..nodes).for_each(|node| add_node(&mut engine, &node.to_string(), "4"));
        Self { engine, now: Instant::now(), evaluations, updates: 0 }
    }

    fn book(&mut self, node: u32, team: Option<&str>) {
        self.updates += 1;
        let name = node.to_string();
        let booking = team
            .map(|team| object(&json!({"metadata": {"name": name}, "team": team, "update": self.updates})));
        let watch = self.engine.watches().pop_first().unwrap();
        self.engine.plugins().watched(&watch, "", &name, booking);
        self.engine.objects_changed(self.now);
    }

    fn put(&mut self, pod: &Value) {
        put(&mut self.engine, pod, self.now);
    }

    /// Lets time pass. The engine runs now, and then only when it requests a wakeup.
    fn pass(&mut self, seconds: u64) -> Vec<Action> {
        let end = self.now + Duration::from_secs(seconds);
        let mut actions = run(&mut self.engine, self.now);
        while let Some(at) = self.engine.next_wakeup().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            actions.extend(run(&mut self.engine, self.now));
        }
        self.now = end;
        actions
    }

    fn take_evaluations(&self) -> usize {
        self.evaluations.swap(0, Ordering::Relaxed)
    }
}

fn of_team(mut pod: Value, team: &str) -> Value {
    pod["metadata"]["labels"] = json!({"team": team});
    pod
}

fn attempts(actions: &[Action]) -> usize {
    actions.iter().filter(|a| matches!(a, Action::Event { reason: "FailedScheduling", .. })).count()
}

fn evicts(actions: &[Action]) -> bool {
    actions.iter().any(|action| matches!(action, Action::Evict { .. }))
}

#[test]
fn the_end_of_a_booking_retries_preemption() {
    for tracing in TRACINGS {
        for (hooks, position) in
            [&["filter"][..], &["filter", "overlay"]].into_iter().flat_map(|it| [(it, 0), (it, 1)])
        {
            let mut cluster = Cluster::new(1, tracing, hooks, position);
            cluster.book(0, Some("red"));
            cluster.put(&on(pod("filler", "4", 0), "0"));
            cluster.put(&of_team(pod("urgent", "1", 100), "blue"));
            assert!(!evicts(&cluster.pass(20)));

            cluster.book(0, None);
            assert!(evicts(&cluster.pass(0)), "{tracing:?} {hooks:?} {position}");
        }
    }
}

#[test]
fn an_update_that_changes_no_result_starts_no_search() {
    for tracing in TRACINGS {
        let mut cluster = Cluster::new(2, tracing, &["filter"], 1);
        cluster.book(0, Some("red"));
        cluster.put(&on(pod("filler", "4", 0), "0"));
        cluster.put(&on(pod("important", "4", 200), "1"));
        cluster.put(&of_team(pod("urgent", "1", 100), "blue"));
        cluster.pass(20);

        for (node, team) in [(0, "red"), (0, "green"), (1, "blue"), (7, "red")] {
            cluster.book(node, Some(team));
            assert_eq!(attempts(&cluster.pass(20)), 0, "{tracing:?}");
        }
    }
}

#[test]
fn the_backoff_limits_the_searches_for_a_rule_that_depends_on_the_victims() {
    let mut cluster = Cluster::new(1, Tracing::Lookups, &["filter", "overlay"], 1);
    cluster.book(0, Some("red"));
    cluster.put(&on(pod("filler", "4", 0), "0"));
    cluster.put(&of_team(pod("urgent", "1", 100), "blue"));
    cluster.pass(20);
    cluster.book(0, Some("red"));
    cluster.pass(20);

    cluster.book(7, Some("red"));
    assert_eq!(attempts(&cluster.pass(20)), 0, "no result has looked it up");

    let mut searches = 0;
    for _ in 0..100 {
        cluster.book(0, Some("red"));
        searches += attempts(&cluster.pass(1));
    }
    assert!((10..=13).contains(&searches), "{searches}");

    remove(&mut cluster.engine, "filler", cluster.now);
    cluster.book(0, None);
    assert_eq!(summarize(&cluster.pass(0)), ["bind urgent to 0"], "a free node ends the backoff");
}

#[test]
fn an_update_costs_one_evaluation_however_many_different_pods_wait() {
    let mut cluster = Cluster::new(50, Tracing::Lookups, &["filter"], 1);
    (0..50).for_each(|node| cluster.book(node, Some("red")));
    for n in 1..=200 {
        cluster.put(&of_team(pod(&format!("job-{n}"), &format!("{n}m"), 0), "blue"));
    }
    cluster.pass(1);
    cluster.book(0, Some("red"));
    cluster.pass(1);
    cluster.take_evaluations();

    for node in 0..50 {
        cluster.book(node, Some("green"));
        assert_eq!((attempts(&cluster.pass(1)), cluster.take_evaluations()), (0, 1));
    }

    cluster.book(3, None);
    assert!(summarize(&cluster.pass(0)).contains(&"bind job-1 to 3".to_owned()));
}

#[test]
fn a_withdrawn_nomination_retries_preemption() {
    let mut cluster = Cluster::new(1, Tracing::Lookups, &["filter"], 1);
    cluster.put(&on(pod("filler", "4", 0), "0"));
    cluster.put(&pod("first", "4", 100));
    cluster.pass(0);
    cluster.put(&pod("second", "3", 50));
    let is_nominated = |actions: &[Action]| summarize(actions).iter().any(|action| action.ends_with("[0]"));
    assert!(!is_nominated(&cluster.pass(20)));

    remove(&mut cluster.engine, "first", cluster.now);
    assert!(is_nominated(&cluster.pass(0)));
}

#[test]
fn no_pod_keeps_waiting_that_fits_or_could_preempt() {
    const NODES: u32 = 4;
    const TEAMS: [&str; 3] = ["red", "green", "blue"];

    for seed in 0..24 {
        let mut random = StdRng::seed_from_u64(seed);
        let hooks = if seed / 3 % 2 == 0 { &["filter"][..] } else { &["filter", "overlay"] };
        let mut cluster = Cluster::new(NODES, TRACINGS[seed as usize % 3], hooks, seed as usize / 6 % 2);
        let mut bookings = [Some("nobody"); NODES as usize];
        (0..NODES).for_each(|node| cluster.book(node, Some("nobody")));

        // Each pod needs a whole node. There are more classes than stay open.
        let mut waiting = BTreeMap::new();
        let mut running: BTreeMap<usize, Value> = BTreeMap::new();
        for n in 0..if seed < 12 { 100 } else { 30 } {
            let name = format!("p{n}");
            let team = TEAMS[random.random_range(0..3)];
            let pod = of_team(pod(&name, &format!("{}m", 3000 + n), random.random_range(0..3)), team);
            cluster.put(&pod);
            waiting.insert(name, pod);
        }

        for step in 0..40 {
            let node = random.random_range(0..NODES);
            if random.random_bool(0.7) {
                let team = TEAMS.get(random.random_range(0..5)).copied().or(Some("nobody"));
                bookings[node as usize] = team.filter(|_| random.random_bool(0.9));
                cluster.book(node, bookings[node as usize]);
            } else if let Some(pod) = running.remove(&(node as usize)) {
                remove(&mut cluster.engine, pod["metadata"]["name"].as_str().unwrap(), cluster.now);
            }
            if step % 4 == 0 {
                let filler =
                    on(pod(&format!("filler-{step}"), "4", random.random_range(0..3)), &node.to_string());
                running.entry(node as usize).or_insert_with(|| {
                    cluster.put(&filler);
                    filler
                });
            }

            let mut actions = cluster.pass(10);
            while !actions.is_empty() {
                for action in actions {
                    match action {
                        Action::Bind { pod, node } => {
                            let placed = on(waiting.remove(&*pod.name).unwrap(), &node);
                            let booking = bookings[node.parse::<usize>().unwrap()];
                            assert!(booking.is_none_or(|team| placed["metadata"]["labels"]["team"] == team));
                            cluster.engine.bound(&pod.uid, &node, BindResult::Bound, cluster.now);
                            cluster.put(&placed);
                            running.insert(node.parse().unwrap(), placed);
                        }
                        Action::Evict { pod, .. } => {
                            running.retain(|_, running| running["metadata"]["name"] != *pod.name);
                            remove(&mut cluster.engine, &pod.name, cluster.now);
                        }
                        _ => {}
                    }
                }
                actions = cluster.pass(0);
            }

            let priority = |pod: &Value| pod["spec"]["priority"].as_i64();
            for (name, pod) in &waiting {
                let is_usable = |(node, booking): (usize, &Option<&str>)| {
                    booking.is_none_or(|team| pod["metadata"]["labels"]["team"] == team)
                        && running.get(&node).is_none_or(|other| priority(other) < priority(pod))
                };
                assert!(!bookings.iter().enumerate().any(is_usable), "seed {seed}, step {step}: {name}");
            }
        }
    }
}
