//! A rule's failures, fractions and requests for the name, through the cache, the trials and the engine.

use crate::Record;
use crate::trial::{Canary, Open, Shadow};
use crate::unloaded::Placeholder;
use crate::wasm::WasmPlugin;
use orlop_apimachinery::Object;
use orlop_plugin::{Kind, Observer, PluginOptions, Runtime, RuntimeOptions};
use orlop_plugin_fixtures::rule::{FAILURE, Rule};
use orlop_plugin_set::Unloaded;
use orlop_plugin_set::comparison::Comparison;
use orlop_plugin_set::health::{Call, Health};
use orlop_scheduler::Engine;
use orlop_scheduler::action::Action;
use orlop_scheduler::framework::{Rows, SchedulerPlugin};
use orlop_scheduler::profile::{Enabled, Profile};
use orlop_scheduler::queue::Backoff;
use orlop_scheduler::table::{NodeFacts, NodeTable};
use orlop_testkit::eventually;
use parking_lot::Mutex;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

const FAILS: f64 = f64::NAN;

#[derive(Debug, Default)]
struct Log(Mutex<Vec<String>>);

impl Observer for Log {
    fn log(&self, _plugin: &str, _level: u32, message: &str) {
        self.0.lock().push(message.to_owned());
    }
}

#[derive(Clone)]
struct Revision {
    rule: Rule,
    is_required: bool,
    health: Arc<Health>,
    log: Arc<Log>,
}

impl Revision {
    fn new(rule: Rule) -> Self {
        Self { rule, is_required: true, health: Arc::new(Health::new(Arc::default())), log: Arc::default() }
    }

    fn filter(scores: [f64; 3]) -> Self {
        Self::new(Rule { scores, ..Rule::default() })
    }

    fn score(normalize: &'static str, scores: [f64; 3]) -> Self {
        Self::new(Rule { hooks: &["score"], normalize, scores, ..Rule::default() })
    }

    fn reading_names() -> Self {
        Self::new(Rule { reads_name: true, ..Rule::default() })
    }

    fn open(&self) -> Box<dyn SchedulerPlugin> {
        let options = RuntimeOptions { observer: Some(self.log.clone()), ..RuntimeOptions::default() };
        let runtime = Runtime::new(&options).unwrap();
        let compiled = runtime.compile(&self.rule.build()).unwrap();
        let options = PluginOptions {
            deadline: Duration::from_secs(10),
            ..PluginOptions::from_manifest(compiled.manifest())
        };

        let plugin = runtime.link(&compiled, options).unwrap();
        WasmPlugin::new(plugin, self.is_required, Box::new(Record::new(self.health.clone()))).unwrap().boxed()
    }

    fn opener(&self) -> Open {
        let this = self.clone();
        Box::new(move || Ok(this.open()))
    }

    fn log(&self) -> Vec<String> {
        self.log.0.lock().clone()
    }
}

/// An engine with one plugin and the nodes a, b and c.
struct Cluster {
    engine: Engine,
    now: Instant,
    namespace: &'static str,
    /// The messages of all `PluginLeftOut` Events.
    left_out: Vec<String>,
}

impl Cluster {
    fn new(plugin: Box<dyn SchedulerPlugin>) -> Self {
        let enabled = Enabled { user: "system:plugin:fixture".into(), ..Enabled::new(plugin) };
        let profile = Profile::new("default-scheduler".to_owned(), vec![enabled]);
        let mut engine = Engine::new(vec![profile], Backoff::default(), 1);
        for name in ["a", "b", "c"] {
            engine.node(name, Some(&Object::from_value(&json!({"metadata": {"name": name}})).unwrap()));
        }
        Self { engine, now: Instant::now(), namespace: "default", left_out: Vec::new() }
    }

