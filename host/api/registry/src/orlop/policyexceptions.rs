//! `orlop.dev/v1` PolicyExceptions: the objects that some admission plugins do not check.
//!
//! An expiry in the past is valid, so that a directory of manifests can still be applied after it.

use crate::json::{items, or_none, text};
use crate::{
    AGE_COLUMN, Column, Context, GenerationRule, Guard, NAME_COLUMN, Strategy, age_cell, human_duration,
    name_cell,
};
use jiff::Timestamp;
use orlop_apimachinery::field::{Path, invalid, required, too_long, too_many};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;

/// The maximum length of each list.
const MAX_ITEMS: usize = 256;
const MAX_NAME: usize = 253;
const MAX_REASON: usize = 512;

#[derive(Debug)]
pub(crate) struct PolicyExceptions;

impl Strategy for PolicyExceptions {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn guard(&self) -> Guard {
        Guard::Exception
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let spec = &object["spec"];
        let path = Path::new("spec");
        let mut errors = Vec::new();

        if items(spec, &["policies"]).is_empty() {
            errors.push(required(&path.child("policies"), "must name at least one Plugin"));
        }
        if items(spec, &["namespaces"]).is_empty() && items(spec, &["objects"]).is_empty() {
            errors.push(required(&path.child("namespaces"), "set namespaces, objects or both"));
        }
        errors.extend(check_list(spec, "policies", check_policy));
        errors.extend(check_list(spec, "namespaces", check_namespace_pattern));
        errors.extend(check_list(spec, "objects", check_object));

        let reason = text(spec, &["reason"]);
        if reason.trim().is_empty() {
            errors.push(required(&path.child("reason"), "say why the exception is needed"));
        } else if reason.chars().count() > MAX_REASON {
            errors.push(too_long(&path.child("reason"), MAX_REASON));
        }
        if expiry(object).is_none() {
            errors.push(required(&path.child("expires"), "must be a time such as 2030-01-31T00:00:00Z"));
        }
        errors
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Policies", "The Plugins that are not called."),
                Column::new("Namespaces", "The excepted namespaces."),
                Column::new("Objects", "The excepted objects."),
                Column::new("Expires", "When the exception stops taking effect."),
                Column::new("Reason", "Why the exception was granted.").wide(),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let joined = |field, describe: fn(&Value) -> String| {
            let all: Vec<_> = items(object, &["spec", field]).iter().map(describe).collect();
            or_none(all.join(",")).into()
        };
        let expires = match expiry(object).filter(|expiry| *expiry > cx.now) {
            Some(expiry) => format!("in {}", human_duration(expiry.as_second() - cx.now.as_second())),
            None => "expired".to_owned(),
        };

        vec![
            name_cell(object),
            joined("policies", |name| text(name, &[]).to_owned()),
            joined("namespaces", |name| text(name, &[]).to_owned()),
            joined("objects", |it| format!("{}/{}", text(it, &["kind"]), text(it, &["name"]))),
            expires.into(),
            text(object, &["spec", "reason"]).into(),
            age_cell(cx, object),
        ]
    }
}

fn expiry(object: &Value) -> Option<Timestamp> {
    text(object, &["spec", "expires"]).parse().ok()
}

/// Checks the length and the items of a list in a spec.
pub(super) fn check_list(spec: &Value, field: &str, check: fn(&Value, &Path) -> Vec<Cause>) -> Vec<Cause> {
    let path = Path::new("spec").child(field);
    let all = items(spec, &[field]);
    if all.len() > MAX_ITEMS {
        return vec![too_many(&path, all.len(), MAX_ITEMS)];
    }
    all.iter().enumerate().flat_map(|(index, item)| check(item, &path.index(index))).collect()
}

fn check_policy(name: &Value, path: &Path) -> Vec<Cause> {
    let is_valid = names::dns1123_subdomain(text(name, &[])).is_empty();
    let rule = "must be the name of a Plugin, as `kubectl get plugins` lists it";
    Vec::from_iter((!is_valid).then(|| invalid(path, name.clone(), rule)))
}

pub(super) fn check_namespace_pattern(pattern: &Value, path: &Path) -> Vec<Cause> {
    let is_valid = names::dns1123_label(&text(pattern, &[]).replace('*', "x")).is_empty();
    let rule = "must be the name of a namespace, in which `*` stands for any text";
    Vec::from_iter((!is_valid).then(|| invalid(path, pattern.clone(), rule)))
}

fn check_object(object: &Value, path: &Path) -> Vec<Cause> {
    let mut errors = Vec::new();

    let kind = text(object, &["kind"]);
    let is_capitalized = kind.starts_with(|first: char| first.is_ascii_uppercase());
    if !is_capitalized || !names::dns1035_label(&kind.to_ascii_lowercase()).is_empty() {
        errors.push(invalid(&path.child("kind"), kind, "must be a kind, such as Deployment"));
    }

    let name = text(object, &["name"]);
    if name.is_empty() {
        errors.push(required(&path.child("name"), "use \"*\" for all objects of the kind"));
    } else if name.len() > MAX_NAME {
        errors.push(too_long(&path.child("name"), MAX_NAME));
    } else if name.contains('/') {
        errors.push(invalid(
            &path.child("name"),
            name,
            "may not contain '/'; put the namespace in spec.namespaces",
        ));
    }
    errors
}
