//! A candidate of a plugin that has no active revision.

use super::super::Absent;
use super::*;
use orlop_scheduler::framework::Supervised;

fn absent(beside: &dyn SchedulerPlugin) -> Box<dyn SchedulerPlugin> {
    Box::new(Absent::new(beside.descriptor().clone(), "system:plugin:new".to_owned()))
}

#[test]
fn in_shadow_it_rejects_no_node_and_holds_no_pod() {
    let mut stage = Stage::set(|player, comparison, open| {
        Box::new(Shadow::start(absent(player.as_ref()), comparison, open).unwrap())
    });
    assert_eq!(stage.feasible("x"), Ok(0b111));
    stage.until("a mask and scores", |n| n.compared == 2 && n.different == 2);
    let by_hook = stage.comparison.by_hook();
    assert_eq!((by_hook["filter"].nodes, by_hook["score"].nodes), (1, 3));
    let examples = stage.comparison.examples();
    let filter = examples.iter().find(|e| e.key.starts_with("filter")).unwrap();
    assert_eq!((&*filter.active, &*filter.candidate), ("node a fits", "node a does not fit"));

    // One row that changed is one more mask and one more list of scores.
    stage.label("b", "1");
    assert_eq!(stage.feasible("x"), Ok(0b111));
    stage.until("a row", |n| n.compared == 4 && n.different == 3);

    stage.candidate.lock().waits = true;
    let at = placement(1, "x");
    stage.ask(|p| p.reserve(&at)).unwrap();
    assert_eq!(stage.ask(|p| p.permit(&at)).unwrap().0, Verdict::Allow);
    stage.until("its books and its permit", |n| n.compared == 6 && n.different == 4);
    assert_eq!(stage.comparison.by_hook()["permit"].inputs, 1);

    // Its failure affects nothing else.
    stage.candidate.lock().fails = true;
    for i in 0..5 {
        stage.label("b", &i.to_string());
        assert_eq!(stage.feasible("x"), Ok(0b111));
    }
    assert_eq!(stage.ask(|p| Ok(p.user().to_owned())).unwrap(), "system:plugin:new");
}

#[test]
fn a_mirror_that_is_wrong_is_noticed() {
    let nothing = || Arc::new(Comparison::without_active());
    let shadow = |player: Box<dyn SchedulerPlugin>, _, open| -> Box<dyn SchedulerPlugin> {
        Box::new(Shadow::start(absent(player.as_ref()), nothing(), open).unwrap())
    };
    let canary = |player: Box<dyn SchedulerPlugin>, _, open| -> Box<dyn SchedulerPlugin> {
        Box::new(Canary::new(absent(player.as_ref()), nothing(), open, Box::new(|_: &str| true)))
    };
    for mut stage in [Stage::set(shadow), Stage::set(canary)] {
        stage.candidate.lock().checksum = 12_345;
        assert!(stage.feasible("x").is_ok());
        until("it was told", || {
            stage.candidate.lock().asked.contains(&"sync full=true".into()).then_some(())
        });
        // It gets no calls during its backoff.
        for i in 0..3 {
            stage.label("c", &i.to_string());
            assert_eq!(stage.feasible("x"), Ok(0b111));
        }
        let asked = stage.candidate.lock().asked.clone();
        assert!(!asked.iter().any(|asked| asked.starts_with("filter")), "{asked:?}");

        stage.candidate.lock().checksum = 0;
        until("it starts again", || {
            let asked = stage.candidate.lock().asked.len();
            stage.label("c", &asked.to_string());
            stage.feasible("x").unwrap();
            stage.candidate.lock().asked.iter().any(|asked| asked.starts_with("filter")).then_some(())
        });
    }
}

#[test]
fn as_a_canary_it_decides_only_its_share() {
    let decides = |pod: &str| pod.contains("new");
    let mut stage = Stage::set(|player, comparison, open| {
        Box::new(Canary::new(absent(player.as_ref()), comparison, open, Box::new(decides)))
    });
    assert_eq!(stage.feasible("old"), Ok(0b111));
    assert_eq!(stage.feasible("new"), Ok(0b110));
    stage.candidate.lock().waits = true;
    for (at, waits) in [(placement(1, "old"), false), (placement(2, "new"), true)] {
        stage.ask(|p| p.reserve(&at)).unwrap();
        let (verdict, _) = stage.ask(|p| p.permit(&at)).unwrap();
        assert_eq!(matches!(verdict, Verdict::Wait { .. }), waits, "{at:?}");
    }
    stage.candidate.lock().fails = true;
    stage.label("c", "1");
    assert_eq!(stage.feasible("new"), Ok(0b111), "where it fails it is as if it were not there");
}

#[test]
fn it_is_not_called_at_exclusive_hooks() {
    let section = json!({ "hooks": ["filter", "queue-sort", "post-filter", "bind", "permit"] });
    let descriptor = Descriptor::from_manifest("New", &section).unwrap();
    let absent = Absent::new(descriptor, String::new());
    assert_eq!(absent.descriptor().hooks, Hooks::FILTER.or(Hooks::PERMIT));
    assert!(!absent.required());
}

#[test]
fn a_new_plugin_takes_no_part_in_rebalancing() {
    let descriptor = Descriptor::from_manifest("New", &json!({ "hooks": ["filter", "rebalance"] })).unwrap();
    assert_eq!(Absent::new(descriptor, String::new()).descriptor().hooks, Hooks::FILTER);
}