    /// Returns the node of a new pod, or the first message about it. The pod is then deleted.
    fn schedule(&mut self, name: &str, app: &str) -> Result<String, String> {
        let pod = json!({
            "metadata": {"name": name, "namespace": self.namespace, "uid": name, "labels": {"app": app}},
            "spec": {"schedulerName": "default-scheduler"},
        });
        self.engine.pod(self.namespace, name, Some(&Arc::new(Object::from_value(&pod).unwrap())), self.now);
        while self.engine.cycle(self.now) {}

        let outcome = self.engine.take_actions().into_iter().find_map(|action| match action {
            Action::Bind { node, .. } => Some(Ok(node.to_string())),
            Action::Condition { message, .. } => Some(Err(message.to_string())),
            Action::Event { reason: "PluginLeftOut", message, .. } => {
                self.left_out.push(message.to_string());
                None
            }
            _ => None,
        });
        self.engine.pod(self.namespace, name, None, self.now);
        outcome.unwrap()
    }

    /// Returns the names of the nodes that many equal pods get.
    fn nodes(&mut self) -> String {
        let nodes: BTreeSet<_> =
            (0..40).map(|n| self.schedule(&format!("web-{n}"), "web").unwrap()).collect();
        nodes.into_iter().collect()
    }
}

#[test]
fn the_failure_policy_applies_to_the_node_for_which_a_filter_fails() {
    for (is_required, expected) in [(true, "ac"), (false, "abc")] {
        let revision = Revision { is_required, ..Revision::filter([0.0, FAILS, 0.0]) };
        assert_eq!(Cluster::new(revision.open()).nodes(), expected);

        assert_eq!(revision.health.report().last, Some(("RuleFailed", FAILURE.to_owned())));
        assert_eq!(revision.log()[0], FAILURE);
    }
}

#[test]
fn odd_pods_neither_suspend_nor_restart_a_rule() {
    let revision = Revision::filter([0.0; 3]);
    let mut cluster = Cluster::new(revision.open());

    for n in 0..10 {
        // After a restart, the message would be that of a failed call.
        let message = cluster.schedule(&format!("odd-{n}"), &format!("{n}!")).unwrap_err();
        assert_eq!(message, format!("0/3 nodes are available: 3 plugin Fixture failed: {FAILURE}."));
    }
    assert!(revision.health.report().degraded, "it has only ever failed");

    assert_eq!(cluster.nodes(), "abc");
    cluster.schedule("odd", "odd!").unwrap_err();
    assert!(!revision.health.report().degraded);
    assert!(revision.health.report().failures >= 10);
    assert!(!revision.health.take_tripped());
}

#[test]
fn a_cached_failure_is_reported_again() {
    let revision = Revision::score("default", [1.0, FAILS, 2.0]);
    let mut profile = Profile::new(String::new(), vec![Enabled::new(revision.open())]);
    let mut table = NodeTable::new();
    for name in ["a", "b", "c"] {
        table.set_node(name, &NodeFacts::from_value(&json!({"metadata": {"name": name}})).unwrap());
    }

    for class in 1..=3 {
        let before = revision.health.report().failures;
        let details = profile.plugins.ask(0, &table, true, Instant::now(), |plugin| {
            plugin.prepare(class, b"{}")?;
            assert_eq!(plugin.score_raw(class, Rows::All)?, [1, 0, 2]);
            Ok(plugin.details().cloned().unwrap())
        });

        let details = details.unwrap();
        assert_eq!((details.failed, details.failure.as_deref()), (vec![1], Some(FAILURE)));
        assert!(revision.health.report().failures > before);
    }
}

#[test]
fn a_filter_that_has_only_ever_failed_is_degraded_and_stays_in_use() {
    for is_proven in [false, true] {
        let revision = Revision::filter([FAILS; 3]);
        if is_proven {
            revision.health.set_proven(Call::Filter);
        }

        let mut cluster = Cluster::new(revision.open());
        for n in 0..5 {
            let message = cluster.schedule(&format!("web-{n}"), &n.to_string()).unwrap_err();
            assert_eq!(message, format!("0/3 nodes are available: 3 plugin Fixture failed: {FAILURE}."));
        }
        assert_eq!(revision.health.report().degraded, !is_proven);
        assert!(!revision.health.take_tripped());
    }
}

