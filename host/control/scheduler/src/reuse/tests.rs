use super::*;
use crate::columns::ColumnSet;
use crate::objects::WatchKey;
use crate::profile::{Enabled, Profile};
use crate::table::{Footprint, MirrorState, NodeFacts, NodeTable};
use orlop_apimachinery::Object;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::json;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Instant;

const KEYS: [&str; 4] = ["a", "b", "c", "d"];
const OBJECTS: u64 = 6;

/// What a rule can read, and how often it was called.
#[derive(Default)]
struct World {
    nodes: Vec<Option<Value>>,
    objects: BTreeMap<String, u64>,
    calls: usize,
}

/// A function whose next read depends on its seed and on all values that it has read.
struct Rule {
    descriptor: Descriptor,
    program: Program,
    world: Arc<Mutex<World>>,
    /// The pod, the result of `prepare`, and the reads.
    classes: HashMap<u32, (Value, u64, Vec<Path>)>,
    lookups: Vec<Lookup>,
}

#[derive(Default)]
struct Trace {
    reads: Vec<Path>,
    /// The names of the objects, or an empty one for a list.
    names: Vec<String>,
}

impl Trace {
    fn lookups(self, position: usize) -> impl Iterator<Item = Lookup> {
        let position = position as u32;
        self.names.into_iter().map(move |name| Lookup { position, watch: 0, namespace: String::new(), name })
    }
}

#[derive(Clone)]
struct Program {
    seed: u64,
    /// `get` looks up an object whose name depends on the earlier steps, and `list` reads all objects.
    paths: Vec<Path>,
    steps: usize,
}

impl Program {
    /// Every fourth rule cannot report its lookups.
    const fn reports_lookups(&self) -> bool {
        self.seed % 4 != 3
    }

    const fn prepare_looks_up(&self) -> bool {
        self.seed % 7 == 6
    }

    fn prepare(&self, world: &World, trace: &mut Trace) -> u64 {
        if !self.prepare_looks_up() {
            return 0;
        }
        trace.names.push("0".to_owned());
        world.objects.get("0").copied().unwrap_or(0)
    }

    fn run(&self, start: (&str, u64), pod: &Value, slot: Slot, world: &World, trace: &mut Trace) -> u64 {
        let input = json!({ "pod": pod, "node": world.nodes[slot as usize].as_ref().unwrap() });
        let mut state = DefaultHasher::new();
        (self.seed, start).hash(&mut state);

        for _ in 0..self.steps {
            let path = &self.paths[state.finish() as usize % self.paths.len()];
            match path[0].as_str() {
                "get" => {
                    let name = ((state.finish() >> 32) % OBJECTS).to_string();
                    world.objects.get(&name).hash(&mut state);
                    trace.names.push(name);
                }
                "list" => {
                    world.objects.hash(&mut state);
                    trace.names.push(String::new());
                }
                _ => {
                    trace.reads.push(path.clone());
                    path.iter().fold(&input, |at, key| &at[key]).to_string().hash(&mut state);
                }
            }
        }
        state.finish()
    }

    fn expected(&self, hook: &str, pod: &Value, slot: Slot, world: &World) -> u64 {
        let trace = &mut Trace::default();
        self.run((hook, self.prepare(world, trace)), pod, slot, world, trace)
    }
}

impl Rule {
    fn new(descriptor: Descriptor, program: Program, world: Arc<Mutex<World>>) -> Self {
        Self { descriptor, program, world, classes: HashMap::new(), lookups: Vec::new() }
    }

    fn run(&mut self, hook: &str, class: u32, rows: Rows<'_>) -> Vec<u64> {
        let Rows::Some(rows) = rows else { panic!("the cache always lists its rows") };
        let (pod, prepared, reads) = self.classes.get_mut(&class).unwrap();
        let world = &mut *self.world.lock();
        world.calls += rows.len();

        let run = |(position, slot): (usize, &Slot)| {
            let mut trace = Trace::default();
            let result = self.program.run((hook, *prepared), pod, *slot, world, &mut trace);
            reads.append(&mut trace.reads);
            self.lookups.extend(trace.lookups(position));
            result
        };
        rows.iter().enumerate().map(run).collect()
    }
}

impl Supervised for Rule {}

impl Traced for Rule {
    fn reads(&mut self, class: u32) -> Result<Vec<Path>, PluginError> {
        Ok(self.classes[&class].2.clone())
    }

