//! Compares a run that had a fault with the undisturbed runs. Pure.
//!
//! Whatever differs between the undisturbed runs is generated, and may have any value.

use super::journal::{Injection, Journal, Sent};
use crate::golden::scenario::ObjectId;
use crate::head::Head;
use base64::prelude::{BASE64_STANDARD, Engine};
use orlop_apimachinery::Gvr;
use orlop_apimachinery::patch::merge_patch;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

/// A key with more decisions than this is in a loop.
pub(super) const MAX_DECISIONS: usize = 40;
/// Shorter generated values can be equal by chance.
const MIN_UNIQUE_LENGTH: usize = 8;

/// How a run ended, before any deletion of its primaries.
pub(super) struct Run {
    objects: BTreeMap<ObjectId, Value>,
    /// Whether a handler has seen objects appear that otherwise exist from the start. It may rightly react to that change,
    /// as one that restarts a workload does.
    pub(super) has_other_history: bool,
    injections: Vec<Injection>,
    error: Option<String>,
    has_failed: bool,
    looping_key: Option<String>,
    deleted: BTreeSet<ObjectId>,
    secret_values: BTreeMap<(ObjectId, String), BTreeSet<String>>,
    sent: BTreeMap<String, Sent>,
}

impl Run {
    pub(super) fn new(mut objects: BTreeMap<ObjectId, Value>, journal: &mut Journal) -> Self {
        let bookkeeping = json!({ "metadata": { "managedFields": null, "generation": null } });
        for object in objects.values_mut() {
            merge_patch(object, &bookkeeping);
            decode_secret(object);
            normalize(object);
        }
        journal.sent.values_mut().filter_map(|sent| sent.body.as_mut()).for_each(normalize);

        let looping = journal.decisions.iter().find(|(_, decisions)| decisions.total > MAX_DECISIONS);
        Self {
            looping_key: looping.map(|(key, _)| key.clone()),
            objects,
            has_other_history: false,
            injections: journal.take_injections(),
            error: journal.error.clone(),
            has_failed: journal.has_failed,
            deleted: take(&mut journal.deleted),
            secret_values: take(&mut journal.secret_values),
            sent: take(&mut journal.sent),
        }
    }

    fn loop_finding(&self) -> Option<String> {
        let key = self.looping_key.as_ref()?;
        Some(format!("loop: {key} is reconciled more than {MAX_DECISIONS} times without settling"))
    }
}

/// Lets a generated value in a Secret be recognized elsewhere.
fn decode_secret(object: &mut Value) {
    if Head::of(object).kind != "Secret" {
        return;
    }
    for value in object.get_mut("data").and_then(Value::as_object_mut).into_iter().flat_map(Map::values_mut) {
        let bytes = BASE64_STANDARD.decode(value.as_str().unwrap_or_default());
        if let Ok(Ok(text)) = bytes.map(String::from_utf8) {
            *value = text.into();
        }
    }
}

/// Removes what depends on the timing and the order of writes.
fn normalize(value: &mut Value) {
    match value {
        Value::String(text) if text.parse::<jiff::Timestamp>().is_ok() => *value = "(a time)".into(),
        Value::Array(items) => items.iter_mut().for_each(normalize),
        Value::Object(fields) => {
            fields.remove("observedGeneration");
            fields.remove("resourceVersion");
            if let Some(Value::Array(conditions)) = fields.get_mut("conditions") {
                conditions.sort_by_key(|condition| condition["type"].to_string());
            }
            fields.values_mut().for_each(normalize);
        }
        _ => {}
    }
}

/// The undisturbed runs. There is at least one.
pub(super) struct Expected(Vec<Run>);

impl Expected {
    pub(super) const fn new(runs: Vec<Run>) -> Self {
        Self(runs)
    }

    pub(super) fn extend(&mut self, runs: Vec<Run>) {
        self.0.extend(runs);
    }

    pub(super) fn error(&self) -> Option<String> {
        self.0.iter().find_map(|run| run.error.clone())
    }