#[test]
fn a_rule_is_left_out_for_kube_system_where_it_fails() {
    let revision = Revision::filter([FAILS; 3]);
    let mut cluster = Cluster::new(revision.open());
    cluster.schedule("web", "web").unwrap_err();

    cluster.namespace = "kube-system";
    assert_eq!(cluster.nodes(), "abc");
    assert_eq!(cluster.left_out.len(), 40, "each pod has an Event");
    assert!(cluster.left_out[39].ends_with(FAILURE), "{:?}", cluster.left_out);

    cluster.namespace = "default";
    cluster.schedule("web", "web").unwrap_err();
}

#[test]
fn the_rejections_of_a_rule_hold_for_kube_system() {
    let mut cluster = Cluster { namespace: "kube-system", ..Cluster::new(Revision::reading_names().open()) };

    assert_eq!(cluster.schedule("b", "web").as_deref(), Ok("b"));
    assert!(cluster.schedule("z", "web").unwrap_err().starts_with("0/3 nodes are available"));
    assert!(cluster.left_out.is_empty());
}

#[test]
fn kube_system_waits_for_an_unloaded_plugin_only_if_it_replaces_a_default_plugin() {
    for (name, is_left_out) in [("Fixture", true), ("NodeResourcesFit", false)] {
        let message = "it is not loaded".to_owned();
        let unloaded = Unloaded { kind: Kind::Scheduler, plugin: name.to_owned(), builtin: false, message };
        let mut cluster = Cluster::new(Box::new(Placeholder::of_plugin("mine", &unloaded)));
        assert!(cluster.schedule("web", "web").unwrap_err().contains("it is not loaded"));

        cluster.namespace = "kube-system";
        assert_eq!(cluster.schedule("dns", "dns").is_ok(), is_left_out, "{name}");
        assert_eq!(cluster.left_out.len(), usize::from(is_left_out), "{name}");
    }
}

#[test]
fn one_odd_node_does_not_break_a_rule() {
    let revision = Revision::filter([FAILS, 0.0, 0.0]);
    let mut profile = Profile::new(String::new(), vec![Enabled::new(revision.open())]);
    let mut table = NodeTable::new();
    for name in ["a", "b", "c"] {
        table.set_node(name, &NodeFacts::from_value(&json!({"metadata": {"name": name}})).unwrap());
    }

    let masks = profile.plugins.ask(0, &table, true, Instant::now(), |plugin| {
        plugin.prepare(1, b"{}")?;
        Ok([plugin.filter(1, Rows::Some(&[0]))?, plugin.filter(1, Rows::All)?])
    });
    assert_eq!(masks.unwrap(), [[0], [0b110]]);
    assert!(!revision.health.report().degraded);
}

#[test]
fn a_score_that_always_fails_is_degraded_and_stays_in_use() {
    let revision = Revision::score("default", [FAILS; 3]);
    assert_eq!(Cluster::new(revision.open()).nodes(), "abc");

    assert!(!revision.health.is_open());
    assert!(revision.health.report().degraded);
}

#[test]
fn a_score_may_fail_for_a_node_that_its_filter_rejects() {
    let scores = [1.0, FAILS, 2.0];
    let both = Revision::new(Rule { hooks: &["filter", "score"], scores, ..Rule::default() });
    let filter = Revision::filter(scores);

    assert_eq!(Cluster::new(both.open()).schedule("web", "web").unwrap(), "c");
    Cluster::new(filter.open()).schedule("web", "web").unwrap();
    assert_eq!(both.health.report().failures, filter.health.report().failures);
}

