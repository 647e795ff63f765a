//! A revision that skipped a class prepares it again when the class becomes stale.

use super::*;

fn left_out() -> Prepared {
    Prepared { skip_filter: true, skip_score: true, until_stale: true, ..Prepared::default() }
}

/// Makes the plugin stop skipping, which it reports with the next sync.
fn comes_back(part: &Shared, stale: Stale) {
    let mut part = part.lock();
    part.prepared = Prepared::default();
    part.stale = stale;
    part.asked.clear();
}

#[test]
fn alone() {
    let mut stage = Stage::set(|active, _, _| active);
    stage.active.lock().prepared = left_out();
    assert_eq!(stage.feasible("x"), Ok(0b111));
    stage.label("a", "1");
    assert_eq!(stage.feasible("x"), Ok(0b111));
    assert!(!stage.active.lock().asked.contains(&"filter 1".to_owned()));
    comes_back(&stage.active, Stale::Classes(vec![1]));
    stage.label("a", "2");
    assert_eq!(stage.feasible("x"), Ok(0b011));
    assert_eq!(stage.active.lock().asked, ["sync full=false", "prepare 1", "filter 1", "score 1"]);
}

#[test]
fn as_a_canary() {
    for stale in [Stale::Classes(vec![1]), Stale::Everything] {
        let mut stage = Stage::canary();
        stage.candidate.lock().prepared = left_out();
        assert_eq!(stage.feasible("new"), Ok(0b111));
        comes_back(&stage.candidate, stale.clone());
        stage.label("a", "1");
        assert_eq!(stage.feasible("new"), Ok(0b110));

        // The reverse case: the active revision's result applies if the candidate is out of sync.
        let mut stage = Stage::canary();
        stage.active.lock().prepared = left_out();
        assert_eq!(stage.feasible("new"), Ok(0b110));
        comes_back(&stage.active, stale);
        stage.label("a", "1");
        assert_eq!(stage.feasible("new"), Ok(0b110));
        stage.candidate.lock().fails = true;
        stage.label("a", "2");
        assert_eq!(stage.feasible("new"), Ok(0b011));
    }
}

#[test]
fn as_a_shadow() {
    let mut stage = Stage::shadow();
    stage.candidate.lock().prepared = left_out();
    assert_eq!(stage.feasible("x"), Ok(0b011));
    stage.until("filter and score", |n| n.compared == 2);
    comes_back(&stage.candidate, Stale::Classes(vec![1]));
    stage.label("a", "1");
    assert_eq!(stage.feasible("x"), Ok(0b011));
    stage.until("the row that changed", |n| n.compared == 4);
    assert_eq!(stage.candidate.lock().asked, ["sync full=false", "prepare 1", "filter 1", "score 1"]);
}
