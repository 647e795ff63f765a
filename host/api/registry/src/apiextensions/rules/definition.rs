//! Validates the CEL rules of a CRD when it is written, including their estimated cost.
//!
//! Source: `ValidateCustomResourceDefinitionOpenAPISchema`.

use super::{Rule, field_path, has_rules};
use crate::json::{items, text};
use orlop_apimachinery::field::{Path, forbidden, invalid, not_supported, required};
use orlop_apimachinery::status::Cause;
use orlop_cel::{Decl, escape};
use serde_json::Value;

/// Maximum estimated cost of one rule, summed over all values that it applies to.
const MAX_RULE_COST: u64 = 10_000_000;
/// Maximum estimated cost of all rules of one version.
const MAX_TOTAL_COST: u64 = 100_000_000;
const REASONS: [&str; 4] =
    ["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];
const KEY: &str = "x-kubernetes-validations";

struct Walk {
    errors: Vec<Cause>,
    total: u64,
    /// The rules that contribute significantly to the cost, most expensive first.
    expensive: Vec<(u64, Path)>,
}

/// The current position in the schema.
#[derive(Clone)]
struct Place<'a> {
    path: Path,
    /// `None` if expressions cannot access the values.
    decl: Option<&'a Decl>,
    /// The maximum number of values at this position; `None` if unbounded.
    count: Option<u64>,
    /// The enclosing path below which old and new values cannot be correlated.
    uncorrelatable_at: Option<Path>,
}

/// Validates the rules of a version's schema. The schema must be valid otherwise.
pub(in super::super) fn errors(schema: &Value, path: &Path, out: &mut Vec<Cause>) {
    if !has_rules(schema) {
        return;
    }
    let decl = Decl::of_schema(schema, "selfType", true);
    let mut walk = Walk { errors: Vec::new(), total: 0, expensive: Vec::new() };
    let root = Place { path: path.clone(), decl: decl.as_ref(), count: Some(1), uncorrelatable_at: None };
    walk.at(schema, &root);
    out.append(&mut walk.errors);
    if walk.total > MAX_TOTAL_COST {
        walk.expensive.sort_by_key(|(cost, _)| std::cmp::Reverse(*cost));
        let reason =
            "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
        out.extend(walk.expensive.iter().take(4).map(|(_, path)| forbidden(path, reason)));
        let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        out.push(forbidden(path, &too_expensive(what, walk.total, MAX_TOTAL_COST)));
    }
}

#[expect(clippy::cast_precision_loss, reason = "the factor is only displayed")]
fn too_expensive(what: &str, cost: u64, maximum: u64) -> String {
    let factor = cost as f64 / maximum as f64;
    let factor = if factor > 100.0 {
        "more than 100x".to_owned()
    } else if factor < 1.5 {
        format!("{factor:.6}x")
    } else {
        format!("{factor:.1}x")
    };
    format!(
        "{what} exceeds budget by factor of {factor} (try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared)"
    )
}

/// Returns the maximum number of items in a list or map, or 1 for other types.
fn max_children(schema: &Value) -> Option<u64> {
    let bound =
        |key| schema.get(key).and_then(Value::as_i64).map(|maximum| u64::try_from(maximum).unwrap_or(0));
    match text(schema, &["type"]) {
        "array" => bound("maxItems"),
        "object" if schema.get("additionalProperties").is_some() => bound("maxProperties"),
        _ => Some(1),
    }
}

impl Walk {
    fn at(&mut self, schema: &Value, place: &Place<'_>) {
        let count = place.count.zip(max_children(schema)).map(|(a, b)| a.saturating_mul(b));
        let mut inner = |schema: &Value, path: Path, decl: Option<&Decl>, is_uncorrelatable: bool| {
            if !has_rules(schema) {
                return;
            }
            // A field without a valid identifier is not part of the enclosing type, so derive its type separately.
            let is_embedded = schema.get("x-kubernetes-embedded-resource").is_some_and(|e| *e == true);
            let own = if decl.is_none() { Decl::of_schema(schema, "selfType", is_embedded) } else { None };
            let uncorrelatable_at =
                place.uncorrelatable_at.clone().or_else(|| is_uncorrelatable.then(|| place.path.clone()));
            self.at(schema, &Place { path, decl: decl.or(own.as_ref()), count, uncorrelatable_at });
        };
        for (key, property) in schema.get("properties").and_then(Value::as_object).into_iter().flatten() {
            let decl = escape(key).and_then(|key| place.decl?.field(&key));
            inner(property, place.path.child("properties").key(key), decl, false);
        }
        let items = place.decl.and_then(|decl| decl.items.as_deref());
        if let Some(values) = schema.get("additionalProperties").filter(|a| a.is_object()) {
            inner(values, place.path.child("additionalProperties"), items, false);
        }
        if let Some(item) = schema.get("items").filter(|i| i.is_object()) {
            let is_map = text(schema, &["x-kubernetes-list-type"]) == "map";
            inner(item, place.path.child("items"), items, !is_map);
        }
        self.rules(schema, place);
    }

