//! Rules of a definition that is written: what is wrong with them, and whether they may cost too much.
//!
//! Source: `ValidateCustomResourceDefinitionOpenAPISchema`.

use super::{Rule, field_path, has_rules};
use crate::json::{items, text};
use orlop_apimachinery::field::{Path, forbidden, invalid, not_supported, required};
use orlop_apimachinery::status::Cause;
use orlop_cel::{Decl, escape};
use serde_json::Value;

/// What one rule may cost at worst, for all values that it is about.
const MOST: u64 = 10_000_000;
/// What all rules of a version may.
const MAX_OF_ALL: u64 = 100_000_000;
const REASONS: [&str; 4] =
    ["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];
const KEY: &str = "x-kubernetes-validations";

struct Walk {
    errors: Vec<Cause>,
    total: u64,
    /// Those that matter, the most expensive first.
    expensive: Vec<(u64, Path)>,
}

/// Where the walk is.
#[derive(Clone)]
struct Place<'a> {
    path: Path,
    /// `None` where expressions cannot see the values.
    decl: Option<&'a Decl>,
    /// How many values there can be at most; `None` where nothing bounds them.
    count: Option<u64>,
    /// The part around it whose old and new values cannot be told apart.
    apart: Option<Path>,
}

/// Faults of the rules of a version's schema, in which nothing else is wrong.
pub(in super::super) fn errors(schema: &Value, path: &Path, out: &mut Vec<Cause>) {
    if !has_rules(schema) {
        return;
    }
    let decl = Decl::of_schema(schema, "selfType", true);
    let mut walk = Walk { errors: Vec::new(), total: 0, expensive: Vec::new() };
    let root = Place { path: path.clone(), decl: decl.as_ref(), count: Some(1), apart: None };
    walk.at(schema, &root);
    out.append(&mut walk.errors);
    if walk.total > MAX_OF_ALL {
        walk.expensive.sort_by_key(|(cost, _)| std::cmp::Reverse(*cost));
        let why = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
        out.extend(walk.expensive.iter().take(4).map(|(_, path)| forbidden(path, why)));
        let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        out.push(forbidden(path, &too_expensive(what, walk.total, MAX_OF_ALL)));
    }
}

#[expect(clippy::cast_precision_loss, reason = "a factor for readers")]
fn too_expensive(what: &str, cost: u64, most: u64) -> String {
    let factor = cost as f64 / most as f64;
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

/// How many values a list or a map brings for each of its own.
fn multiplied(schema: &Value) -> Option<u64> {
    let bound = |key| schema.get(key).and_then(Value::as_i64).map(|most| u64::try_from(most).unwrap_or(0));
    match text(schema, &["type"]) {
        "array" => bound("maxItems"),
        "object" if schema.get("additionalProperties").is_some() => bound("maxProperties"),
        _ => Some(1),
    }
}

impl Walk {
    fn at(&mut self, schema: &Value, place: &Place<'_>) {
        let count = place.count.zip(multiplied(schema)).map(|(a, b)| a.saturating_mul(b));
        let mut inner = |schema: &Value, path: Path, decl: Option<&Decl>, is_apart: bool| {
            if !has_rules(schema) {
                return;
            }
            // What has no identifier is no field of the type around it, but has one of its own.
            let is_embedded = schema.get("x-kubernetes-embedded-resource").is_some_and(|e| *e == true);
            let own = if decl.is_none() { Decl::of_schema(schema, "selfType", is_embedded) } else { None };
            let apart = place.apart.clone().or_else(|| is_apart.then(|| place.path.clone()));
            self.at(schema, &Place { path, decl: decl.or(own.as_ref()), count, apart });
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
                let why = "rules cannot be set on values that expressions cannot see: give the schema a type";
                self.errors.push(forbidden(&place.path.child(KEY), why));
            }
            return;
        };
        // A rule can be as often in an object as its smallest value fits into a request.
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

    /// Whether all of it is there, and nothing that means nothing.
    fn form(&mut self, rule: &Value, schema: &Value, path: &Path) {
        let given = |key: &str| text(rule, &[key]);
        let has_lines = |text: &str| text.contains(['\n', '\r']);
        let (source, message) = (given("rule").trim(), given("message").trim());
        let mut tell = |cause| self.errors.push(cause);
        if source.is_empty() {
            tell(required(&path.child("rule"), "rule is not specified"));
        } else if !given("message").is_empty() && message.is_empty() {
            tell(invalid(&path.child("message"), given("message"), "must be non-empty if specified"));
        } else if has_lines(message) {
            tell(invalid(&path.child("message"), given("message"), "must not contain line breaks"));
        } else if has_lines(source) && message.is_empty() {
            let why = "message must be specified if rule contains line breaks";
            tell(required(&path.child("message"), why));
        }
        if !given("messageExpression").is_empty() && given("messageExpression").trim().is_empty() {
            let why = "messageExpression must be non-empty if specified";
            tell(required(&path.child("messageExpression"), why));
        }
        if rule.get("reason").is_some_and(|reason| !reason.is_null()) && !REASONS.contains(&given("reason")) {
            tell(not_supported(&path.child("reason"), given("reason"), &REASONS));
        }
        let (field, here) = (given("fieldPath"), path.child("fieldPath"));
        if field.is_empty() {
            return;
        }
        if field.trim().is_empty() {
            tell(invalid(&here, field, "must be non-empty if specified"));
        }
        if has_lines(field) {
            tell(invalid(&here, field, "must not contain line breaks"));
        }
        if field_path::normalized(schema, field).is_err() {
            tell(invalid(&here, field, "must be a valid path"));
        }
    }

    fn spend(&mut self, what: &str, cost: u64, path: Path) {
        if cost > MOST {
            self.errors.push(forbidden(&path, &too_expensive(what, cost, MOST)));
        }
        self.total = self.total.saturating_add(cost);
        if cost >= MAX_OF_ALL / 100 {
            self.expensive.push((cost, path));
        }
    }

    fn compiled(&mut self, written: &Value, rule: &Rule, place: &Place<'_>, path: &Path, count: u64) {
        let here = path.child("rule");
        match &rule.program {
            Err(why) => {
                self.errors.push(invalid(&here, written.clone(), why));
                return;
            }
            Ok(program) => {
                self.spend("estimated rule cost", program.estimate().saturating_mul(count), here.clone());
            }
        }
        let of_message = path.child("messageExpression");
        match &rule.message_program {
            Some(Err(why)) => self.errors.push(invalid(&of_message, written.clone(), why)),
            Some(Ok(program)) => {
                self.spend("estimated messageExpression cost", program.estimate(), of_message)
            }
            None => {}
        }
        if let Some(apart) = place.apart.as_ref().filter(|_| rule.uses_old) {
            let why =
                format!("oldSelf cannot be used on the uncorrelatable portion of the schema within {apart}");
            self.errors.push(invalid(&here, text(written, &["rule"]), &why));
        }
        if let Some(optional) = written.get("optionalOldSelf").filter(|o| !o.is_null() && !rule.uses_old) {
            let why = "may not be set if oldSelf is not used in rule";
            self.errors.push(invalid(&path.child("optionalOldSelf"), optional.clone(), why));
        }
    }
}