#[test]
fn scores_keep_their_order() {
    for (normalize, scores, expected) in [
        ("reverse", [0.5, 0.1, 0.9], "b"),
        ("reverse", [2e-12, 1e-12, 5.0], "b"),
        ("default", [1e15, 1e15 + 1.0, 1e15], "b"),
        ("default", [0.3, 0.3, 0.1], "ab"),
        ("none", [50.2, 50.1, 50.3], "c"),
        ("reverse", [FAILS, 0.9, 0.9], "bc"),
        ("default", [FAILS, 0.0, 0.0], "bc"),
        ("none", [0.0, FAILS, 101.0], "a"),
    ] {
        let revision = Revision::score(normalize, scores);
        assert_eq!(Cluster::new(revision.open()).nodes(), expected, "{normalize} {scores:?}");
    }
}

#[test]
fn scores_that_only_break_ties_cause_one_warning() {
    let prices = Revision::score("none", [0.1, 0.9, 0.5]);
    assert_eq!(Cluster::new(prices.open()).nodes(), "b");
    assert!(matches!(&*prices.log(), [warning] if warning.contains("set `normalize`")), "{:?}", prices.log());

    let scaled = Revision::score("default", [0.1, 0.9, 0.5]);
    assert_eq!(Cluster::new(scaled.open()).nodes(), "b");
    assert_eq!(scaled.log(), [""; 0]);
}

#[test]
fn a_rule_gets_the_name_once_it_reads_it() {
    for is_required in [true, false] {
        let revision = Revision { is_required, ..Revision::reading_names() };
        let mut cluster = Cluster::new(revision.open());

        for name in ["c", "a", "b"] {
            assert_eq!(cluster.schedule(name, "web").as_deref(), Ok(name));
        }
        assert_eq!(revision.health.report().failures, 0);
    }
}

#[test]
fn a_canary_gets_the_name_and_keeps_its_fractions() {
    let canary = |active: Revision, candidate: Revision| {
        let canary = Canary::new(active.open(), Arc::default(), candidate.opener(), Box::new(|_| true));
        Cluster::new(Box::new(canary))
    };

    let mut cluster = canary(Revision::filter([0.0; 3]), Revision::reading_names());
    for name in ["c", "a", "b"] {
        assert_eq!(cluster.schedule(name, "web").as_deref(), Ok(name));
    }

    let mut cluster =
        canary(Revision::score("reverse", [0.1, 0.2, 0.3]), Revision::score("reverse", [0.3, 0.2, 0.1]));
    assert_eq!(cluster.nodes(), "c");
}

fn shadow(active: &Revision, candidate: &Revision) -> (Cluster, Arc<Comparison>) {
    let comparison = Arc::<Comparison>::default();
    let shadow = Shadow::start(active.open(), comparison.clone(), candidate.opener()).unwrap();
    (Cluster::new(Box::new(shadow)), comparison)
}

#[tokio::test]
async fn a_shadow_gets_the_name() {
    let candidate = Revision::reading_names();
    let (mut cluster, comparison) = shadow(&Revision::filter([0.0; 3]), &candidate);

    let mut pods = 0;
    let differs = || {
        pods += 1;
        cluster.schedule(&format!("a-{pods}"), "web").unwrap();
        comparison.by_hook().contains_key("filter")
    };
    eventually("the candidate is compared", differs).await.unwrap();

    let example = comparison.examples().into_iter().find(|it| it.key.starts_with("filter")).unwrap();
    assert_eq!(example.candidate, "node b does not fit, and 1 more nodes differ");
    assert_eq!(candidate.health.report().failures, 0);
}

#[tokio::test]
async fn a_shadow_is_compared_by_its_fractions_and_its_failures_count() {
    let candidate = Revision::score("reverse", [0.2, 0.5, FAILS]);
    let (mut cluster, comparison) = shadow(&Revision::score("reverse", [0.1, 0.5, 0.9]), &candidate);

    assert_eq!(cluster.nodes(), "a");
    eventually("the scores differ", || comparison.by_hook().contains_key("score")).await.unwrap();
    assert_eq!(comparison.examples()[0].candidate, "node a scores 0.2, and 1 more nodes differ");
    assert!(candidate.health.report().budgeted() > 0);
}
