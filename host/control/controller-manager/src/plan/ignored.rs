//! Finds the parts of a plan that the host would ignore.
//!
//! Such a part is only reported, so that released plugins keep running, unless the write could do something other than its
//! author meant. That write is refused.

use super::{Event, MAX_COUNT, Op, Plan, Write};
use orlop_client::write::UnknownFields;
use std::fmt;

/// The fields that decide what a write does. A misspelling of one changes the write.
const DECISIVE_FIELDS: [&str; 11] = [
    "apiVersion",
    "resource",
    "namespace",
    "name",
    "subresource",
    "body",
    "count",
    "uid",
    "resourceVersion",
    "jsonPatch",
    "strategicMerge",
];
/// Parts of the names of Kubernetes' request options and of an object's own fields, in lower case.
const DECISIVE_WORDS: [&str; 18] = [
    "dryrun",
    "selector",
    "condition",
    "option",
    "force",
    "field",
    "patch",
    "merge",
    "strateg",
    "type",
    "version",
    "namespace",
    "data",
    "spec",
    "status",
    "label",
    "annotation",
    "owner",
];
/// Unknown fields that only describe a write. A deletion cannot be undone, so it is refused with any other.
const DESCRIPTIVE_FIELDS: [&str; 6] = ["kind", "comment", "description", "note", "reason", "message"];
/// The reasons that plans commonly ignore. Admission plugins can define others, so only misspellings are reported.
const REASONS: [&str; 6] =
    ["NotFound", "AlreadyExists", "Conflict", "Forbidden", "Invalid", "NamespaceTerminating"];
/// Names are cut to this many characters, which also bounds the cost of comparing them.
const MAX_NAME: usize = 64;

/// A part of a plan that has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ignored {
    /// Names the field. It never contains a body.
    pub message: String,
    /// Whether the write is refused because of it.
    pub is_refused: bool,
}

impl fmt::Display for Ignored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", if self.is_refused { "refused" } else { "ignored" }, self.message)
    }
}

/// Checks a plan and its writes.
pub fn in_plan(plan: &Plan) -> impl Iterator<Item = Ignored> {
    let unknown = names(&plan.unknown).map(|name| Ignored {
        message: format!(
            "a plan has the unknown field `{name}`; expected writes, afterMilliseconds, error, memo, \
             queries, children, status or conditions"
        ),
        is_refused: false,
    });
    let malformed =
        plan.malformed.iter().map(|message| Ignored { message: message.clone(), is_refused: true });
    unknown.chain(malformed).chain(plan.writes.iter().flat_map(|write| in_write(write)))
}

/// Checks one write.
#[must_use]
pub fn in_write(write: &Write) -> Vec<Ignored> {
    let mut check = Check { write, found: Vec::new() };
    check.unknown_fields();
    check.unused_fields();
    check.values();
    for event in write.event.iter().chain(&write.failure_event) {
        check.event(event);
    }
    check.found
}

/// Returns why a write must not be performed.
#[must_use]
pub fn refusal(write: &Write) -> Option<String> {
    in_write(write).into_iter().find(|ignored| ignored.is_refused).map(|ignored| ignored.message)
}

fn shorten(name: &str) -> String {
    name.chars().take(MAX_NAME).collect()
}

/// A field that is null counts as absent.
fn names(unknown: &UnknownFields) -> impl Iterator<Item = String> {
    unknown.iter().filter(|(_, value)| !value.is_null()).map(|(name, _)| shorten(name))
}

fn normalize(name: &str) -> String {
    name.replace(['_', '-'], "").to_lowercase()
}

