//! Validates custom resources against their schema, with upstream's messages.
//!
//! Updates are ratcheted: an unchanged value is not validated, because the schema may be newer than the value.

use super::Custom;
use super::correlation::{OldItems, is_equivalent};
use super::patterns::Patterns;
use crate::json::{items, text};
use orlop_apimachinery::extent::Extent;
use orlop_apimachinery::field::{self, Path};
use orlop_apimachinery::quantity::Quantity;
use orlop_apimachinery::status::{Cause, MAX_CAUSES};
use serde_json::{Map, Number, Value};
use std::cell::Cell;

/// Steps of one validation. A step is one value checked against one schema; `enum`, `required`, `allOf` and the like multiply
/// them.
const MAX_STEPS: usize = 5_000_000;
/// Bytes of a string that are scanned in one step.
const BYTES_PER_STEP: usize = 64;
/// Items of `enum` or `required` that are compared in one step.
const ITEMS_PER_STEP: usize = 8;
/// Matching is charged one pass over the string per this many bytes of compiled pattern.
const PATTERN_BYTES_PER_PASS: usize = 1024;

/// Validates a whole object.
pub(crate) fn object(custom: &Custom, value: &Value) -> Vec<Cause> {
    Validation::new(&custom.patterns).errors(&custom.schema, value, &Path::root())
}

/// Validates the values that an update changes. `schema` describes the values at `path`.
pub(super) fn update(
    patterns: &Patterns,
    schema: &Value,
    new: &Value,
    old: Option<&Value>,
    path: &Path,
) -> Vec<Cause> {
    let run = |value, old, finds_duplicates| {
        Validation::new(patterns).run(schema, value, old, path, finds_duplicates)
    };
    let has_duplicates = |errors: &[Cause]| errors.iter().any(|error| error.reason == "FieldValueDuplicate");
    let errors = run(new, old, true);
    // As upstream: an object that has a duplicate list item anywhere may get more.
    match old {
        Some(before) if has_duplicates(&errors) && has_duplicates(&run(before, None, true)) => {
            run(new, old, false)
        }
        _ => errors,
    }
}

/// Validates values against schemas, all within one budget of [`MAX_STEPS`].
pub(crate) struct Validation<'a> {
    pub(crate) patterns: &'a Patterns,
    steps: Cell<usize>,
}

impl<'a> Validation<'a> {
    pub(crate) const fn new(patterns: &'a Patterns) -> Self {
        Self { patterns, steps: Cell::new(0) }
    }

    pub(crate) fn errors(&self, schema: &Value, value: &Value, path: &Path) -> Vec<Cause> {
        self.run(schema, value, None, path, true)
    }

    fn run(
        &self,
        schema: &Value,
        value: &Value,
        old: Option<&Value>,
        path: &Path,
        finds_duplicates: bool,
    ) -> Vec<Cause> {
        let mut check =
            Check { validation: self, errors: Vec::new(), max_errors: MAX_CAUSES, finds_duplicates };
        check.changed(schema, value, old, path);
        if self.steps.get() <= MAX_STEPS {
            return check.errors;
        }
        let reason = format!(
            "validation against the schema takes more than {MAX_STEPS} steps; make the object smaller"
        );
        vec![field::forbidden(&Path::new("<root>"), &reason)]
    }

    /// Whether the budget covers these steps too.
    fn spend(&self, steps: usize) -> bool {
        self.steps.set(self.steps.get().saturating_add(steps));
        self.steps.get() <= MAX_STEPS
    }
}

struct Check<'a> {
    validation: &'a Validation<'a>,
    errors: Vec<Cause>,
    max_errors: usize,
    finds_duplicates: bool,
}

/// Returns the schema type name of a value.
fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(n) if n.is_i64() || n.is_u64() => "integer",
        Value::Number(n) if n.as_f64().is_some_and(|f| f.fract() == 0.0) => "integer",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

