//! `events.k8s.io/v1` Events: the same objects as in `v1`, with other field names.
//!
//! Source: `pkg/apis/events/v1/conversion.go`, `ValidateEventCreate`.

use crate::core::events::{COLUMNS, TTL, cells, namespace_errors};
use crate::json::{number, text};
use crate::{Column, Context, GarbageCollectionPolicy, Resource, SelectableField, Strategy};
use orlop_apimachinery::field::{Path, invalid, required};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::{Map, Value};

pub(crate) fn rows() -> Vec<Resource> {
    let row = Resource::new("events.k8s.io", "events", "Event", Events).short(&["ev"]);
    vec![Resource { converts: true, ..row }]
}

/// The strategy of `events.k8s.io/v1` events.
#[derive(Debug)]
pub(crate) struct Events;

/// Maximum length of the action, reason and reporting instance in `events.k8s.io/v1`.
const MAX_NAME: usize = 128;
/// Maximum length of the note in `events.k8s.io/v1`.
const MAX_NOTE: usize = 1024;

const NEW_FIELDS: &[SelectableField] = &[
    SelectableField::new("regarding.kind", &[&["regarding", "kind"]]),
    SelectableField::new("regarding.namespace", &[&["regarding", "namespace"]]),
    SelectableField::new("regarding.name", &[&["regarding", "name"]]),
    SelectableField::new("regarding.uid", &[&["regarding", "uid"]]),
    SelectableField::new("regarding.apiVersion", &[&["regarding", "apiVersion"]]),
    SelectableField::new("regarding.resourceVersion", &[&["regarding", "resourceVersion"]]),
    SelectableField::new("regarding.fieldPath", &[&["regarding", "fieldPath"]]),
    SelectableField::new("reason", &[&["reason"]]),
    SelectableField::new("reportingController", &[&["reportingController"]]),
    SelectableField::new("type", &[&["type"]]),
];

/// Name in `v1`, name in `events.k8s.io/v1`.
const RENAMED: &[(&str, &str)] = &[
    ("involvedObject", "regarding"),
    ("message", "note"),
    ("reportingComponent", "reportingController"),
    ("source", "deprecatedSource"),
    ("firstTimestamp", "deprecatedFirstTimestamp"),
    ("lastTimestamp", "deprecatedLastTimestamp"),
    ("count", "deprecatedCount"),
];

fn rename<'a>(object: &mut Value, pairs: impl Iterator<Item = (&'a str, &'a str)>, api_version: &str) {
    let Some(map) = object.as_object_mut() else { return };
    for (from, to) in pairs {
        if let Some(value) = map.remove(from) {
            map.insert(to.to_owned(), value);
        }
    }
    map.insert("apiVersion".into(), api_version.into());
}

/// Makes the checks that `events.k8s.io/v1` adds to those of `v1`. Source: `ValidateEventCreate`.
fn strict_errors(event: &Value) -> Vec<Cause> {
    let mut errors = Vec::new();
    for (key, qualified) in
        [("reportingController", true), ("reportingInstance", false), ("action", false), ("reason", false)]
    {
        let (path, value) = (Path::new(key), text(event, &[key]));
        if value.is_empty() {
            errors.push(required(&path, ""));
        } else if qualified {
            errors.extend(names::qualified_name(value).iter().map(|reason| invalid(&path, value, reason)));
        } else if value.len() > MAX_NAME {
            errors.push(invalid(&path, "", &format!("can have at most {MAX_NAME} characters")));
        }
    }
    if text(event, &["note"]).len() > MAX_NOTE {
        errors.push(invalid(&Path::new("message"), "", &format!("can have at most {MAX_NOTE} characters")));
    }
    if text(event, &["eventTime"]).is_empty() {
        errors.push(required(&Path::new("eventTime"), ""));
    }
    let kind = text(event, &["type"]);
    if !matches!(kind, "Normal" | "Warning") {
        errors.push(invalid(&Path::new("type"), "", &format!("has invalid value: {kind}")));
    }
    for (old, new) in
        [("firstTimestamp", "deprecatedFirstTimestamp"), ("lastTimestamp", "deprecatedLastTimestamp")]
    {
        if !text(event, &[new]).is_empty() {
            errors.push(invalid(&Path::new(old), "", "needs to be unset"));
        }
    }
    if number(event, &["deprecatedCount"]) != 0 {
        errors.push(invalid(&Path::new("count"), "", "needs to be unset"));
    }
    if ["component", "host"].iter().any(|key| !text(event, &["deprecatedSource", key]).is_empty()) {
        errors.push(invalid(&Path::new("source"), "", "needs to be unset"));
    }
    errors
}

