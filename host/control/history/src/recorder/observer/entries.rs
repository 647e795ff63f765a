//! Converts changes that were received over a network to an entry of the file.

use crate::file::{Entry, EntryKind};
use crate::history::{History, Millis, PodRecord, Stage, created_at};
use crate::objects::KUEUE_QUEUE_LABEL;
use crate::pod::PodView;
use crate::recorder::Change;
use orlop_apimachinery::Object;

/// A change that is received later than this gets the time in its object, which is in whole seconds.
const MAX_DELAY: Millis = 5000;
/// Names the PodGroup of a pod for Volcano.
const GROUP_ANNOTATION: &str = "scheduling.k8s.io/group-name";
const MAX_NAME_BYTES: usize = 253;

pub(super) fn build(kind: EntryKind, until: Millis, mut changes: Vec<(Millis, Change)>) -> Entry {
    backdate(&mut changes);

    let mut history = History::default();
    for (at, change) in &changes {
        change.add_to(&mut history, *at);
        if let Change::Pod { object, .. } | Change::ExistingPod(object) = change
            && let Some(record) = history.pod_mut(object.uid())
        {
            add_details(record, object);
        }
    }
    Entry { kind, until, history }
}

/// Corrects the times of the changes that a resumed watch delivers late.
fn backdate(changes: &mut [(Millis, Change)]) {
    // A deletion has no time of its own, but it happened before the changes that follow it.
    let mut next = Millis::MAX;
    for (at, change) in changes.iter_mut().rev() {
        let Change::Pod { object, from, to } = change else { continue };
        let own = match (*from, *to) {
            (None, _) => created_at(object),
            (_, Some(Stage::Bound)) => PodView::of(object).and_then(|pod| pod.scheduled_at()),
            (_, Some(Stage::Ended)) => PodView::of(object).and_then(|pod| pod.finished_at()),
            _ => None,
        };
        *at = own.filter(|own| *own < *at - MAX_DELAY).unwrap_or(*at).min(next);

        // A node can report an end long after it happened.
        if *to != Some(Stage::Ended) {
            next = *at;
        }
    }
}

/// Adds what a replay must know about the pods of other schedulers.
fn add_details(record: &mut PodRecord, pod: &Object) {
    record.group = pod.annotation(GROUP_ANNOTATION).filter(|name| name.len() <= MAX_NAME_BYTES);
    if let Some(view) = PodView::of(pod) {
        record.has_volume_claims = view.has_volume_claims();
        record.has_resource_claims = !view.spec.resource_claims.is_empty();
        record.preempted = view.was_preempted();
    }

    // The time behind Kueue's scheduling gate is time in its queue.
    if pod.label(KUEUE_QUEUE_LABEL).is_some()
        && let Some(created) = created_at(pod)
        && created < record.arrived - MAX_DELAY
    {
        record.arrived = created;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::sync::Arc;

    #[test]
    fn late_changes_get_the_times_of_their_objects() {
        let change = |uid: &str, created: &str, from, to| {
            let metadata =
                json!({ "name": uid, "uid": uid, "creationTimestamp": format!("1970-01-01T00:{created}Z") });
            let object = Arc::new(Object::from_value(&json!({ "metadata": metadata })).unwrap());
            (60_500, Change::Pod { object, from, to })
        };
        let changes = vec![
            change("deleted", "00:01", Some(Stage::Pending), None),
            change("late", "00:20", None, Some(Stage::Pending)),
            change("prompt", "01:00", None, Some(Stage::Pending)),
        ];

        let pods = build(EntryKind::Changes, 0, changes).history.pods;
        let times: Vec<_> = pods.iter().map(|pod| (pod.arrived, pod.ended)).collect();
        assert_eq!(times, [(1000, Some(20_000)), (20_000, None), (60_500, None)]);
    }
}
