//! Lets two revisions of a scheduler plugin share one stream of calls although they declare different columns or fields.
//! The scheduler sends what either of them reads, and a [`View`] removes what one of them did not declare.

use orlop_scheduler::columns::{self, ColumnSet, EXTENDED, EXTENDED_BASE, PODS, TABLE, dictionary};
use orlop_scheduler::framework::{Call, Delta, Descriptor, ObjectChange, Placement, Subject, Watch};
use orlop_scheduler::projection::Projection;
use std::borrow::Cow;

/// Returns the first part of the candidate's declaration for which it cannot share the active revision's calls.
pub fn conflict(active: &Descriptor, candidate: &Descriptor) -> Option<&'static str> {
    let selections = |descriptor: &Descriptor| -> Vec<Watch> {
        descriptor.watches.iter().map(|watch| Watch { fields: Vec::new(), ..watch.clone() }).collect()
    };
    let parts = [
        ("name", active.name != candidate.name),
        ("hooks", active.hooks != candidate.hooks),
        ("normalize", active.normalize != candidate.normalize),
        ("watches", selections(active) != selections(candidate)),
    ];
    parts.into_iter().find(|(_, differs)| *differs).map(|(part, _)| part)
}

/// Returns the active revision's descriptor, extended by what the candidate reads.
pub(crate) fn widen(active: &Descriptor, candidate: &Descriptor) -> Descriptor {
    let extend = |own: &mut Vec<String>, other: &[String]| {
        let missing: Vec<String> = other.iter().filter(|field| !own.contains(field)).cloned().collect();
        own.extend(missing);
    };
    let mut shared = active.clone();
    shared.columns = active.columns.or(candidate.columns);
    shared.only_changed_columns &= candidate.only_changed_columns && active.columns == candidate.columns;
    shared.row_by_row &= candidate.row_by_row;
    extend(&mut shared.pod_fields, &candidate.pod_fields);
    extend(&mut shared.placed_pod_fields, &candidate.placed_pod_fields);
    for (watch, other) in shared.watches.iter_mut().zip(&candidate.watches) {
        // An empty list stands for whole objects.
        if watch.fields.is_empty() || other.fields.is_empty() {
            watch.fields.clear();
        } else {
            extend(&mut watch.fields, &other.fields);
        }
    }
    shared
}

/// The part of the shared calls that one revision declared. A field is `None` if nothing needs to be removed.
#[derive(Clone, Default)]
pub(crate) struct View {
    columns: Option<ColumnSet>,
    pod: Option<Projection>,
    placed_pod: Option<Projection>,
    /// By the position of the watch.
    objects: Vec<Option<Projection>>,
}

impl View {
    pub(crate) fn new(own: &Descriptor, shared: &Descriptor) -> Self {
        let narrower = |own: &[String], shared: &[String], always: &[&str]| {
            (own != shared)
                .then(|| Projection::new(own.iter().map(String::as_str).chain(always.iter().copied())))
        };
        let watch = |(own, shared): (&Watch, &Watch)| {
            narrower(&own.fields, &shared.fields, &["metadata.namespace", "metadata.name"])
        };
        Self {
            columns: (own.columns != shared.columns).then_some(own.columns),
            pod: narrower(&own.pod_fields, &shared.pod_fields, &[]),
            placed_pod: narrower(&own.placed_pod_fields, &shared.placed_pod_fields, &[]),
            objects: own.watches.iter().zip(&shared.watches).map(watch).collect(),
        }
    }

    /// Changes the pod fields that the revision receives.
    pub(crate) fn set_pod_fields(&mut self, own: &[String]) {
        self.pod = Some(Projection::new(own.iter().map(String::as_str)));
    }

    /// Whether the revision's mirror has all shared columns, so that the scheduler can verify its checksum.
    pub(crate) const fn has_all_columns(&self) -> bool {
        self.columns.is_none()
    }