    fn take_lookups(&mut self) -> Option<Vec<Lookup>> {
        Some(std::mem::take(&mut self.lookups)).filter(|_| self.program.reports_lookups())
    }
}

impl SchedulerPlugin for Rule {
    fn descriptor(&self) -> &Descriptor {
        &self.descriptor
    }

    fn reset(&mut self) -> Result<(), PluginError> {
        Ok(())
    }

    fn sync(&mut self, _: &Delta) -> Result<Synced, PluginError> {
        Ok(Synced::default())
    }

    fn prepare(&mut self, class: u32, pod: &[u8]) -> Result<Prepared, PluginError> {
        let mut trace = Trace::default();
        let prepared = self.program.prepare(&self.world.lock(), &mut trace);
        self.classes.insert(class, (serde_json::from_slice(pod).unwrap(), prepared, Vec::new()));
        self.lookups.extend(trace.lookups(0));
        Ok(Prepared { reads_objects: true, ..Prepared::default() })
    }

    fn release(&mut self, class: u32) -> Result<(), PluginError> {
        self.classes.remove(&class);
        Ok(())
    }

    fn filter(&mut self, class: u32, rows: Rows<'_>) -> Result<Vec<u64>, PluginError> {
        let results = self.run("filter", class, rows);
        let word = |results: &[u64]| results.iter().rev().fold(0, |word, result| word << 1 | result & 1);
        Ok(results.chunks(64).map(word).collect())
    }

    fn score(&mut self, class: u32, rows: Rows<'_>) -> Result<Vec<u8>, PluginError> {
        Ok(self.run("score", class, rows).into_iter().map(|result| (result % 101) as u8).collect())
    }

    fn explain(&mut self, class: u32, rows: &[u32]) -> Result<Explanation, PluginError> {
        let reason = |result: u64| Reason { text: result.to_string(), unresolvable: true };
        let count = rows.len() as u32;
        let reasons = self.run("filter", class, Rows::Some(rows)).into_iter().map(reason).collect();
        Ok(Explanation { reasons, offsets: (0..=count).collect(), refs: (0..count).collect() })
    }

    fn objects(&mut self, _: bool, _: &[ObjectChange]) -> Result<Stale, PluginError> {
        Ok(Stale::Everything)
    }

    fn score_raw(&mut self, _: u32, _: Rows<'_>) -> Result<Vec<i64>, PluginError> {
        unreachable!()
    }

    fn normalize(&mut self, _: u32, _: &[u64], _: &[i64]) -> Result<Vec<u8>, PluginError> {
        unreachable!()
    }

    fn overlay(&mut self, _: u32, _: &Delta) -> Result<Vec<u64>, PluginError> {
        unreachable!()
    }

    fn call(&mut self, _: Call<'_>) -> Result<Reply, PluginError> {
        unreachable!()
    }
}

struct Cluster {
    plugin: Reusing<Rule>,
    world: Arc<Mutex<World>>,
    table: NodeTable,
    columns: ColumnSet,
    mirror: MirrorState,
    placed: Vec<(Slot, Footprint)>,
}

impl Cluster {
    fn new(program: Program) -> Self {
        let columns = ["node.name", "node.labels", "node.unschedulable", "allocatable.cpu", "node.pods"];
        let section = json!({
            "hooks": ["filter", "score"], "columns": columns, "podFields": ["labels"], "placedPodFields": ["labels"],
            "watches": [{ "apiVersion": "v1", "resource": "things" }],
        });
        let descriptor = Descriptor::from_manifest("Rule", &section).unwrap();
        let world = Arc::<Mutex<World>>::default();
        let mut table = NodeTable::new();
        table.placed_mut().read(descriptor.placed_pod_fields.clone());

        Self {
            columns: descriptor.columns,
            mirror: MirrorState::of(&descriptor),
            plugin: Reusing::new(Rule::new(descriptor, program, world.clone())),
            world,
            table,
            placed: Vec::new(),
        }
    }

    fn set_node(&mut self, name: &str, labels: &Value, cpu: u32, is_cordoned: bool) {
        let node = json!({
            "metadata": { "name": name, "labels": labels },
            "spec": { "unschedulable": is_cordoned },
            "status": { "allocatable": { "cpu": cpu.to_string() } },
        });
        self.table.set_node(name, &NodeFacts::from_value(&node).unwrap());

        let nodes = &mut self.world.lock().nodes;
        nodes.resize(self.table.slots() as usize, None);
        let known = &mut nodes[self.table.slot(name).unwrap() as usize];
        let pods = known.as_ref().map_or(json!([]), |node| node["pods"].clone());
        *known = Some(
            json!({ "name": name, "labels": labels, "allocatable": cpu, "unschedulable": is_cordoned, "pods": pods }),
        );
    }