fn is(schema: &Value, key: &str) -> bool {
    schema.get(key).is_some_and(|v| *v == true)
}

fn size(schema: &Value, key: &str) -> Option<usize> {
    schema.get(key).and_then(Value::as_u64).and_then(|n| usize::try_from(n).ok())
}

impl Check<'_> {
    fn put(&mut self, cause: Cause) {
        if !self.is_full() {
            self.errors.push(cause);
        }
    }

    const fn is_full(&self) -> bool {
        self.errors.len() >= self.max_errors
    }

    /// Charges for copying or printing a value.
    fn spend_on(&self, value: &Value) -> bool {
        let extent = Extent::of(value);
        self.validation.spend(extent.values + extent.bytes / BYTES_PER_STEP)
    }

    fn invalid(&mut self, path: &Path, value: &Value, detail: &str) {
        if !self.spend_on(value) {
            return;
        }
        let detail = format!("{} in body {detail}", path.as_str());
        self.put(field::invalid(path, value.clone(), detail.trim_start()));
    }

    /// Validates a value unless it is unchanged.
    fn changed(&mut self, schema: &Value, value: &Value, old: Option<&Value>, path: &Path) {
        if old == Some(value) {
            return;
        }
        let before = self.errors.len();
        self.at(schema, value, old, path);
        if self.errors.len() > before && old.is_some_and(|old| is_equivalent(schema, value, old)) {
            self.errors.truncate(before);
        }
    }

    fn at(&mut self, schema: &Value, value: &Value, old: Option<&Value>, path: &Path) {
        let listed = items(schema, &["enum"]).len() + items(schema, &["required"]).len();
        let bytes = path.as_str().len() / 16 + value.as_str().map_or(0, str::len);
        let steps = 1 + listed / ITEMS_PER_STEP + bytes / BYTES_PER_STEP;
        if !self.validation.spend(steps) || !schema.is_object() || self.is_full() {
            return;
        }
        if value.is_null() && is(schema, "nullable") {
            return;
        }
        if !self.typed(schema, value, path) {
            return;
        }
        if let Some(allowed) = schema.get("enum").and_then(Value::as_array)
            && !allowed.contains(value)
            && self.spend_on(value)
            && self.spend_on(&schema["enum"])
        {
            let texts: Vec<String> =
                allowed.iter().map(|a| a.as_str().map_or_else(|| a.to_string(), str::to_owned)).collect();
            let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
            self.put(field::not_supported(path, value.clone(), &texts));
        }
        match value {
            Value::String(s) => self.string(schema, s, value, path),
            Value::Number(n) => self.number(schema, n, value, path),
            Value::Array(items) => self.array(schema, items, value, old, path),
            Value::Object(map) => self.map(schema, map, value, old, path),
            Value::Null | Value::Bool(_) => {}
        }
        self.junctors(schema, value, old, path);
    }

    fn typed(&mut self, schema: &Value, value: &Value, path: &Path) -> bool {
        let found = type_of(value);
        if is(schema, "x-kubernetes-int-or-string") {
            let good = matches!(found, "integer" | "string");
            if !good {
                self.mismatch(path, "integer,string", found);
            }
            return good;
        }
        let wanted = text(schema, &["type"]);
        let good = wanted.is_empty() || wanted == found || (wanted == "number" && found == "integer");
        if !good {
            self.mismatch(path, wanted, found);
        }
        good
    }

    fn mismatch(&mut self, path: &Path, wanted: &str, found: &str) {
        let detail = format!("{} in body must be of type {wanted}: \"{found}\"", path.as_str());
        self.put(field::type_invalid(path, found, &detail));
    }

    fn string(&mut self, schema: &Value, s: &str, value: &Value, path: &Path) {
        let length = s.chars().count();
        if let Some(maximum) = size(schema, "maxLength")
            && length > maximum
        {
            self.put(field::too_long(path, maximum));
        }
        if let Some(minimum) = size(schema, "minLength")
            && length < minimum
        {
            self.invalid(path, value, &format!("should be at least {minimum} chars long"));
        }
        let pattern = text(schema, &["pattern"]);
        if let Some(Ok(compiled)) = self.validation.patterns.get(pattern)
            && self.validation.spend(pattern.len() / BYTES_PER_STEP)
            && self.validation.spend(s.len() * (compiled.size / PATTERN_BYTES_PER_PASS) / BYTES_PER_STEP)
            && !compiled.regex.is_match(s)
        {
            self.invalid(path, value, &format!("should match '{pattern}'"));
        }
        let format = text(schema, &["format"]);
        if !formatted(format, s) {
            self.invalid(path, value, &format!("must be of type {format}: {value}"));
        }
    }

    fn number(&mut self, schema: &Value, n: &Number, value: &Value, path: &Path) {
        let Some(n) = n.as_f64() else { return };
        if let Some(maximum) = schema.get("maximum").and_then(Value::as_f64) {
            let exclusive = is(schema, "exclusiveMaximum");
            if n > maximum || (exclusive && n >= maximum) {
                let word = if exclusive { "less than" } else { "less than or equal to" };
                self.invalid(path, value, &format!("should be {word} {maximum}"));
            }
        }
        if let Some(minimum) = schema.get("minimum").and_then(Value::as_f64) {
            let exclusive = is(schema, "exclusiveMinimum");
            if n < minimum || (exclusive && n <= minimum) {
                let word = if exclusive { "greater than" } else { "greater than or equal to" };
                self.invalid(path, value, &format!("should be {word} {minimum}"));
            }
        }
        if let Some(unit) = schema.get("multipleOf").and_then(Value::as_f64)
            && unit > 0.0
            && ((n / unit) - (n / unit).round()).abs() > 1e-9
        {
            self.invalid(path, value, &format!("should be a multiple of {unit}"));
        }
        let range = match text(schema, &["format"]) {
            "int32" => Some((f64::from(i32::MIN), f64::from(i32::MAX))),
            _ => None,
        };
        if range.is_some_and(|(low, high)| n < low || n > high) {
            self.invalid(path, value, "must be of type int32");
        }
    }

    fn array(&mut self, schema: &Value, items: &[Value], value: &Value, old: Option<&Value>, path: &Path) {
        if let Some(maximum) = size(schema, "maxItems")
            && items.len() > maximum
        {
            self.put(field::too_many(path, items.len(), maximum));
        }
        if let Some(minimum) = size(schema, "minItems")
            && items.len() < minimum
        {
            self.invalid(path, value, &format!("should have at least {minimum} items"));
        }
        let keys: Vec<&str> = schema
            .get("x-kubernetes-list-map-keys")
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .collect();
        let identity = match text(schema, &["x-kubernetes-list-type"]) {
            "set" => Some(Value::to_string as fn(&Value) -> String),
            "map" => None,
            _ if is(schema, "uniqueItems") => Some(Value::to_string as fn(&Value) -> String),
            _ => None,
        };
        let old_items = OldItems::new(schema, old);
        let mut seen = std::collections::HashSet::new();
        for (index, item) in items.iter().enumerate() {
            let is_compared = identity.is_some() || !keys.is_empty();
            if self.is_full()
                || !self.validation.spend(1 + keys.len())
                || (is_compared && !self.spend_on(item))
            {
                return;
            }
            let here = path.index(index);
            if let Some(inner) = schema.get("items") {
                self.changed(inner, item, old_items.of(item), &here);
            }
            let (id, shown) = match identity {
                Some(identity) => (identity(item), item.clone()),
                None if !keys.is_empty() => {
                    let only: Map<String, Value> =
                        keys.iter().filter_map(|k| Some(((*k).to_owned(), item.get(*k)?.clone()))).collect();
                    let only = Value::Object(only);
                    (only.to_string(), only)
                }
                None => continue,
            };
            if self.finds_duplicates && !seen.insert(id) {
                self.put(field::duplicate(&here, shown));
            }
        }
    }

    fn map(
        &mut self,
        schema: &Value,
        map: &Map<String, Value>,
        value: &Value,
        old: Option<&Value>,
        path: &Path,
    ) {
        let child = |key: &str| if path.as_str().is_empty() { Path::new(key) } else { path.child(key) };
        if let Some(maximum) = size(schema, "maxProperties")
            && map.len() > maximum
        {
            self.put(field::too_many(path, map.len(), maximum));
        }
        if let Some(minimum) = size(schema, "minProperties")
            && map.len() < minimum
        {
            self.invalid(path, value, &format!("should have at least {minimum} properties"));
        }
        for key in schema.get("required").and_then(Value::as_array).into_iter().flatten() {
            if let Some(key) = key.as_str()
                && !self.is_full()
                && !map.contains_key(key)
            {
                self.put(field::required(&child(key), ""));
            }
        }
        if is(schema, "x-kubernetes-embedded-resource") {
            for key in ["apiVersion", "kind"] {
                if map.get(key).and_then(Value::as_str).is_none_or(str::is_empty) {
                    self.put(field::required(&child(key), "must not be empty"));
                }
            }
        }
        let properties = schema.get("properties").and_then(Value::as_object);
        let additional = schema.get("additionalProperties").filter(|a| a.is_object());
        if !self.validation.spend(map.len() / ITEMS_PER_STEP) {
            return;
        }
        for (key, inner) in map {
            if let Some(known) = properties.and_then(|p| p.get(key)).or(additional) {
                self.changed(known, inner, old.and_then(|old| old.get(key)), &child(key));
            }
        }
    }

    /// Returns whether the value is valid according to `schema`.
    fn passes(&self, schema: &Value, value: &Value, old: Option<&Value>) -> bool {
        let mut other = Check { errors: Vec::new(), max_errors: 1, ..*self };
        other.again(schema, value, old, &Path::root());
        other.errors.is_empty()
    }

    /// Validates a value against another schema, and charges for comparing it with the old value again.
    fn again(&mut self, schema: &Value, value: &Value, old: Option<&Value>, path: &Path) {
        if old.is_none_or(|old| self.spend_on(old)) {
            self.at(schema, value, old, path);
        }
    }

    fn junctors(&mut self, schema: &Value, value: &Value, old: Option<&Value>, path: &Path) {
        let list = |key: &str| schema.get(key).and_then(Value::as_array);
        for inner in list("allOf").into_iter().flatten() {
            self.again(inner, value, old, path);
        }
        if let Some(any) = list("anyOf")
            && !any.is_empty()
            && !any.iter().any(|s| self.passes(s, value, old))
        {
            self.invalid(path, value, "must validate at least one schema (anyOf)");
        }
        if let Some(one) = list("oneOf")
            && !one.is_empty()
            && one.iter().filter(|s| self.passes(s, value, old)).count() != 1
        {
            self.invalid(path, value, "must validate one and only one schema (oneOf)");
        }
        if let Some(not) = schema.get("not").filter(|n| n.is_object())
            && self.passes(not, value, None)
        {
            self.invalid(path, value, "must not validate the schema (not)");
        }
    }
}

/// Returns whether a string has the format. As upstream, unknown formats accept everything.
fn formatted(format: &str, s: &str) -> bool {
    match format {
        "date-time" => s.parse::<jiff::Timestamp>().is_ok(),
        "date" => s.parse::<jiff::civil::Date>().is_ok(),
        "ipv4" => s.parse::<std::net::Ipv4Addr>().is_ok(),
        "ipv6" => s.parse::<std::net::Ipv6Addr>().is_ok(),
        "uuid" => uuid::Uuid::parse_str(s).is_ok(),
        "quantity" => s.parse::<Quantity>().is_ok(),
        "byte" => {
            use base64::Engine;
            base64::engine::general_purpose::STANDARD.decode(s).is_ok()
        }
        _ => true,
    }
}