    pub(crate) fn pod<'a>(&self, pod: &'a [u8]) -> Cow<'a, [u8]> {
        self.pod.as_ref().map_or(Cow::Borrowed(pod), |projection| projection.narrow(pod).into())
    }

    /// Passes the call to `f` with only the pod fields that the revision declared.
    pub(crate) fn with_call<R>(&self, call: Call<'_>, f: impl FnOnce(Call<'_>) -> R) -> R {
        let pod;
        let placement;
        let mut narrowed = call;
        match narrowed.subject() {
            Subject::Plugin => {}
            Subject::Pod(argument) => {
                pod = self.pod(argument);
                *argument = &pod;
            }
            Subject::Placement(argument) => {
                placement = self.placement(argument);
                *argument = &placement;
            }
        }

        f(narrowed)
    }

    fn placement<'a>(&self, placement: &'a Placement) -> Cow<'a, Placement> {
        match self.pod(&placement.fields) {
            Cow::Borrowed(_) => Cow::Borrowed(placement),
            Cow::Owned(fields) => Cow::Owned(Placement { fields: fields.into(), ..placement.clone() }),
        }
    }

    pub(crate) fn objects<'a>(&self, changes: &'a [ObjectChange]) -> Cow<'a, [ObjectChange]> {
        if self.objects.iter().all(Option::is_none) {
            return Cow::Borrowed(changes);
        }
        let narrow = |change: &ObjectChange| match self.objects.get(change.watch as usize) {
            Some(Some(projection)) if !change.object.is_empty() => {
                ObjectChange { object: projection.narrow(&change.object).into(), ..change.clone() }
            }
            _ => change.clone(),
        };
        changes.iter().map(narrow).collect()
    }

    pub(crate) fn delta<'a>(&self, delta: &'a Delta) -> Cow<'a, Delta> {
        let mut delta = Cow::Borrowed(delta);
        if let Some(own) = self.columns {
            let has = |number: u32| match TABLE.iter().position(|(_, known)| *known == number) {
                Some(index) => own.has(index),
                None => number > EXTENDED_BASE && own.has(EXTENDED),
            };
            let delta = delta.to_mut();
            delta.s64_columns.retain(|column| has(column.column));
            delta.u32_columns.retain(|column| has(column.column));
            delta.list_columns.retain(|column| has(column.column));
            delta.dictionaries.retain(|entries| match (entries.dictionary as usize).wrapping_sub(1) {
                dictionary::PODS => own.has(PODS),
                other => own.intersects(columns::readers_of(other)),
            });
        }
        if let Some(projection) = &self.placed_pod {
            let dictionaries = delta.to_mut().dictionaries.iter_mut();
            let of_pods = dictionaries.filter(|entries| entries.dictionary as usize == dictionary::PODS + 1);
            for entry in of_pods.flat_map(|entries| &mut entries.entries) {
                *entry = String::from_utf8_lossy(&projection.narrow(entry.as_bytes())).into_owned();
            }
        }
        delta
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_scheduler::pod::PodFacts;
    use orlop_scheduler::table::{MirrorState, NodeFacts, NodeTable};
    use serde_json::{Value, json};

    fn descriptor(columns: &[&str], field: &str, watched: &[&str]) -> Descriptor {
        let watch = json!({ "apiVersion": "v1", "resource": "configmaps", "fields": watched });
        let section = json!({ "hooks": ["filter"], "columns": columns, "podFields": [field],
            "placedPodFields": [field], "watches": [watch] });
        Descriptor::from_manifest("P", &section).unwrap()
    }

    #[test]
    fn each_revision_receives_what_the_scheduler_would_send_to_it_alone() {
        let active =
            descriptor(&["node.labels", "allocatable.cpu", "node.pods"], "metadata.labels", &["data.a"]);
        let candidate = descriptor(&["node.name", "extended", "node.pods"], "spec.priority", &[]);
        assert_eq!(conflict(&active, &candidate), None);
        assert_eq!(conflict(&active, &Descriptor { watches: Vec::new(), ..active.clone() }), Some("watches"));
        let shared = widen(&active, &candidate);

        let mut table = NodeTable::new();
        table.placed_mut().read(shared.placed_pod_fields.clone());
        let node = json!({ "metadata": { "name": "a", "labels": { "x": "1" } },
            "status": { "allocatable": { "cpu": "4", "example.com/gpu": "2" } } });
        table.set_node("a", &NodeFacts::from_value(&node).unwrap());
        let pod =
            json!({ "metadata": { "name": "p", "labels": { "app": "web" } }, "spec": { "priority": 7 } });
        let footprint = PodFacts::from_value(pod.clone()).footprint(&mut table);
        table.add_pod("a", &footprint);
        let delta = |of: &Descriptor| {
            table.delta(of.columns.or(ColumnSet::PRESENCE), &mut MirrorState::of(of)).unwrap()
        };
        let fields = |of: &Descriptor| Projection::new(of.pod_fields.iter().map(String::as_str)).text(&pod);
        for own in [&active, &candidate, &shared] {
            let view = View::new(own, &shared);
            assert_eq!(*view.delta(&delta(&shared)), delta(own));
            assert_eq!(*view.pod(&fields(&shared)), fields(own));
        }

        let object = json!({ "metadata": { "name": "c" }, "data": { "a": "1", "b": "2" } });
        let change = |object: &[u8]| ObjectChange {
            watch: 0,
            namespace: "".into(),
            name: "c".into(),
            object: object.into(),
        };
        let changes = [change(object.to_string().as_bytes()), change(b"")];
        assert_eq!(*View::new(&candidate, &shared).objects(&changes), changes);
        let narrowed = View::new(&active, &shared).objects(&changes);
        let received: Value = serde_json::from_slice(&narrowed[0].object).unwrap();
        assert_eq!(received, json!({ "metadata": { "name": "c" }, "data": { "a": "1" } }));
        assert_eq!(narrowed[1], changes[1], "a deletion stays empty");
    }

    #[test]
    fn a_field_that_is_too_deep_to_parse_does_not_hide_the_others() {
        let own = descriptor(&[], "spec.priority", &[]);
        let shared = widen(&own, &descriptor(&[], "metadata", &[]));
        let pod = format!(r#"{{"metadata":{}{},"spec":{{"priority":7}}}}"#, "[".repeat(200), "]".repeat(200));

        assert_eq!(*View::new(&own, &shared).pod(pod.as_bytes()), *br#"{"spec":{"priority":7}}"#);
    }
}