    fn place_pod(&mut self, name: &str, app: u32) {
        let Some(slot) = self.table.slot(name) else { return };
        let pod = json!({ "labels": { "app": app.to_string() } });
        let footprint = Footprint { placed: self.table.placed_mut().intern(&pod), ..Footprint::default() };
        self.table.add_pod_at(slot, &footprint);
        self.placed.push((slot, footprint));

        let nodes = &mut self.world.lock().nodes;
        let pods = nodes[slot as usize].as_mut().unwrap()["pods"].as_array_mut().unwrap();
        pods.push(pod);
        // A mirror does not keep the order of placement.
        pods.sort_by_key(Value::to_string);
    }

    fn drain(&mut self, name: &str) {
        let Some(slot) = self.table.slot(name) else { return };
        for (_, footprint) in self.placed.extract_if(.., |(of, _)| *of == slot) {
            self.table.remove_pod(slot, &footprint);
        }
        self.world.lock().nodes[slot as usize].as_mut().unwrap()["pods"] = json!([]);
    }

    /// Changes or deletes an object, for the cluster's plugin and for its profiles.
    fn set_object(&mut self, name: &str, value: Option<u64>) -> Stale {
        match value {
            Some(value) => self.world.lock().objects.insert(name.to_owned(), value),
            None => self.world.lock().objects.remove(name),
        };

        let object = |value| json!({ "metadata": { "name": name }, "value": value });
        let object = value.map(|value| Arc::new(Object::from_value(&object(value)).unwrap()));
        let watch = WatchKey::new(&"".into(), &self.plugin.descriptor().watches[0]);
        self.table.objects_mut().change(&watch, "", name, object);

        let change = ObjectChange { watch: 0, namespace: "".into(), name: name.into(), object: [].into() };
        self.plugin.objects(false, &[change]).unwrap()
    }

    fn remove_node(&mut self, name: &str) {
        self.drain(name);
        if let Some(slot) = self.table.slot(name) {
            self.world.lock().nodes[slot as usize] = None;
        }
        self.table.remove_node(name);
    }

    /// Returns a profile with another instance of the rule. It is called for all nodes unless it has a user.
    fn profile(&self, user: &str, percentage: u32) -> Profile {
        let Rule { descriptor, program, world, .. } = &self.plugin.plugin;
        let rule = Rule::new(descriptor.clone(), program.clone(), world.clone());
        let enabled = Enabled { user: user.into(), ..Enabled::new(Box::new(Reusing::new(rule))) };
        Profile::new(String::new(), vec![enabled]).with_sampling(Some(percentage))
    }

    fn sync(&mut self) {
        if let Some(delta) = self.table.delta(self.columns, &mut self.mirror) {
            self.plugin.sync(&delta).unwrap();
        }
    }
}

fn path(text: &str) -> Path {
    text.split('.').map(str::to_owned).collect()
}

fn labels(random: &mut StdRng) -> Value {
    let label = |key: &&str| {
        random.random_bool(0.7).then(|| (key.to_string(), random.random_range(0..2).to_string()))
    };
    KEYS.iter().filter_map(label).collect()
}

