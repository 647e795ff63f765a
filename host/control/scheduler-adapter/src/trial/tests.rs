//! Tests of a candidate beside an active revision, both scripted.

mod clock;
mod left_out;
mod newcomer;
mod player;
mod times;

use super::{Canary, Open, RESYNC_BACKOFF, Shadow};
use orlop_plugin_set::comparison::{Comparison, Numbers};
use orlop_scheduler::framework::{
    Choice, Descriptor, Hooks, Placement, PluginError, Prepared, Reason, SchedulerPlugin, Stale, Verdict,
};
use orlop_scheduler::pod::PodFacts;
use orlop_scheduler::profile::{Enabled, Profile};
use orlop_scheduler::table::{NodeFacts, NodeTable};
use parking_lot::Mutex;
use player::{Part, Player, Shared};
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Both revisions, and a scheduler profile that calls them for three nodes.
struct Stage {
    active: Shared,
    candidate: Shared,
    /// The candidate's calls block on this lock.
    gate: Arc<Mutex<()>>,
    comparison: Arc<Comparison>,
    table: NodeTable,
    profile: Profile,
}

fn part(mask: u64, score: u8) -> Shared {
    Arc::new(Mutex::new(Part { mask, score, ..Part::default() }))
}

fn labels(label: &str) -> serde_json::Value {
    json!({ "metadata": { "labels": { "app": label } } })
}

impl Stage {
    /// The active revision lets the first two nodes pass, the candidate the last two.
    fn set(
        join: impl FnOnce(Box<dyn SchedulerPlugin>, Arc<Comparison>, Open) -> Box<dyn SchedulerPlugin>,
    ) -> Self {
        Self::compared_by(Comparison::default(), join)
    }

    fn compared_by(
        comparison: Comparison,
        join: impl FnOnce(Box<dyn SchedulerPlugin>, Arc<Comparison>, Open) -> Box<dyn SchedulerPlugin>,
    ) -> Self {
        let (active, candidate) = (part(0b011, 10), part(0b110, 90));
        let (gate, comparison) = (Arc::default(), Arc::new(comparison));
        let open: Open = {
            let (part, gate) = (candidate.clone(), Arc::clone(&gate));
            Box::new(move || Ok(Box::new(Player::new(&part, &gate))))
        };
        let joined = join(Box::new(Player::new(&active, &Arc::default())), comparison.clone(), open);
        let profile = Profile::new("default-scheduler".to_owned(), vec![Enabled::new(joined)]);
        let mut stage = Self { active, candidate, gate, comparison, table: NodeTable::new(), profile };
        for name in ["a", "b", "c"] {
            stage.label(name, "0");
        }
        stage
    }

    fn shadow() -> Self {
        Self::set(|active, comparison, open| Box::new(Shadow::start(active, comparison, open).unwrap()))
    }

    /// The candidate decides the pods that are labelled `new`.
    fn canary() -> Self {
        let decides = |pod: &str| pod.contains("new");
        Self::set(|active, comparison, open| {
            Box::new(Canary::new(active, comparison, open, Box::new(decides)))
        })
    }

    fn label(&mut self, node: &str, value: &str) {
        let node_object = json!({ "metadata": { "name": node, "labels": { "x": value } } });
        self.table.set_node(node, &NodeFacts::from_value(&node_object).unwrap());
    }

    /// Returns the feasible nodes for a pod with this label.
    fn feasible(&mut self, label: &str) -> Result<u64, String> {
        let def = self.profile.definitions.define(&PodFacts::from_value(labels(label)).value);
        let id = self.profile.open(&def);
        self.profile.evaluate(id, &self.table, Instant::now()).map_err(|failed| failed.message)?;
        Ok(self.profile.classes.get(id).unwrap().feasible().first().copied().unwrap_or(0))
    }

    fn ask<T>(
        &mut self,
        question: impl FnOnce(&mut dyn SchedulerPlugin) -> Result<T, PluginError>,
    ) -> Result<T, PluginError> {
        self.profile.plugins.ask(0, &self.table, true, Instant::now(), question)
    }

    /// Waits until the numbers are as wanted.
    fn until(&self, what: &str, wanted: impl Fn(&Numbers) -> bool) -> Numbers {
        until(what, || Some(self.comparison.numbers()).filter(&wanted))
    }
}

fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + Duration::from_secs(60);
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < end, "{what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

