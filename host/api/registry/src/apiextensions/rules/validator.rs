//! Validates custom resources against the CEL rules of their schema.
//!
//! Updates are ratcheted: a rule that fails for an unchanged value is ignored, because the rule may be newer than the
//! value.
//!
//! Source: `apiextensions-apiserver/pkg/apiserver/schema/cel/validation.go`.

use super::{CALL_COST_LIMIT, Rule, has_rules};
use crate::json::{items, text};
use orlop_apimachinery::field::{Path, duplicate, forbidden, invalid, required};
use orlop_apimachinery::status::{Cause, MAX_CAUSES};
use orlop_cel::{Activation, Decl, Failure, Value, escape};
use serde_json::Value as Json;
use std::collections::{BTreeMap, HashMap};

/// The runtime cost limit of all rules for one object.
const BUDGET: u64 = 10_000_000;
/// Maximum length of the result of a message expression.
const MAX_MESSAGE: usize = 5 * 1024;
const OUT_OF_BUDGET: &str =
    "validation failed due to running out of cost budget, no further validation rules will be run";

/// The compiled rules of a schema, as a tree that contains only the nodes with rules.
#[derive(Debug)]
pub(in super::super) struct Validator {
    decl: Decl,
    /// The schema's `type`.
    kind: String,
    rules: Vec<Rule>,
    properties: BTreeMap<String, Validator>,
    values: Option<Box<Validator>>,
    items: Option<Box<Validator>>,
    /// The key fields of list items; `None` if old items cannot be correlated.
    keys: Option<Vec<String>>,
}

/// A new value and its old value.
#[derive(Clone, Copy)]
struct Change<'a> {
    new: &'a Json,
    old: Option<&'a Json>,
    /// The enclosing new and old values, if this value cannot be correlated itself.
    around: Option<(&'a Json, &'a Json)>,
}

impl<'a> Change<'a> {
    /// Returns the change of a nested value.
    fn inner(self, new: &'a Json, old: Option<&'a Json>) -> Self {
        let around = self.old.map(|old| (self.new, old)).or(self.around);
        Self { new, old, around }
    }

    fn is_none(self) -> bool {
        match (self.old, self.around) {
            (Some(old), _) => self.new == old,
            (None, Some((new, old))) => new == old,
            (None, None) => false,
        }
    }
}

/// The cost budget is exhausted.
struct Stop;

struct Run {
    left: u64,
    errors: Vec<Cause>,
}

impl Validator {
    /// Compiles the rules of a schema. Returns `None` if it has none.
    pub(in super::super) fn new(schema: &Json) -> Option<Self> {
        Self::of(schema, &Decl::of_schema(schema, "selfType", true)?)
    }

    fn of(schema: &Json, decl: &Decl) -> Option<Self> {
        if !has_rules(schema) {
            return None;
        }
        let inner = |schema: &Json, decl: Option<&Decl>| {
            let is_embedded = schema.get("x-kubernetes-embedded-resource").is_some_and(|e| *e == true);
            match decl {
                Some(decl) => Self::of(schema, decl),
                None => Self::of(schema, &Decl::of_schema(schema, "selfType", is_embedded)?),
            }
        };
        let properties = schema.get("properties").and_then(Json::as_object).into_iter().flatten();
        let properties = properties.filter_map(|(key, property)| {
            let declared = escape(key).and_then(|key| decl.field(&key));
            Some((key.clone(), inner(property, declared)?))
        });
        let items_decl = decl.items.as_deref();
        let part = |key: &str| {
            let schema = schema.get(key).filter(|inner| inner.is_object())?;
            inner(schema, items_decl).map(Box::new)
        };
        let keys =
            items(schema, &["x-kubernetes-list-map-keys"]).iter().filter_map(Json::as_str).map(str::to_owned);
        Some(Self {
            rules: items(schema, &["x-kubernetes-validations"])
                .iter()
                .map(|rule| Rule::new(rule, schema, decl))
                .collect(),
            kind: text(schema, &["type"]).to_owned(),
            properties: properties.collect(),
            values: part("additionalProperties"),
            items: part("items"),
            keys: (text(schema, &["x-kubernetes-list-type"]) == "map").then(|| keys.collect()),
            decl: decl.clone(),
        })
    }

    /// Validates an object that has already passed schema validation.
    pub(in super::super) fn validate(&self, new: &Json, old: Option<&Json>) -> Vec<Cause> {
        let mut run = Run { left: BUDGET, errors: Vec::new() };
        // If the budget runs out, the last error reports it.
        let _ = self.at(&mut run, &Path::root(), Change { new, old, around: None });
        run.errors
    }

