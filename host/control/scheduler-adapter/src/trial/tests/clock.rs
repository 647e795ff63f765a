//! A candidate sees the same time as the active revision.

use super::*;

fn set_time(stage: &mut Stage, unix_millis: u64) {
    stage.ask(|plugin| Ok(plugin.set_time(unix_millis))).unwrap();
}

#[test]
fn a_shadow_that_lags_gets_the_time_of_each_call() {
    let mut stage = Stage::shadow();
    let gate = stage.gate.clone();
    let blocked = gate.lock();
    set_time(&mut stage, 1000);
    stage.feasible("x").unwrap();
    set_time(&mut stage, 2000);
    drop(blocked);

    stage.until("a mask and scores", |n| n.compared == 2);
    assert_eq!((stage.active.lock().now, stage.candidate.lock().now), (2000, 1000));
}

#[test]
fn a_canary_gets_the_time() {
    let mut stage = Stage::canary();
    set_time(&mut stage, 1000);
    assert_eq!((stage.active.lock().now, stage.candidate.lock().now), (1000, 1000));
}