    /// Returns each fault at each step.
    pub(super) fn injections(&self) -> Vec<Injection> {
        self.0.first().map(|run| run.injections.clone()).unwrap_or_default()
    }

    /// Returns what is wrong even without a fault.
    pub(super) fn findings(&self) -> BTreeSet<String> {
        let mut found: BTreeSet<String> = self.0.iter().filter_map(Run::loop_finding).collect();
        for run in &self.0 {
            found.extend(
                run.sent.iter().filter(|(_, sent)| sent.is_repeated).map(|(request, _)| repeated(request)),
            );
        }
        found
    }

    pub(super) fn compare(&self, run: &Run) -> Vec<String> {
        if let Some(finding) = run.loop_finding() {
            return vec![finding];
        }

        let mut found = self.compare_history(run);
        found.extend(self.compare_requests(run));
        if !run.has_other_history {
            found.extend(self.compare_objects(run));
        }
        found
    }

    /// Returns the differences that only the author can judge.
    pub(super) fn questions(&self, run: &Run) -> Vec<String> {
        if run.has_other_history { self.compare_objects(run) } else { Vec::new() }
    }

    /// Whether the object exists at the end of every undisturbed run, so that its name is not generated.
    fn has(&self, id: &ObjectId) -> bool {
        self.0.iter().all(|run| run.objects.contains_key(id))
    }

    fn compare_history(&self, run: &Run) -> Vec<String> {
        let is_kept = |id: &&ObjectId| self.has(id) && self.0.iter().all(|it| !it.deleted.contains(*id));
        let mut found: Vec<String> =
            run.deleted.iter().filter(is_kept).map(|id| format!("wrong deletion: {id}")).collect();

        for (entry @ (id, key), values) in &run.secret_values {
            let counts: Option<Vec<usize>> =
                self.0.iter().map(|it| Some(it.secret_values.get(entry)?.len())).collect();
            if counts.is_some_and(|counts| counts.iter().all(|count| values.len() > *count)) {
                found.push(format!(
                    "replaced value: the key `{key}` of {id} got another value after it was stored"
                ));
            }
        }
        found
    }

    fn compare_requests(&self, run: &Run) -> Vec<String> {
        let count = |run: &Run, request: &str| run.sent.get(request).map_or(0, |sent| sent.distinct);
        let mut found = Vec::new();

        // The number of retries after an error depends on the timing.
        for (request, sent) in run.sent.iter().filter(|_| self.error().is_none()) {
            let is_wrong_deletion =
                request.starts_with("DELETE") && self.0.iter().all(|it| count(it, request) == 0);
            if is_wrong_deletion {
                found.push(format!("wrong deletion: {request}"));
            } else if sent.is_unfounded && self.0.iter().all(|it| count(it, request) == 0) {
                found.push(format!("unfounded request: {request} was sent because its look-up had failed"));
            } else if request.starts_with("POST")
                && self.0.iter().all(|it| sent.distinct > count(it, request).max(1))
            {
                found.push(repeated(request));
            }
        }

        // A POST whose failure is ignored may be an optional notification.
        let expected = self
            .0
            .iter()
            .take(1)
            .flat_map(|it| it.sent.keys())
            .filter(|it| run.has_failed || !it.starts_with("POST"));
        for request in expected.filter(|request| self.0.iter().all(|it| count(it, request) > 0)) {
            if count(run, request) == 0 {
                found.push(format!("missing request: {request} never succeeded"));
            }
        }
        found
    }