fn misspelling_of(name: &str, known: &[&'static str]) -> Option<&'static str> {
    let name = normalize(name);
    known.iter().copied().find(|known| strsim::osa_distance(&name, &normalize(known)) <= 1 + known.len() / 8)
}

struct Check<'w> {
    write: &'w Write,
    found: Vec<Ignored>,
}

impl Check<'_> {
    fn report(&mut self, problem: &str, is_refused: bool) {
        let message = match self.write.op {
            Op::Event => format!("an event {problem}"),
            op => format!("a write ({} {}) {problem}", op.verb(), shorten(&self.write.resource)),
        };
        self.found.push(Ignored { message, is_refused: is_refused && self.write.op != Op::Event });
    }

    fn warn(&mut self, problem: &str) {
        self.report(problem, false);
    }

    fn refuse(&mut self, problem: &str) {
        self.report(problem, true);
    }

    const fn is_deletion(&self) -> bool {
        matches!(self.write.op, Op::Delete | Op::DeleteCollection)
    }

    fn unknown_fields(&mut self) {
        for name in names(&self.write.unknown) {
            let problem = format!("has the unknown field `{name}`");
            let normalized = normalize(&name);
            if DESCRIPTIVE_FIELDS.contains(&normalized.as_str()) {
                self.warn(&problem);
            } else if let Some(meant) = misspelling_of(&name, &DECISIVE_FIELDS) {
                self.refuse(&format!("{problem}; did you mean `{meant}`?"));
            } else if normalized.contains("selector") {
                self.refuse(&format!("{problem}; read the objects as an input, and write each one by name"));
            } else {
                let is_decisive = DECISIVE_WORDS.iter().any(|word| normalized.contains(word));
                self.report(&problem, is_decisive || self.is_deletion());
            }
        }
    }

    /// Reports the known fields that the write's operation does not read.
    fn unused_fields(&mut self) {
        let write = self.write;
        let is_deletion = self.is_deletion();
        let is_collection = write.op == Op::DeleteCollection;
        let is_event = write.op == Op::Event;
        let has_preconditions = matches!(write.op, Op::Update | Op::Patch | Op::Delete);
        let has_body = !write.body.is_null() && write.body.as_object().is_none_or(|body| !body.is_empty());

        let restrictions = [
            ("name", !write.name.is_empty() && (is_collection || is_event)),
            ("subresource", !write.subresource.is_empty() && (is_deletion || is_event)),
            ("body", has_body && (is_deletion || is_event)),
            ("uid", !write.uid.is_empty() && !has_preconditions),
            ("resourceVersion", !write.resource_version.is_empty() && !has_preconditions),
            ("gracePeriodSeconds", write.grace_period_seconds.is_some() && !is_deletion),
            ("propagation", !write.propagation.is_empty() && !is_deletion),
            ("count", write.count.is_some_and(|count| count != 1) && write.op != Op::Create),
        ];
        // An eviction or a binding is a create, but acts on an existing object.
        let is_irreversible = is_deletion || write.op == Op::Create && !write.subresource.is_empty();
        for (field, _) in restrictions.into_iter().filter(|(_, is_unused)| *is_unused) {
            self.report(&format!("has `{field}`, which this operation does not support"), is_irreversible);
        }

        if (write.json_patch || write.strategic_merge) && write.op != Op::Patch {
            // An update would replace the whole object with the patch.
            self.report("has `jsonPatch` or `strategicMerge`, but is not a patch", write.op == Op::Update);
        } else if write.json_patch && write.strategic_merge {
            self.warn("has both `jsonPatch` and `strategicMerge`");
        }
    }

    fn values(&mut self) {
        let write = self.write;
        if self.is_deletion() {
            let options = write.deletion();
            if !write.propagation.is_empty() && options.propagation.is_none() {
                self.refuse("has a `propagation` other than Background, Foreground or Orphan");
            }
            if !write.resource_version.is_empty() && options.resource_version.is_none() {
                self.refuse("has a `resourceVersion` that is not a number");
            }
        }

        let names_another = || !write.name.is_empty() && write.body["metadata"]["name"] != write.name;
        match write.op {
            Op::Update | Op::Patch | Op::Delete if write.name.is_empty() => self.refuse("has no `name`"),
            Op::Create | Op::Update | Op::Patch if write.body.is_null() => self.refuse("has no `body`"),
            Op::Create if write.subresource.is_empty() && names_another() => {
                self.warn("has a `name` other than the `metadata.name` of its body");
            }
            Op::Event if write.event.is_none() => self.warn("has no `event`"),
            Op::Event if write.failure_event.is_some() => self.warn("has `failureEvent`, but cannot fail"),
            _ => {}
        }

        if write.count.is_some_and(|count| count > MAX_COUNT) {
            self.warn(&format!("has a `count` above the limit of {MAX_COUNT}"));
        }
        for reason in write.ignore.iter().filter(|reason| !REASONS.contains(&reason.as_str())) {
            let reason = shorten(reason);
            if let Some(meant) = misspelling_of(&reason, &REASONS) {
                self.warn(&format!("has `{reason}` in `ignore`; did you mean `{meant}`?"));
            } else if !reason.starts_with(char::is_uppercase) {
                self.warn(&format!("has `{reason}` in `ignore`; expected a reason such as NotFound"));
            }
        }
    }

    fn event(&mut self, event: &Event) {
        for name in names(&event.unknown) {
            self.warn(&format!(
                "has the unknown Event field `{name}`; expected type, reason, message or about"
            ));
        }
        for name in event.about.iter().flat_map(|about| names(&about.unknown)) {
            self.warn(&format!("has the unknown Event field `about.{name}`"));
        }
        if !["", "Normal", "Warning"].contains(&event.kind.as_str()) {
            self.warn("has an Event `type` other than Normal or Warning");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn check(op: &str, field: &str, value: Value) -> Vec<Ignored> {
        let mut write = json!({ "op": op, "apiVersion": "v1", "resource": "pods", "body": {} });
        if !matches!(op, "create" | "deleteCollection") {
            write["name"] = "a".into();
        }
        write[field] = value;
        in_write(&serde_json::from_value(write).unwrap())
    }

    #[test]
    fn a_write_is_refused_only_if_its_meaning_would_change() {
        for (op, field, value, is_refused) in [
            ("deleteCollection", "labelSelector", json!("a=b"), true),
            ("deleteCollection", "olderThan", json!(5), true),
            ("deleteCollection", "name", json!("a"), true),
            ("deleteCollection", "count", json!(5), true),
            ("delete", "name", json!(""), true),
            ("delete", "body", json!({ "dryRun": ["All"] }), true),
            ("delete", "propagation", json!("orphan"), true),
            ("delete", "resourceVersion", json!("latest"), true),
            ("patch", "dry_run", json!(true), true),
            ("patch", "subResource", json!("status"), true),
            ("create", "namepsace", json!("a"), true),
            ("update", "strategicMerge", json!(true), true),
            ("delete", "kind", json!("Pod"), false),
            ("delete", "ignore", json!(["Notfound"]), false),
            ("patch", "ticket", json!(7), false),
            ("patch", "propagation", json!("Orphan"), false),
            ("create", "name", json!("other"), false),
        ] {
            let found = check(op, field, value);
            let [found] = found.as_slice() else { panic!("{op} {field}: {found:?}") };
            assert!(found.message.contains(field) && found.is_refused == is_refused, "{op} {field}: {found}");
        }
    }

    #[test]
    fn null_counts_as_absent_and_nested_fields_are_checked() {
        for field in ["labelSelector", "uid", "ignore", "parallel", "event", "count"] {
            assert_eq!(check("delete", field, Value::Null), [], "{field}");
        }

        let event = json!({ "reason": null, "msg": "m", "about": { "name": "a", "uid": null, "id": 1 } });
        assert_eq!(check("patch", "event", event).len(), 2);
    }
}