#[test]
fn results_equal_those_of_calling_a_seeded_rule_for_every_pair() {
    let mut all =
        ["node.name", "node.labels", "node.unschedulable", "node.allocatable", "pod.labels", "pod", "node"]
            .map(path)
            .to_vec();
    all.extend(["node.pods", "node.pods", "get", "get", "get", "get", "get", "get", "list"].map(path));
    for key in KEYS {
        all.extend([path(&format!("pod.labels.{key}")), path(&format!("node.labels.{key}"))]);
    }

    for seed in 0..100 {
        let mut random = StdRng::seed_from_u64(seed);
        let paths = (0..5).map(|_| all[random.random_range(0..all.len())].clone()).collect();
        let program = Program { seed, paths, steps: random.random_range(1..5) };
        let mut cluster = Cluster::new(program.clone());
        let mut profile = cluster.profile("", 100);
        let mut pods = HashMap::new();

        for _ in 0..150 {
            let name = format!("n{}", random.random_range(0..12));
            match random.random_range(0..20) {
                0 => cluster.remove_node(&name),
                1 if cluster.table.compact() => profile.close_classes(),
                2 => cluster.drain(&name),
                3..10 => cluster.set_node(
                    &name,
                    &labels(&mut random),
                    random.random_range(1..3),
                    random.random_bool(0.2),
                ),
                10..13 => cluster.place_pod(&name, random.random_range(0..2)),
                _ => {}
            }
            while random.random_bool(0.3) {
                let value = random.random_bool(0.8).then(|| random.random_range(1..4));
                cluster.set_object(&random.random_range(0..OBJECTS).to_string(), value);
            }
            cluster.sync();

            let class = random.random_range(1..5);
            if !pods.contains_key(&class) || random.random_bool(0.5) {
                pods.insert(class, json!({ "labels": labels(&mut random) }));
                cluster.plugin.release(class).unwrap();
            }
            let pod = &pods[&class];
            if !cluster.plugin.classes.contains_key(&class) || program.prepare_looks_up() {
                cluster.plugin.prepare(class, pod.to_string().as_bytes()).unwrap();
            }

            let rows: Vec<Slot> = cluster.table.live_slots().filter(|_| random.random_bool(0.8)).collect();
            let mask = cluster.plugin.filter(class, Rows::Some(&rows)).unwrap();
            let scores = cluster.plugin.score(class, Rows::All).unwrap();
            let explanation = cluster.plugin.explain(class, &rows).unwrap();
            let feasible = evaluate(&mut profile, pod, &cluster.table, false);

            let world = cluster.world.lock();
            for (at, slot) in rows.iter().enumerate() {
                let expected = |hook| program.expected(hook, pod, *slot, &world);
                let reasons: Vec<_> = explanation.reasons_at(at).map(|reason| reason.text.clone()).collect();

                assert_eq!(bit(&mask, at), expected("filter") & 1 == 1, "seed {seed}");
                assert_eq!(u64::from(scores[*slot as usize]), expected("score") % 101, "seed {seed}");
                assert_eq!(reasons, [expected("filter").to_string()], "seed {seed}");
            }

            // The profile's classes stay open, and are updated only in the stale rows.
            let fitting = cluster
                .table
                .live_slots()
                .filter(|slot| program.expected("filter", pod, *slot, &world) & 1 == 1);
            let score = |slot| (slot, (program.expected("score", pod, slot, &world) % 101) as i64);
            assert_eq!(feasible, fitting.map(score).collect::<Vec<_>>(), "seed {seed}");
        }
    }
}

#[test]
fn a_rule_is_called_once_for_each_combination_of_the_values_that_it_reads() {
    let paths = vec![path("pod.labels.team"), path("node.labels.zone")];
    let mut cluster = Cluster::new(Program { seed: 0, paths, steps: 12 });
    for node in 0..200 {
        let labels = json!({ "hostname": node.to_string(), "zone": (node % 4).to_string() });
        cluster.set_node(&node.to_string(), &labels, 1, false);
    }
    cluster.sync();

    for class in 1..=300 {
        let pod = json!({ "labels": { "job": class.to_string(), "team": (class % 3).to_string() } });
        cluster.plugin.prepare(class, pod.to_string().as_bytes()).unwrap();
        cluster.plugin.score(class, Rows::All).unwrap();
        cluster.plugin.release(class).unwrap();
    }
    assert_eq!(cluster.world.lock().calls, 3 * 4);
}

#[test]
fn a_changed_object_outdates_only_the_results_that_have_looked_it_up() {
    let program = Program { seed: 0, paths: vec![path("node.name"), path("get")], steps: 3 };
    let mut cluster = Cluster::new(program.clone());
    for node in 0..200 {
        cluster.set_node(&node.to_string(), &json!({}), 1, false);
    }
    cluster.sync();
    cluster.plugin.prepare(1, b"{}").unwrap();
    assert_eq!(cluster.set_object("other", Some(1)), Stale::Everything, "earlier results are unknown");

    let mut partly_outdated = 0;
    for (name, value) in (0..OBJECTS).flat_map(|name| [1, 2, 3].map(|value| (name.to_string(), value))) {
        cluster.plugin.score(1, Rows::All).unwrap();
        let looks_up = |slot: &Slot| {
            let mut trace = Trace::default();
            program.run(("score", 0), &json!({}), *slot, &cluster.world.lock(), &mut trace);
            trace.names.contains(&name)
        };
        let rows: Vec<_> = cluster.table.live_slots().filter(looks_up).collect();
        partly_outdated += usize::from((1..200).contains(&rows.len()));

        assert_eq!(cluster.set_object("other", Some(value)), Stale::Nothing);
        let expected = if rows.is_empty() { Stale::Nothing } else { Stale::Rows(rows.clone()) };
        assert_eq!(cluster.set_object(&name, Some(value)), expected);

        cluster.world.lock().calls = 0;
        cluster.plugin.score(1, Rows::All).unwrap();
        assert!(cluster.world.lock().calls <= rows.len());
    }
    assert!(partly_outdated > 0);
}

