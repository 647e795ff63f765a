//! The cycle without the other parts.

use super::{Attempt, Constraints, Cycle};
use crate::class::Unfit;
use crate::error::Failed;
use crate::fixtures;
use crate::placement::Evaluator;
use crate::pod::Uid;
use crate::queue::Backoff;
use crate::table::Slot;
use serde_json::json;
use std::sync::Arc;
use std::time::Instant;

struct Fixed {
    preferred: Arc<str>,
    barred: u64,
}

impl Constraints for Fixed {
    fn preferred_node(&self, _: &Uid) -> Option<&Arc<str>> {
        Some(&self.preferred)
    }

    fn barred(&mut self, _: &mut Evaluator<'_>, _: &Uid, _: Slot) -> Result<Vec<u64>, Failed> {
        Ok(vec![self.barred])
    }

    fn explain(&mut self, _: &mut Evaluator<'_>, _: &Uid, _: &Unfit) -> Result<Option<Unfit>, Failed> {
        Ok(None)
    }
}

/// Returns which of the nodes `a` and `b` a pod gets.
fn schedule(preferred: &str, barred: &[&str]) -> Option<String> {
    let now = Instant::now();
    let mut placer = fixtures::placer(&["a", "b"]);
    let barred = barred.iter().map(|node| 1 << placer.table().slot(node).unwrap()).sum();
    let mut constraints = Fixed { preferred: preferred.into(), barred };

    let uid: Uid = "pod".into();
    let pod = fixtures::add_pod(&mut placer, &uid, json!({}));
    let mut cycle = Cycle::new(Backoff::default());
    cycle.enqueue(&mut placer, &uid, &pod, now);
    assert_eq!(cycle.pop(&mut placer, now), Some(uid.clone()));

    match cycle.attempt(&mut placer, &mut constraints, &uid, pod.class, now) {
        Attempt::Fits(assignment) => placer.table().name(assignment.slot).map(ToString::to_string),
        Attempt::Unfit(..) => None,
        Attempt::Postponed => panic!("the pod was not evaluated"),
    }
}

#[test]
fn a_pod_gets_its_preferred_node() {
    assert_eq!(schedule("a", &[]).as_deref(), Some("a"));
    assert_eq!(schedule("b", &[]).as_deref(), Some("b"));
}

#[test]
fn a_barred_node_is_never_chosen() {
    assert_eq!(schedule("a", &["a"]).as_deref(), Some("b"));
    assert_eq!(schedule("a", &["a", "b"]), None);
}