fn placement(pod: u64, label: &str) -> Placement {
    Placement {
        pod,
        namespace: "default".into(),
        name: format!("pod-{pod}").into(),
        uid: pod.to_string().into(),
        fields: labels(label).to_string().into_bytes().into(),
        slot: 0,
        node: "a".into(),
    }
}

#[test]
fn a_shadow_gets_the_same_calls_and_decides_nothing() {
    let mut stage = Stage::shadow();
    assert_eq!(stage.feasible("x"), Ok(0b011));
    let numbers = stage.until("a mask and scores", |n| n.compared == 2);
    assert_eq!(numbers.different, 2);
    let examples = stage.comparison.examples();
    let filter = examples.iter().find(|e| e.key.starts_with("filter")).unwrap();
    assert!(filter.key.contains(r#""app":"x""#), "{filter:?}");
    assert_eq!(filter.active, "node a fits");
    assert_eq!(filter.candidate, "node a does not fit, and 1 more nodes differ");
    let score = examples.iter().find(|e| e.key.starts_with("score")).unwrap();
    assert!(
        score.active == "node a scores 10" && score.candidate.starts_with("node a scores 90"),
        "{score:?}"
    );

    // Unchanged rows cause no call. Then one row changes.
    stage.candidate.lock().mask = 0b011;
    stage.candidate.lock().score = 10;
    assert_eq!(stage.feasible("x"), Ok(0b011));
    stage.label("b", "1");
    assert_eq!(stage.feasible("x"), Ok(0b011));
    let numbers = stage.until("a row", |n| n.compared == 4);
    assert_eq!((numbers.different, numbers.dropped), (2, 0));

    // The placement hooks.
    stage.candidate.lock().waits = true;
    let (verdict, _) = stage.ask(|p| p.permit(&placement(7, "x"))).unwrap();
    assert_eq!(verdict, Verdict::Allow);
    stage.until("the permit", |n| n.compared == 5 && n.different == 3);
    assert!(stage.comparison.examples()[1].key.starts_with("permit default/pod-7 on a"));
    assert_eq!(stage.comparison.numbers().active.count, 5, "answers are timed");
}

#[test]
fn hooks_that_only_one_revision_skips_are_compared() {
    let mut stage = Stage::shadow();
    stage.active.lock().prepared = Prepared { skip_filter: true, skip_score: true, ..Prepared::default() };
    assert_eq!(stage.feasible("x"), Ok(0b111));
    stage.until("both", |n| n.compared == 2 && n.different == 2);
    let reason = Some(Reason { text: "no".to_owned(), unresolvable: false });
    stage.active.lock().prepared = Prepared { rejected: reason.clone(), ..Prepared::default() };
    stage.candidate.lock().prepared = Prepared { rejected: reason, ..Prepared::default() };
    assert_eq!(stage.feasible("y"), Ok(0));
    stage.until("the same", |n| n.compared == 3 && n.different == 2);
}

#[test]
fn another_node_that_would_have_been_chosen_is_named() {
    let mut stage = Stage::shadow();
    assert_eq!(stage.feasible("x"), Ok(0b011));
    stage.until("a mask and scores", |n| n.compared == 2);
    let choice = |slot, totals: [i64; 3]| Choice {
        class: 1,
        pod: "default/one".to_owned(),
        slot,
        others: vec![0b111],
        totals: totals.to_vec(),
        filters: true,
        weight: 2,
    };
    // The candidate lets b and c pass.
    let mut tell = |choice: Choice, compared, different| {
        until("the choice is due", || stage.ask(|p| Ok(p.follows_choices())).unwrap().then_some(()));
        let reported = stage.ask(|p| {
            p.chosen(choice);
            Ok(())
        });
        reported.unwrap();
        stage.until("the choice", |n| n.compared == compared && n.different == different);
        stage
            .comparison
            .examples()
            .into_iter()
            .rfind(|example| example.key.starts_with("choice"))
            .unwrap_or_default()
    };
    tell(choice(Some(2), [9, 5, 7]), 3, 2);
    tell(choice(Some(1), [0, 0, 0]), 4, 2);
    let other = tell(choice(Some(0), [9, 5, 7]), 5, 3);
    assert_eq!(
        (&*other.key, &*other.active, &*other.candidate),
        ("choice default/one", "bound to node a", "would have been bound to node c")
    );
    let none = tell(Choice { others: vec![0b001], ..choice(Some(0), [0, 0, 0]) }, 6, 4);
    assert_eq!(none.candidate, "no node fits");
    let some = tell(choice(None, [0, 0, 0]), 7, 5);
    assert_eq!((&*some.active, &*some.candidate), ("no node fits", "would have been bound to node b"));
}

#[test]
fn a_failing_shadow_backs_off_and_is_resynced() {
    let mut stage = Stage::shadow();
    stage.candidate.lock().fails = true;
    assert_eq!(stage.feasible("x"), Ok(0b011));
    until("the failure", || (!stage.candidate.lock().asked.is_empty()).then_some(()));
    stage.candidate.lock().fails = false;
    let lost = Instant::now();
    until("it follows again", || {
        stage.label("c", &lost.elapsed().as_nanos().to_string());
        assert_eq!(stage.feasible("x"), Ok(0b011));
        (stage.comparison.numbers().compared > 0).then_some(())
    });
    assert!(lost.elapsed() >= RESYNC_BACKOFF - Duration::from_millis(100));
    let candidate = stage.candidate.lock();
    assert_eq!(candidate.started, 2);
    let again = candidate.asked.iter().rposition(|asked| asked == "sync full=true").unwrap();
    assert_eq!(candidate.asked[again + 1], "prepare 1", "{:?}", candidate.asked);
    drop(candidate);
    assert!(stage.comparison.numbers().dropped > 0);
    assert_eq!(stage.active.lock().started, 1);
    assert!(!stage.active.lock().asked.contains(&"reset".to_owned()));
}

#[test]
fn a_hanging_shadow_delays_nothing() {
    let mut stage = Stage::shadow();
    let gate = stage.gate.clone();
    let hangs = gate.lock();
    for i in 0..6000 {
        stage.label("c", &i.to_string());
        assert_eq!(stage.feasible("x"), Ok(0b011));
    }
    let numbers = stage.comparison.numbers();
    assert!(numbers.compared == 0 && numbers.dropped > 0, "{numbers:?}");
    drop(hangs);
    until("it follows again", || {
        stage.label("c", "last");
        stage.label("b", &stage.comparison.numbers().dropped.to_string());
        assert_eq!(stage.feasible("x"), Ok(0b011));
        (stage.candidate.lock().started == 2).then_some(())
    });
}

#[test]
fn restarting_the_active_revision_restarts_its_shadow() {
    let mut stage = Stage::shadow();
    stage.active.lock().fails = true;
    assert!(stage.feasible("x").unwrap_err().contains("as told"));
    stage.active.lock().fails = false;
    until("the rest is over", || (stage.feasible("x") == Ok(0b011)).then_some(()));
    stage.until("a mask and scores", |n| n.compared == 2);
    assert_eq!(stage.candidate.lock().started, 2);
}

#[test]
fn an_active_revision_that_starts_late_finds_its_canary() {
    let mut stage = Stage::canary();
    stage.active.lock().fails = true;
    assert!(stage.feasible("new").unwrap_err().contains("as told"));
    stage.active.lock().fails = false;
    until("the rest is over", || (stage.feasible("new") == Ok(0b110)).then_some(()));
    assert_eq!(stage.feasible("old"), Ok(0b011));
    assert_eq!(stage.active.lock().started, 1);
}

#[test]
fn a_canary_decides_about_its_classes_and_no_others() {
    let mut stage = Stage::canary();
    assert_eq!(stage.feasible("old"), Ok(0b011));
    assert_eq!(stage.feasible("new"), Ok(0b110));
    assert!(!stage.candidate.lock().asked.contains(&"prepare 1".to_owned()));
    let numbers = stage.comparison.numbers();
    assert_eq!((numbers.candidate.count, numbers.active.count), (2, 2), "a mask and scores each");

    // The calls that it skips get the implied result.
    stage.candidate.lock().prepared = Prepared { skip_filter: true, skip_score: true, ..Prepared::default() };
    assert_eq!(stage.feasible("new too"), Ok(0b111));
    let reason = Some(Reason { text: "no".to_owned(), unresolvable: false });
    stage.candidate.lock().prepared = Prepared { rejected: reason, ..Prepared::default() };
    assert_eq!(stage.feasible("new three"), Ok(0));
}

#[test]
fn the_active_revision_takes_over_immediately_from_a_failing_canary() {
    let mut stage = Stage::canary();
    assert_eq!(stage.feasible("new"), Ok(0b110));
    assert_eq!(stage.feasible("new too"), Ok(0b110));
    stage.candidate.lock().fails = true;
    stage.label("c", "1");
    assert_eq!(stage.feasible("new"), Ok(0b011));
    assert_eq!(stage.feasible("new too"), Ok(0b011), "old answers of the candidate are not in use any more");
    stage.candidate.lock().fails = false;
    let lost = Instant::now();
    until("it decides again", || (stage.feasible("new") == Ok(0b110)).then_some(()));
    assert!(lost.elapsed() >= RESYNC_BACKOFF - Duration::from_millis(500));
    assert_eq!(stage.feasible("new too"), Ok(0b110));
    assert_eq!(stage.candidate.lock().started, 2);
    assert!(!stage.active.lock().asked.contains(&"reset".to_owned()));
}

#[test]
fn both_revisions_reserve_a_pod_and_one_permits_it() {
    let mut stage = Stage::canary();
    stage.candidate.lock().waits = true;
    let (old, new) = (placement(1, "old"), placement(2, "new"));
    for at in [&old, &new] {
        stage.ask(|p| p.reserve(at)).unwrap();
    }
    assert_eq!(stage.ask(|p| p.permit(&old)).unwrap().0, Verdict::Allow);
    assert!(matches!(stage.ask(|p| p.permit(&new)).unwrap().0, Verdict::Wait { .. }));
    for (part, permit) in [(&stage.active, "permit 1"), (&stage.candidate, "permit 2")] {
        let asked = &part.lock().asked;
        let placing: Vec<_> = asked.iter().filter(|a| !a.starts_with("sync")).map(String::as_str).collect();
        assert_eq!(placing, ["reserve 1", "reserve 2", permit]);
    }

    // A failing candidate holds no pod.
    stage.candidate.lock().fails = true;
    let other = placement(3, "new");
    stage.ask(|p| p.reserve(&other)).unwrap();
    let (verdict, decisions) = stage.ask(|p| p.permit(&other)).unwrap();
    assert_eq!(verdict, Verdict::Allow);
    assert_eq!((decisions.len(), decisions[0].pod), (1, 2));
    assert!(decisions[0].rejected.as_ref().unwrap().contains("the candidate that the pod waited for failed"));
}

#[test]
fn both_revisions_reserve_with_the_same_device_order() {
    for label in ["old", "new"] {
        let mut stage = Stage::canary();
        let at = placement(1, label);

        stage.ask(|p| p.prefer_devices(&at.fields, &["b".to_owned(), "a".to_owned()])).unwrap();
        stage.ask(|p| p.reserve(&at)).unwrap();

        for part in [&stage.active, &stage.candidate] {
            let asked = &part.lock().asked;
            let placing: Vec<_> =
                asked.iter().filter(|a| !a.starts_with("sync")).map(String::as_str).collect();
            assert_eq!(placing, ["prefer b a", "reserve 1"], "{label}");
        }
    }
}

#[test]
fn a_shadow_may_read_more_than_the_active_revision() {
    let section = json!({ "hooks": ["filter", "score", "reserve", "permit"],
        "columns": ["node.labels", "node.name"], "podFields": ["metadata.labels", "spec.priority"] });
    let comparison =
        Comparison::default().with_candidate_reads(Descriptor::from_manifest("Player", &section).ok());
    let mut stage = Stage::compared_by(comparison, |active, comparison, open| {
        Box::new(Shadow::start(active, comparison, open).unwrap())
    });
    // The scheduler cannot verify a checksum that covers only some of the columns.
    stage.active.lock().checksum = 7;
    for (priority, compared) in [(1, 2), (2, 4)] {
        let mut pod = labels("x");
        pod["spec"] = json!({ "priority": priority });
        let def = stage.profile.definitions.define(&pod);
        let class = stage.profile.open(&def);
        stage.profile.evaluate(class, &stage.table, Instant::now()).unwrap();
        stage.until("each priority is a class of its own", |n| n.compared == compared);
        assert_eq!(stage.active.lock().pod, labels("x").to_string().as_bytes());
        assert_eq!(stage.candidate.lock().pod, pod.to_string().as_bytes());
    }
}
