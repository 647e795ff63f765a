//! Refuses a write with a field that is unknown, or that its operation would not use.
//!
//! The API server checks the write's body.

use super::{Event, MAX_COUNT, Op, Write};
use crate::header::Metadata;
use orlop_client::write::UnknownFields;

/// A write that must not be performed. The author must fix the plugin. The message never contains a body.
#[derive(Debug, thiserror::Error)]
#[error("{subject} {problem}")]
pub struct InvalidWrite {
    subject: String,
    problem: Problem,
}

#[derive(Debug, thiserror::Error)]
enum Problem {
    #[error("has the unknown field `{0}`; correct or remove it")]
    Unknown(String),
    #[error("has `{0}`, which this operation does not support")]
    Unsupported(&'static str),
    #[error("has no `{0}`")]
    Missing(&'static str),
    #[error("has {0}")]
    Invalid(&'static str),
    #[error("has a `count` above the limit of {MAX_COUNT}")]
    TooMany,
}

/// Checks one write.
///
/// # Errors
/// Names the first field that is wrong.
pub fn check_write(write: &Write) -> Result<(), InvalidWrite> {
    let problem = unknown_field(write)
        .map(Problem::Unknown)
        .or_else(|| unsupported_field(write).map(Problem::Unsupported))
        .or_else(|| missing_field(write).map(Problem::Missing))
        .or_else(|| invalid_value(write).map(Problem::Invalid))
        .or_else(|| write.count.filter(|count| *count > MAX_COUNT).map(|_| Problem::TooMany));
    let Some(problem) = problem else { return Ok(()) };

    let subject = match write.op {
        Op::Event => "an event".to_owned(),
        op => format!("a write ({} {:.64})", op.verb(), write.resource),
    };
    Err(InvalidWrite { subject, problem })
}

/// A field that is null counts as absent.
pub(super) fn first_unknown(fields: &UnknownFields) -> Option<String> {
    fields.iter().find(|(_, value)| !value.is_null()).map(|(name, _)| format!("{name:.64}"))
}

fn unknown_field(write: &Write) -> Option<String> {
    let in_event = |event: &Event| {
        let in_about = || Some(format!("about.{}", first_unknown(&event.about.as_ref()?.unknown)?));
        first_unknown(&event.unknown).or_else(in_about)
    };

    first_unknown(&write.unknown)
        .or_else(|| Some(format!("event.{}", in_event(write.event.as_ref()?)?)))
        .or_else(|| Some(format!("failureEvent.{}", in_event(write.failure_event.as_ref()?)?)))
}

const fn is_deletion(write: &Write) -> bool {
    matches!(write.op, Op::Delete | Op::DeleteCollection)
}

fn first_true<const N: usize>(cases: [(&'static str, bool); N]) -> Option<&'static str> {
    cases.into_iter().find_map(|(text, is_true)| is_true.then_some(text))
}

fn unsupported_field(write: &Write) -> Option<&'static str> {
    let is_deletion = is_deletion(write);
    let is_event = write.op == Op::Event;
    let has_preconditions = matches!(write.op, Op::Update | Op::Patch | Op::Delete);
    let has_body = !write.body.is_null() && write.body.as_object().is_none_or(|body| !body.is_empty());

    first_true([
        ("name", !write.name.is_empty() && (write.op == Op::DeleteCollection || is_event)),
        ("subresource", !write.subresource.is_empty() && (is_deletion || is_event)),
        ("body", has_body && (is_deletion || is_event)),
        ("uid", !write.uid.is_empty() && !has_preconditions),
        ("resourceVersion", !write.resource_version.is_empty() && !has_preconditions),
        ("gracePeriodSeconds", write.grace_period_seconds.is_some() && !is_deletion),
        ("propagation", !write.propagation.is_empty() && !is_deletion),
        ("count", write.count.is_some_and(|count| count != 1) && write.op != Op::Create),
        ("jsonPatch", write.json_patch && write.op != Op::Patch),
        ("strategicMerge", write.strategic_merge && write.op != Op::Patch),
        ("failureEvent", write.failure_event.is_some() && is_event),
    ])
}

fn missing_field(write: &Write) -> Option<&'static str> {
    first_true([
        ("name", write.name.is_empty() && matches!(write.op, Op::Update | Op::Patch | Op::Delete)),
        ("body", write.body.is_null() && matches!(write.op, Op::Create | Op::Update | Op::Patch)),
        ("event", write.event.is_none() && write.op == Op::Event),
    ])
}

fn invalid_value(write: &Write) -> Option<&'static str> {
    let creates_object = write.op == Op::Create && write.subresource.is_empty();
    let mut events = write.event.iter().chain(&write.failure_event);

    first_true([
        (
            "a `propagation` other than Background, Foreground or Orphan",
            !write.propagation.is_empty() && write.deletion().propagation.is_none(),
        ),
        (
            "a `resourceVersion` that is not a number",
            is_deletion(write)
                && !write.resource_version.is_empty()
                && write.deletion().resource_version.is_none(),
        ),
        ("both `jsonPatch` and `strategicMerge`", write.json_patch && write.strategic_merge),
        (
            "a `name` other than the `metadata.name` of its body",
            creates_object && !write.name.is_empty() && Metadata::of(&write.body).name.text() != write.name,
        ),
        (
            "an `event` or a `failureEvent` whose `type` is not Normal or Warning",
            events.any(|event| !["", "Normal", "Warning"].contains(&event.kind.as_str())),
        ),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn check(op: &str, field: &str, value: Value) -> Result<(), String> {
        let mut write = json!({ "op": op, "apiVersion": "v1", "resource": "pods", "body": {} });
        if !matches!(op, "create" | "deleteCollection") {
            write["name"] = "a".into();
        }
        write[field] = value;
        check_write(&serde_json::from_value(write).unwrap()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_field_that_is_unknown_or_would_have_no_effect_is_refused() {
        for (op, field, value) in [
            ("deleteCollection", "labelSelector", json!("a=b")),
            ("deleteCollection", "name", json!("a")),
            ("deleteCollection", "count", json!(5)),
            ("delete", "name", json!("")),
            ("delete", "body", json!({ "dryRun": ["All"] })),
            ("delete", "propagation", json!("orphan")),
            ("delete", "resourceVersion", json!("latest")),
            ("delete", "kind", json!("Pod")),
            ("patch", "subResource", json!("status")),
            ("patch", "ticket", json!(7)),
            ("patch", "propagation", json!("Orphan")),
            ("patch", "event", json!({ "type": "Info" })),
            ("update", "strategicMerge", json!(true)),
            ("create", "name", json!("other")),
            ("create", "count", json!(10_001)),
        ] {
            let message = check(op, field, value).unwrap_err();
            assert!(message.contains(&format!("`{field}`")), "{op} {field}: {message}");
        }
    }

    #[test]
    fn null_counts_as_absent_and_nested_fields_are_checked() {
        for field in ["labelSelector", "uid", "ignore", "parallel", "event", "count"] {
            assert_eq!(check("delete", field, Value::Null), Ok(()), "{field}");
        }

        let event = json!({ "reason": null, "about": { "name": "a", "uid": null, "id": 1 } });
        let expected = "a write (patch pods) has the unknown field `event.about.id`; correct or remove it";
        assert_eq!(check("patch", "event", event).unwrap_err(), expected);
        assert!(
            check("patch", "failureEvent", json!({ "msg": "m" })).unwrap_err().contains("`failureEvent.msg`")
        );
    }
}
