//! `orlop.dev/v1` AdvanceReservations: nodes that are kept for some users, or for maintenance.

use super::batchqueues::check_queue_name;
use crate::core::pod_spec::placement::label_selector;
use crate::json::{items, or_none, text};
use crate::{
    AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, Strategy, age_cell, human_duration, name_cell,
};
use jiff::Timestamp;
use orlop_apimachinery::field::{Path, invalid, required, too_many};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;

const MAX_WINDOWS: usize = 1000;

fn bounds(window: &Value) -> [Option<Timestamp>; 2] {
    ["start", "end"].map(|field| text(window, &[field]).parse().ok())
}

fn check_windows(windows: &[Value], path: &Path, errors: &mut Vec<Cause>) {
    if windows.is_empty() {
        errors.push(required(path, "must have at least one window, with a start and an end"));
    } else if windows.len() > MAX_WINDOWS {
        return errors.push(too_many(path, windows.len(), MAX_WINDOWS));
    }
    for (i, window) in windows.iter().enumerate() {
        let at = |field| path.index(i).child(field);
        match bounds(window) {
            [None, _] => errors.push(required(&at("start"), "")),
            [_, None] => errors.push(required(&at("end"), "")),
            [start, end] if end <= start => {
                errors.push(invalid(&at("end"), text(window, &["end"]), "must be after the start"));
            }
            _ => {}
        }
    }
}

/// Describes the current window, or else the next one.
fn next_window(now: Timestamp, windows: &[Value]) -> String {
    let remaining = windows.iter().filter_map(|window| match bounds(window) {
        [Some(start), Some(end)] if end > now => Some((start, end)),
        _ => None,
    });
    let between = |from: Timestamp, to: Timestamp| human_duration(to.as_second() - from.as_second());
    match remaining.min() {
        None => "<none>".to_owned(),
        Some((start, end)) if start <= now => format!("now, ends in {}", between(now, end)),
        Some((start, end)) => format!("in {}, for {}", between(now, start), between(start, end)),
    }
}

#[derive(Debug)]
pub(crate) struct AdvanceReservations;

impl Strategy for AdvanceReservations {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let (spec, path, mut errors) = (&object["spec"], Path::new("spec"), Vec::new());
        match spec.get("nodeSelector") {
            None => errors.push(required(&path.child("nodeSelector"), "use {} to select all nodes")),
            Some(selector) => label_selector(selector, &path.child("nodeSelector"), &mut errors),
        }
        check_windows(items(spec, &["windows"]), &path.child("windows"), &mut errors);
        for (i, queue) in items(spec, &["queues"]).iter().enumerate() {
            check_queue_name(text(queue, &[]), &path.child("queues").index(i), &mut errors);
        }
        for (i, namespace) in items(spec, &["namespaces"]).iter().enumerate() {
            let at = path.child("namespaces").index(i);
            let reasons = names::dns1123_label(text(namespace, &[]));
            errors.extend(reasons.iter().map(|reason| invalid(&at, namespace.clone(), reason)));
        }
        errors
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Next Window", "The current window, or else the next one."),
                Column::new("Queues", "The queues that may use the nodes."),
                Column::new("Namespaces", "The namespaces that may use the nodes."),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let joined = |field| {
            let names: Vec<_> = items(object, &["spec", field]).iter().filter_map(Value::as_str).collect();
            or_none(names.join(",")).into()
        };
        vec![
            name_cell(object),
            next_window(cx.now, items(object, &["spec", "windows"])).into(),
            joined("queues"),
            joined("namespaces"),
            age_cell(cx, object),
        ]
    }
}
