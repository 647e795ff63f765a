//! Validates `matchConditions`, which filter the requests that a webhook or policy sees.
//!
//! Source: `validateMatchConditions`.

use super::expressions::{Given, compile, env};
use crate::json::{items, text};
use orlop_apimachinery::field::{Path, duplicate, invalid, required, too_many};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use orlop_cel::{Env, Type};
use serde_json::Value;
use std::collections::BTreeSet;

const MAX_CONDITIONS: usize = 64;

/// Validates the match conditions of a webhook.
pub(super) fn of_webhook(hook: &Value, path: &Path, errors: &mut Vec<Cause>) {
    if !items(hook, &["matchConditions"]).is_empty() {
        all(hook, &env(&Given { authorizer: true, ..Given::default() }), path, errors);
    }
}

/// Validates all match conditions of an object.
pub(super) fn all(of: &Value, env: &Env, path: &Path, errors: &mut Vec<Cause>) {
    let conditions = items(of, &["matchConditions"]);
    let path = path.child("matchConditions");
    if conditions.len() > MAX_CONDITIONS {
        errors.push(too_many(&path, conditions.len(), MAX_CONDITIONS));
    }
    let mut known = BTreeSet::new();
    for (i, condition) in conditions.iter().enumerate() {
        let (path, name) = (path.index(i), text(condition, &["name"]));
        let source = text(condition, &["expression"]).trim();
        if source.is_empty() {
            errors.push(required(&path.child("expression"), ""));
        } else if let Err(reason) = compile(env, source, &[Type::Bool]) {
            errors.push(invalid(&path.child("expression"), source, &reason.to_string()));
        }
        let here = path.child("name");
        if name.is_empty() {
            errors.push(required(&here, ""));
            continue;
        }
        errors.extend(names::qualified_name(name).iter().map(|reason| invalid(&here, name, reason)));
        if !known.insert(name) {
            errors.push(duplicate(&here, name));
        }
    }
}