    fn at(&self, run: &mut Run, path: &Path, change: Change<'_>) -> Result<(), Stop> {
        if change.new.is_null() {
            return Ok(());
        }
        if !self.rules.is_empty() {
            self.run(run, path, change)?;
        }
        match change.new {
            Json::Array(list) => {
                let Some(validator) = &self.items else { return Ok(()) };
                let old_items = change.old.and_then(Json::as_array).into_iter().flatten();
                let old_items: HashMap<_, _> =
                    old_items.rev().filter_map(|item| Some((self.key_of(item)?, item))).collect();
                for (index, item) in list.iter().enumerate() {
                    let old = self.key_of(item).and_then(|key| old_items.get(&key).copied());
                    validator.at(run, &path.index(index), change.inner(item, old))?;
                }
            }
            Json::Object(map) => {
                for (key, value) in map {
                    let (validator, path) = match (self.properties.get(key), &self.values) {
                        (Some(validator), _) => (validator, path.child(key)),
                        (None, Some(validator)) => (&**validator, path.key(key)),
                        (None, None) => continue,
                    };
                    let old = change.old.and_then(|old| old.get(key));
                    validator.at(run, &path, change.inner(value, old))?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// What identifies an item of a list of type `map`.
    fn key_of<'i>(&self, item: &'i Json) -> Option<Vec<Option<&'i Json>>> {
        Some(self.keys.as_ref()?.iter().map(|key| item.get(key)).collect())
    }

    fn run(&self, run: &mut Run, path: &Path, change: Change<'_>) -> Result<(), Stop> {
        let read = |json| Value::of_json(json, Some(&self.decl));
        let (new, old) = match (read(change.new), change.old.map(read).transpose()) {
            (Ok(new), Ok(old)) => (new, old),
            (Err(failure), _) | (_, Err(failure)) => {
                run.errors.push(invalid(path, &*self.kind, &failure.to_string()));
                return Ok(());
            }
        };
        let optional = Value::Optional(old.clone().map(Into::into));
        for rule in &self.rules {
            if run.errors.len() >= MAX_CAUSES {
                return Err(Stop);
            }
            if rule.uses_old && old.is_none() && !rule.optional_old {
                continue;
            }
            let program = match &rule.program {
                Ok(program) => program,
                Err(reason) => {
                    run.errors.push(invalid(path, &*self.kind, &format!("rule compile error: {reason}")));
                    continue;
                }
            };
            let old = if rule.optional_old { Some(optional.clone()) } else { old.clone() };
            let mut activation = Activation::new(vec![Some(new.clone()), old]);
            let (value, cost) = activation.run(program, CALL_COST_LIMIT);
            let reason = match value {
                Ok(Value::Bool(true)) => None,
                Err(Failure::TooExpensive) => {
                    let reason =
                        "no further validation rules will be run due to call cost exceeds limit for rule";
                    let reason = format!("'{}': {reason}: {}", Failure::TooExpensive, rule.name());
                    run.errors.push(invalid(path, &*self.kind, &reason));
                    return Err(Stop);
                }
                Err(failure) if failure.to_string().starts_with("no such overload") => Some(format!(
                    "'{failure}': call arguments did not match a supported operator, function or macro signature for rule: {}",
                    rule.name()
                )),
                Err(failure) => Some(format!("{failure} evaluating rule: {}", rule.name())),
                Ok(_) => {
                    self.pay(run, path, cost)?;
                    let message = self.message(run, path, rule, &mut activation)?;
                    if rule.uses_old || !change.is_none() {
                        run.errors.push(self.violation(path, change.new, rule, &message));
                    }
                    continue;
                }
            };
            self.pay(run, path, cost)?;
            run.errors.extend(reason.map(|reason| invalid(path, &*self.kind, &reason)));
        }
        Ok(())
    }

    fn pay(&self, run: &mut Run, path: &Path, cost: u64) -> Result<(), Stop> {
        match run.left.checked_sub(cost.max(1)) {
            Some(left) => run.left = left,
            None => {
                run.errors.push(invalid(path, &*self.kind, OUT_OF_BUDGET));
                return Err(Stop);
            }
        }
        Ok(())
    }

    /// Returns the message for a value that violates the rule.
    fn message<'v>(
        &self,
        run: &mut Run,
        path: &Path,
        rule: &'v Rule,
        activation: &mut Activation<'v>,
    ) -> Result<String, Stop> {
        let otherwise = || {
            if rule.message.is_empty() {
                format!("failed rule: {}", rule.source)
            } else {
                rule.message.clone()
            }
        };
        let Some(Ok(program)) = &rule.message_program else { return Ok(otherwise()) };
        let (value, cost) = activation.run(program, CALL_COST_LIMIT);
        self.pay(run, path, cost)?;
        let made = match value {
            Ok(Value::String(text)) => text.trim().to_owned(),
            _ => String::new(),
        };
        let is_good = !made.is_empty() && made.len() <= MAX_MESSAGE && !made.contains('\n');
        Ok(if is_good { made } else { otherwise() })
    }

    fn violation(&self, path: &Path, value: &Json, rule: &Rule, message: &str) -> Cause {
        let joined = rule.field_path.as_ref().map(|field| path.child(field));
        let path = joined.as_ref().unwrap_or(path);
        match &*rule.reason {
            "FieldValueForbidden" => forbidden(path, message),
            "FieldValueRequired" => required(path, message),
            "FieldValueDuplicate" => duplicate(path, value.clone()),
            // Quoting a whole object or array would obscure the message.
            _ if matches!(&*self.kind, "object" | "array") => Cause {
                reason: "FieldValueInvalid".to_owned(),
                message: format!("Invalid value: {message}"),
                field: path.as_str().to_owned(),
            },
            _ => invalid(path, value.clone(), message),
        }
    }
}
