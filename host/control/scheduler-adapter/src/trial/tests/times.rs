//! All calls are timed, so that a candidate's latency budget covers every hook.

use super::*;
use orlop_plugin_set::comparison::Mode;
use orlop_plugin_set::rollout::{MIN_SAMPLES, Outcome, Rollout};
use orlop_scheduler::framework::{CandidatePods, Delta};

const PAUSE: Duration = Duration::from_millis(3);

/// A named call that is not about a class.
type Question = (&'static str, fn(&mut dyn SchedulerPlugin, &Placement) -> Result<(), PluginError>);

const QUESTIONS: [Question; 12] = [
    ("overlay", |p, _| p.overlay(1, &Delta { rows: vec![0], ..Delta::default() }).map(drop)),
    ("preEnqueue", |p, at| p.pre_enqueue(&at.fields).map(drop)),
    ("queueSort", |p, at| p.sort_key(&at.fields).map(drop)),
    ("reserve", |p, at| p.reserve(at)),
    ("permit", |p, at| p.permit(at).map(drop)),
    ("preBind", |p, at| p.pre_bind(at).map(drop)),
    ("bind", |p, at| p.bind(at).map(drop)),
    ("postBind", |p, at| p.post_bind(at)),
    ("unreserve", |p, at| p.unreserve(at).map(drop)),
    ("eligible", |p, at| p.eligible(&at.fields, 3, false).map(drop)),
    ("victims", |p, at| p.victims(&at.fields, &CandidatePods::default()).map(drop)),
    ("choose", |p, at| p.choose(&at.fields, &CandidatePods::default()).map(drop)),
];

#[test]
fn every_call_is_timed_for_both_revisions() {
    for active_is_slow in [true, false] {
        let mut stage = Stage::shadow();
        assert_eq!(stage.feasible("x"), Ok(0b011));
        stage.until("a mask and scores", |n| n.compared == 2);
        let slow = if active_is_slow { &stage.active } else { &stage.candidate };
        slow.lock().pause = PAUSE;
        let at = placement(7, "x");
        for (hook, question) in QUESTIONS {
            let before = stage.comparison.numbers();
            stage.ask(|plugin| question(plugin, &at)).unwrap();
            let after = stage.until(hook, |n| n.compared == before.compared + 1);
            let counts = (after.active.count, after.candidate.count);
            assert_eq!(counts, (before.active.count + 1, before.candidate.count + 1), "{hook}");
        }
        // Twelve of the fourteen calls were slow.
        let numbers = stage.comparison.numbers();
        let slow = if active_is_slow { numbers.active } else { numbers.candidate };
        assert!(slow.count == 14 && slow.mean > 2_500.0, "{numbers:?}");
        assert_eq!(numbers.different, 2, "the mask and the scores");
    }
}

#[test]
fn a_candidate_that_is_slow_in_placement_hooks_is_abandoned() {
    let rollout = |budget| -> Rollout {
        serde_json::from_value(json!({ "shadow": { "minimumRequests": 1 }, "latencyBudget": budget }))
            .unwrap()
    };
    let mut stage = Stage::shadow();
    stage.candidate.lock().pause = PAUSE;
    for pod in 1..=MIN_SAMPLES {
        stage.ask(|plugin| plugin.reserve(&placement(pod, "x"))).unwrap();
    }
    let numbers = stage.until("all are compared", |n| n.compared == MIN_SAMPLES);
    for budget in [json!({ "milliseconds": 1 }), json!({ "ratio": 2 })] {
        let judged = rollout(budget).judge(Mode::Shadow, &numbers, 0, "");
        assert!(matches!(&judged, Outcome::Abandon(reason, _) if reason.as_str() == "TooSlow"), "{judged:?}");
    }
    let patient = rollout(json!({ "milliseconds": 60_000 })).judge(Mode::Shadow, &numbers, 0, "");
    assert_eq!(patient, Outcome::Advance);
}
