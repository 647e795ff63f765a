//! The strategy of custom resources.

use super::super::rules::Validator;
use super::json_path::{Budget, JsonPath};
use super::{Custom, structural, validate};
use crate::json::{copy_field, keep_all_but_status, text};
use crate::{
    AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, SelectableField, Strategy, age_cell, at,
    name_cell, since,
};
use orlop_apimachinery::field::{self, Path};
use orlop_apimachinery::status::Cause;
use serde_json::Value;
use std::sync::{Arc, OnceLock};

/// The custom resources of one CRD version.
#[derive(Debug)]
pub(super) struct Instances {
    custom: Arc<Custom>,
    has_status: bool,
    columns: Vec<Column>,
    /// The paths of the columns after the name. Empty if the only other column is the age.
    paths: Vec<Option<JsonPath>>,
    fields: Vec<SelectableField>,
    /// Compiled on the first write, because rows are built while the watch cache applies an event.
    rules: OnceLock<Option<Validator>>,
}

/// Error reasons that skip the CEL rules, which would fail for the same cause.
const BLOCKING: [&str; 5] = [
    "FieldValueNotSupported",
    "FieldValueRequired",
    "FieldValueTooLong",
    "FieldValueTooMany",
    "FieldValueTypeInvalid",
];

impl Instances {
    pub(super) fn new(custom: Arc<Custom>, version: &Value) -> Self {
        let mut columns = vec![NAME_COLUMN];
        let mut paths = Vec::new();
        let declared = version.get("additionalPrinterColumns").and_then(Value::as_array);
        for column in declared.into_iter().flatten() {
            let own = |key| text(column, &[key]).to_owned().into();
            let priority = column.get("priority").and_then(Value::as_i64);
            columns.push(Column {
                name: own("name"),
                r#type: type_of(text(column, &["type"])),
                format: own("format"),
                description: own("description"),
                priority: priority.and_then(|p| i32::try_from(p).ok()).unwrap_or(0),
            });
            paths.push(JsonPath::parse(text(column, &["jsonPath"])));
        }
        if paths.is_empty() {
            columns.push(AGE_COLUMN);
        }
        let fields = version.get("selectableFields").and_then(Value::as_array);
        let fields = fields.into_iter().flatten().map(|field| {
            let path = text(field, &["jsonPath"]).trim_start_matches('.');
            SelectableField::named(path.to_owned())
        });
        Self {
            has_status: at(version, &["subresources", "status"]).is_some(),
            columns,
            paths,
            fields: fields.collect(),
            rules: OnceLock::new(),
            custom,
        }
    }

    /// Evaluates the schema's CEL rules and adds their errors.
    fn check_rules(&self, errors: &mut Vec<Cause>, new: &Value, old: Option<&Value>) {
        let Some(rules) = self.rules.get_or_init(|| Validator::new(&self.custom.schema)) else { return };
        if errors.iter().any(|error| BLOCKING.contains(&error.reason.as_str())) {
            let reason = "some validation rules were not checked because the object was invalid; correct the existing errors to complete validation";
            errors.push(field::invalid(&Path::new("<nil>"), Value::Null, reason));
        } else {
            errors.extend(rules.validate(new, old));
        }
    }
}

impl Strategy for Instances {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, object: &mut Value) {
        if self.has_status
            && let Value::Object(map) = object
        {
            map.remove("status");
        }
    }

    fn prepare_for_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        if self.has_status {
            copy_field(new, old, "status");
        } else if new.get("status") != old.get("status")
            && let Some(meta) = new.get_mut("metadata").and_then(Value::as_object_mut)
        {
            // Without a subresource of its own, the status is like any other field.
            let generation = at(old, &["metadata", "generation"]).and_then(Value::as_i64).unwrap_or(0);
            meta.insert("generation".to_owned(), (generation + 1).into());
        }
    }

    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        keep_all_but_status(new, old);
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let mut errors = validate::object(&self.custom, object);
        self.check_rules(&mut errors, object, None);
        errors
    }

    fn validate_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors =
            validate::update(&self.custom.patterns, &self.custom.schema, new, Some(old), &Path::root());
        self.check_rules(&mut errors, new, Some(old));
        errors
    }

    fn validate_status_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = match (at(&self.custom.schema, &["properties", "status"]), new.get("status")) {
            (Some(schema), Some(status)) => validate::update(
                &self.custom.patterns,
                schema,
                status,
                old.get("status"),
                &Path::new("status"),
            ),
            _ => Vec::new(),
        };
        self.check_rules(&mut errors, new, Some(old));
        errors
    }

    fn allow_unconditional_update(&self) -> bool {
        false
    }

    fn selectable_fields(&self) -> &[SelectableField] {
        &self.fields
    }

    fn columns(&self) -> &[Column] {
        &self.columns
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let mut cells = vec![name_cell(object)];
        if self.paths.is_empty() {
            cells.push(age_cell(cx, object));
        }

        let mut budget = Budget::default();
        for (path, column) in self.paths.iter().zip(self.columns.iter().skip(1)) {
            let found = path.as_ref().and_then(|p| p.first(object, &mut budget));
            cells.push(cell(cx, column.r#type, found));
        }
        cells
    }

    fn from_storage(&self, object: &mut Value) {
        structural::prune(&self.custom.schema, object);
        // A stored object must stay readable, so keep the defaults that fit within the limits.
        let _ = structural::defaults(&self.custom.schema, object);
    }
}

/// Maps the column types that a CRD may use to static strings.
fn type_of(name: &str) -> &'static str {
    ["integer", "number", "boolean", "date"].into_iter().find(|known| *known == name).unwrap_or("string")
}

fn cell(cx: &Context<'_>, kind: &str, found: Option<&Value>) -> Value {
    let Some(found) = found else { return Value::Null };
    match kind {
        "date" => Value::String(since(cx, Some(found))),
        "integer" | "number" if found.is_number() => found.clone(),
        "boolean" if found.is_boolean() => found.clone(),
        "string" => Value::String(found.as_str().map_or_else(|| found.to_string(), str::to_owned)),
        _ => Value::Null,
    }
}