#[test]
fn lookups_stay_within_the_limit_and_are_not_lost_silently() {
    let mut cache = Cache::default();
    cache.change_objects(&[]);
    for name in 0..100_000 {
        cache.add_lookups([(0, vec![Key::new(0, "", &name.to_string())])].into_iter());
        assert!(cache.bytes() < 17 << 20);
    }

    let change = ObjectChange { watch: 0, namespace: "".into(), name: "0".into(), object: [].into() };
    assert_eq!(cache.change_objects(&[change]), Stale::Everything);
}

/// Returns the feasible nodes of a pod with their scores.
fn evaluate(profile: &mut Profile, pod: &Value, table: &NodeTable, is_sampled: bool) -> Vec<(Slot, i64)> {
    let definition = profile.definitions.define(pod);
    let id = profile.open(&definition);
    let evaluate = if is_sampled { Profile::evaluate_sample } else { Profile::evaluate };
    evaluate(profile, id, table, Instant::now()).unwrap();

    let class = profile.classes.get(id).unwrap();
    table
        .live_slots()
        .filter(|slot| bit(class.feasible(), *slot as usize))
        .map(|slot| (slot, class.total(slot)))
        .collect()
}

#[test]
fn a_sample_is_the_same_whether_a_rule_is_called_for_its_nodes_or_for_all() {
    let paths = ["node.name", "node.allocatable", "pod.labels.a"].map(path).to_vec();
    let mut random = StdRng::seed_from_u64(1);
    let mut cluster = Cluster::new(Program { seed: 1, paths, steps: 8 });
    for node in 0..1000 {
        cluster.set_node(&node.to_string(), &json!({}), 1, false);
    }

    let mut eager = cluster.profile("", 10);
    let mut deferring = cluster.profile("system:plugin:rule", 10);
    evaluate(&mut deferring, &json!({}), &cluster.table, true);
    assert!(cluster.world.lock().calls < 700, "about 200 nodes are filtered and scored");
    evaluate(&mut eager, &json!({}), &cluster.table, true);

    let mut sampled = std::collections::BTreeSet::new();
    for _ in 0..100 {
        let name = random.random_range(0..1100).to_string();
        match random.random_bool(0.2) {
            true => cluster.remove_node(&name),
            false => cluster.set_node(&name, &json!({}), random.random_range(1..9), false),
        }

        let pod = json!({ "labels": labels(&mut random) });
        let is_sampled = random.random_bool(0.8);
        let nodes = evaluate(&mut deferring, &pod, &cluster.table, is_sampled);
        assert_eq!(nodes, evaluate(&mut eager, &pod, &cluster.table, is_sampled));

        let size = (cluster.table.nodes() as usize / 10).max(100);
        assert_eq!(nodes.len() == size, is_sampled);
        sampled.extend(nodes.iter().filter(|_| is_sampled).map(|(slot, _)| *slot));
    }
    assert!(sampled.len() > 700, "the samples move through the cluster");
}

#[test]
fn the_cache_stays_within_its_limit() {
    let mut cluster = Cluster::new(Program { seed: 0, paths: vec![path("pod")], steps: 1 });
    cluster.set_node("n", &json!({}), 1, false);
    cluster.sync();

    for class in 1..=40 {
        let pod = json!({ "name": class, "large": "x".repeat(1 << 20) });
        cluster.plugin.prepare(class, pod.to_string().as_bytes()).unwrap();
        cluster.plugin.score(class, Rows::All).unwrap();
        cluster.plugin.release(class).unwrap();
        assert!(cluster.plugin.cache.bytes() < 34 << 20);
    }
}