impl Strategy for Events {
    fn default_garbage_collection_policy(&self) -> GarbageCollectionPolicy {
        GarbageCollectionPolicy::Unsupported
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let mut errors = namespace_errors(object, "regarding");
        errors.extend(strict_errors(object));
        errors
    }

    fn validate_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = namespace_errors(new, "regarding");
        let fixed = [
            "regarding",
            "related",
            "reason",
            "type",
            "action",
            "reportingController",
            "reportingInstance",
            "eventTime",
        ];
        for key in fixed {
            if new.get(key) != old.get(key) {
                let value = new.get(key).cloned().unwrap_or_default();
                errors.push(invalid(&Path::new(key), value, "field is immutable"));
            }
        }
        errors
    }

    fn allow_create_on_update(&self) -> bool {
        true
    }

    fn selectable_fields(&self) -> &'static [SelectableField] {
        NEW_FIELDS
    }

    fn stored_field<'n>(&self, name: &'n str) -> std::borrow::Cow<'n, str> {
        match name.strip_prefix("regarding.") {
            Some(rest) => format!("involvedObject.{rest}").into(),
            None if name == "reportingController" => "reportingComponent".into(),
            None => name.into(),
        }
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let mut stored = object.clone();
        self.to_storage(&mut stored);
        cells(cx, &stored)
    }

    fn from_storage(&self, object: &mut Value) {
        rename(object, RENAMED.iter().copied(), "events.k8s.io/v1");
    }

    fn to_storage(&self, object: &mut Value) {
        rename(object, RENAMED.iter().map(|(old, new)| (*new, *old)), "v1");
        if let Some(map) = object.as_object_mut() {
            map.entry("source").or_insert_with(|| Map::new().into());
        }
    }

    fn ttl(&self) -> Option<u64> {
        Some(TTL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core;
    use orlop_apimachinery::UserInfo;
    use serde_json::json;

    fn with<T>(f: impl FnOnce(&Context<'_>) -> T) -> T {
        let user = UserInfo::master("admin");
        f(&Context { now: "2026-01-01T01:00:00Z".parse().unwrap(), user: &user, random: 0 })
    }

    fn event() -> Value {
        json!({"apiVersion": "events.k8s.io/v1", "kind": "Event", "metadata": {"name": "e", "namespace": "default"},
            "regarding": {"kind": "Pod", "namespace": "default", "name": "p"}, "reason": "Scheduled", "type": "Normal",
            "action": "Binding", "note": "done", "eventTime": "2026-01-01T00:59:50.000000Z",
            "reportingController": "default-scheduler", "reportingInstance": "n"})
    }

    #[test]
    fn both_forms_are_one_event() {
        let mut stored = event();
        Events.to_storage(&mut stored);
        assert_eq!(stored["apiVersion"], "v1");
        assert_eq!(stored["involvedObject"]["name"], "p");
        assert_eq!(stored["message"], "done");
        let cells = with(|cx| core::events::Events.cells(cx, &stored));
        assert_eq!(
            cells[..5],
            [json!("10s"), json!("Normal"), json!("Scheduled"), json!("pod/p"), json!("")]
        );
        assert_eq!(cells, with(|cx| Events.cells(cx, &event())));
        let mut again = stored;
        Events.from_storage(&mut again);
        assert_eq!(again["regarding"], event()["regarding"]);
        assert_eq!(again["note"], "done");
    }

    #[test]
    fn the_new_form_is_strict() {
        assert_eq!(with(|cx| Events.validate(cx, &event())), Vec::new());
        let mut bare = event();
        for key in ["action", "eventTime"] {
            bare.as_object_mut().unwrap().remove(key);
        }
        bare["deprecatedCount"] = 1.into();
        let errors = with(|cx| Events.validate(cx, &bare));
        let errors: Vec<String> = errors.iter().map(|f| format!("{}: {}", f.field, f.message)).collect();
        assert_eq!(
            errors,
            [
                "action: Required value",
                "eventTime: Required value",
                "count: Invalid value: \"\": needs to be unset"
            ]
        );
        let mut elsewhere = event();
        elsewhere["metadata"]["namespace"] = "other".into();
        assert!(with(|cx| Events.validate(cx, &elsewhere)).is_empty());
        elsewhere["regarding"]["namespace"] = "".into();
        assert_eq!(
            with(|cx| Events.validate(cx, &elsewhere))[0].message,
            "Invalid value: \"\": does not match event.namespace"
        );
    }
}