    fn compare_objects(&self, run: &Run) -> Vec<String> {
        let mut comparison = Comparison::default();
        for id in self.0.iter().take(1).flat_map(|it| it.objects.keys()).filter(|id| self.has(id)) {
            let expected: Vec<&Value> = self.0.iter().map(|it| &it.objects[id]).collect();
            match run.objects.get(id) {
                Some(actual) => comparison.compare(&format!("{id}: "), &expected, actual),
                None if run.deleted.contains(id) => {}
                None => comparison.found.push(format!("different end state: {id} does not exist")),
            }
        }

        for (request, actual) in
            run.sent.iter().filter_map(|(request, sent)| Some((request, sent.body.as_ref()?)))
        {
            let expected: Option<Vec<&Value>> =
                self.0.iter().map(|it| it.sent.get(request)?.body.as_ref()).collect();
            comparison.compare(&format!("the body of {request}: "), &expected.unwrap_or_default(), actual);
        }

        // Objects with generated names are only counted.
        let others =
            |run: &Run, gvr: &Gvr| run.objects.keys().filter(|id| id.gvr == *gvr && !self.has(id)).count();
        let resources: BTreeSet<&Gvr> =
            self.0.iter().chain([run]).flat_map(|it| it.objects.keys()).map(|id| &id.gvr).collect();
        for gvr in resources {
            let actual = others(run, gvr);
            let counts: BTreeSet<usize> = self.0.iter().map(|it| others(it, gvr)).collect();
            if let Some(count) = counts.first().filter(|_| !counts.contains(&actual)) {
                let resource = &gvr.resource;
                comparison
                    .found
                    .push(format!("different end state: {actual} other {resource} exist instead of {count}"));
            }
        }
        comparison.found
    }
}

fn repeated(request: &str) -> String {
    format!(
        "repeated request: {request}; record its result and send an Idempotency-Key, or look it up first, or mark its \
         response in the test with `repeatable: true`"
    )
}

#[derive(Default)]
struct Comparison<'v> {
    found: Vec<String>,
    /// For each generated text of the first undisturbed run, where it first appeared and what this run has there.
    generated: BTreeMap<&'v str, (String, &'v Value)>,
}

impl<'v> Comparison<'v> {
    fn compare(&mut self, path: &str, expected: &[&'v Value], actual: &'v Value) {
        let Some(&first) = expected.first() else { return };
        let is_generated = expected.iter().any(|value| *value != first);
        let has_one_shape = expected.iter().all(|value| match (first, value) {
            (Value::Object(a), Value::Object(b)) => a.keys().eq(b.keys()),
            (Value::Array(a), Value::Array(b)) => a.len() == b.len(),
            _ => false,
        });

        match (first, actual) {
            (Value::Object(a), Value::Object(b)) if has_one_shape => {
                let separator = if path.ends_with(' ') { "" } else { "." };
                for key in keys(a, b) {
                    let inner: Vec<&Value> = expected.iter().map(|value| &value[key]).collect();
                    self.compare(&format!("{path}{separator}{key}"), &inner, &actual[key]);
                }
            }
            (Value::Array(a), Value::Array(b)) if has_one_shape && a.len() == b.len() => {
                for (i, item) in b.iter().enumerate() {
                    let inner: Vec<&Value> = expected.iter().map(|value| &value[i]).collect();
                    self.compare(&format!("{path}[{i}]"), &inner, item);
                }
            }
            _ if is_generated && !has_one_shape && (!actual.is_null() || expected.contains(&actual)) => {
                self.compare_generated(path, first, actual);
            }
            _ if first == actual => {}
            _ => {
                let expected = if is_generated { "a generated value".to_owned() } else { show(first) };
                self.found
                    .push(format!("different end state: {path} is {} instead of {expected}", show(actual)));
            }
        }
    }

    /// A generated value that appears in two places must also be the same in both after a fault.
    fn compare_generated(&mut self, path: &str, expected: &'v Value, actual: &'v Value) {
        let Some(text) = expected.as_str().filter(|text| text.len() >= MIN_UNIQUE_LENGTH) else { return };
        let (origin, value) = self.generated.entry(text).or_insert_with(|| (path.to_owned(), actual));
        if *value != actual {
            self.found.push(format!("different end state: {path} differs from {origin}"));
        }
    }
}

fn keys<'m>(a: &'m Map<String, Value>, b: &'m Map<String, Value>) -> BTreeSet<&'m String> {
    a.keys().chain(b.keys()).collect()
}

fn show(value: &Value) -> String {
    if value.is_null() { "absent".to_owned() } else { format!("{:.200}", value.to_string()) }
}