    fn rules(&mut self, schema: &Value, place: &Place<'_>) {
        let before = self.errors.len();
        let rules = items(schema, &[KEY]);
        for (index, rule) in rules.iter().enumerate() {
            self.form(rule, schema, &place.path.child(KEY).index(index));
        }
        if self.errors.len() > before {
            return;
        }
        let Some(decl) = place.decl else {
            if !rules.is_empty() {
                let reason =
                    "rules cannot be set on values that expressions cannot access: give the schema a type";
                self.errors.push(forbidden(&place.path.child(KEY), reason));
            }
            return;
        };
        // Without a bound, a rule runs at most as often as its smallest value fits into a request.
        let count = place.count.unwrap_or_else(|| decl.cardinality());
        for (index, rule) in rules.iter().enumerate() {
            self.compiled(
                rule,
                &Rule::new(rule, schema, decl),
                place,
                &place.path.child(KEY).index(index),
                count,
            );
        }
    }

    /// Validates the fields of a rule, other than its expressions.
    fn form(&mut self, rule: &Value, schema: &Value, path: &Path) {
        let given = |key: &str| text(rule, &[key]);
        let has_lines = |text: &str| text.contains(['\n', '\r']);
        let (source, message) = (given("rule").trim(), given("message").trim());
        let mut report = |cause| self.errors.push(cause);
        if source.is_empty() {
            report(required(&path.child("rule"), "rule is not specified"));
        } else if !given("message").is_empty() && message.is_empty() {
            report(invalid(&path.child("message"), given("message"), "must be non-empty if specified"));
        } else if has_lines(message) {
            report(invalid(&path.child("message"), given("message"), "must not contain line breaks"));
        } else if has_lines(source) && message.is_empty() {
            let reason = "message must be specified if rule contains line breaks";
            report(required(&path.child("message"), reason));
        }
        if !given("messageExpression").is_empty() && given("messageExpression").trim().is_empty() {
            let reason = "messageExpression must be non-empty if specified";
            report(required(&path.child("messageExpression"), reason));
        }
        if rule.get("reason").is_some_and(|reason| !reason.is_null()) && !REASONS.contains(&given("reason")) {
            report(not_supported(&path.child("reason"), given("reason"), &REASONS));
        }
        let (field, here) = (given("fieldPath"), path.child("fieldPath"));
        if field.is_empty() {
            return;
        }
        if field.trim().is_empty() {
            report(invalid(&here, field, "must be non-empty if specified"));
        }
        if has_lines(field) {
            report(invalid(&here, field, "must not contain line breaks"));
        }
        if field_path::normalized(schema, field).is_err() {
            report(invalid(&here, field, "must be a valid path"));
        }
    }

    fn spend(&mut self, what: &str, cost: u64, path: Path) {
        if cost > MAX_RULE_COST {
            self.errors.push(forbidden(&path, &too_expensive(what, cost, MAX_RULE_COST)));
        }
        self.total = self.total.saturating_add(cost);
        if cost >= MAX_TOTAL_COST / 100 {
            self.expensive.push((cost, path));
        }
    }

    fn compiled(&mut self, written: &Value, rule: &Rule, place: &Place<'_>, path: &Path, count: u64) {
        let here = path.child("rule");
        match &rule.program {
            Err(reason) => {
                self.errors.push(invalid(&here, written.clone(), &reason.to_string()));
                return;
            }
            Ok(program) => {
                self.spend("estimated rule cost", program.estimate().saturating_mul(count), here.clone());
            }
        }
        let of_message = path.child("messageExpression");
        match &rule.message_program {
            Some(Err(reason)) => self.errors.push(invalid(&of_message, written.clone(), &reason.to_string())),
            Some(Ok(program)) => {
                self.spend("estimated messageExpression cost", program.estimate(), of_message)
            }
            None => {}
        }
        if let Some(uncorrelatable_at) = place.uncorrelatable_at.as_ref().filter(|_| rule.uses_old) {
            let reason = format!(
                "oldSelf cannot be used on the uncorrelatable portion of the schema within {uncorrelatable_at}"
            );
            self.errors.push(invalid(&here, text(written, &["rule"]), &reason));
        }
        if let Some(optional) = written.get("optionalOldSelf").filter(|o| !o.is_null() && !rule.uses_old) {
            let reason = "may not be set if oldSelf is not used in rule";
            self.errors.push(invalid(&path.child("optionalOldSelf"), optional.clone(), reason));
        }
    }
}
