//! Finds the lists and maps in a type's schema, and builds valid objects in which one of them has many items.

use anyhow::Result;
use orlop_apimachinery::schema::{Field, Resolved, Shape};
use orlop_registry::{Row, schemas};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;

/// Relative to the package, which is the working directory of a test.
pub(super) const FILE: &str = "fixtures/growth.json";

/// A list or map. Its path leads through the first item of other lists.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) row: &'static Row,
    path: Vec<&'static Field>,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.row.kind)?;
        self.path.iter().try_for_each(|field| write!(f, ".{}", field.name))
    }
}

impl Target {
    pub(super) fn all(row: &'static Row) -> Vec<Self> {
        let root = schemas().by_kind(&row.gvk()).and_then(|id| schemas().get(id));
        Self { row, path: Vec::new() }.among(root.map_or(&[], |root| &root.fields))
    }

    fn among(&self, fields: &'static [Field]) -> Vec<Self> {
        let mut found = Vec::new();
        for field in fields {
            let mut child = self.clone();
            child.path.push(field);

            let mut shape = &field.node.shape;
            if let Resolved::Shape(Shape::List(item) | Shape::Map(item)) = schemas().resolve(shape) {
                found.push(child.clone());
                shape = &item.shape;
            }
            if let Resolved::Struct(_, inner) = schemas().resolve(shape) {
                found.extend(child.among(&inner.fields));
            }
        }
        found
    }

    /// Returns its path in a pod, if it is in the pod spec of a workload's template.
    pub(super) fn in_template(&self) -> Option<&[&'static Field]> {
        let names = self.path.iter().map(|field| &*field.name);
        names.take(3).eq(["spec", "template", "spec"]).then(|| &self.path[2..])
    }

    pub(super) fn collection(&self) -> String {
        let gvr = &self.row.gvr;
        let root = if gvr.group.is_empty() { "api".to_owned() } else { format!("apis/{}", gvr.group) };
        format!("/{root}/{}/namespaces/tenant/{}", gvr.version, gvr.resource)
    }
}

/// What the schema does not say about valid values. Keys are ends of paths, and the longest one that matches applies.
#[derive(Deserialize)]
pub(super) struct Samples {
    /// The value of a field, or an item of it. `#`, `"%n"` and `%ip` stand for the item's number.
    values: BTreeMap<String, Value>,
    /// The keys of a map.
    keys: BTreeMap<String, Value>,
    /// A merge patch for the object in which a field is grown.
    patches: BTreeMap<String, Value>,
    /// The fields that are not grown, with all below them, and why.
    skipped: BTreeMap<String, String>,
}

fn lookup(table: &BTreeMap<String, Value>, path: &str, number: usize) -> Option<Value> {
    let mut ends = std::iter::successors(Some(path), |path| Some(path.split_once('.')?.1));
    ends.find_map(|end| table.get(end)).map(|template| numbered(template, number))
}

fn numbered(template: &Value, number: usize) -> Value {
    match template {
        Value::String(text) if text == "%n" => (number + 1).into(),
        Value::String(text) => {
            let [.., high, middle, low] = (number + 1).to_be_bytes();
            text.replace('#', &format!("{number:05x}"))
                .replace("%ip", &format!("172.{}.{middle}.{low}", 24 + high))
                .into()
        }
        Value::Array(items) => items.iter().map(|item| numbered(item, number)).collect(),
        Value::Object(members) => members.iter().map(|(key, value)| (key, numbered(value, number))).collect(),
        other => other.clone(),
    }
}

impl Samples {
    pub(super) fn load() -> Result<Self> {
        Ok(serde_json::from_slice(&std::fs::read(FILE)?)?)
    }

    pub(super) fn skips(&self, target: &Target) -> bool {
        let path = format!(".{target}.");
        self.skipped.keys().any(|part| path.contains(&format!(".{part}.")))
    }

    /// Returns a pod with constraints, which makes plugins look at the placed pods.
    pub(super) fn neighbour(&self) -> Value {
        self.values["neighbour"].clone()
    }

    pub(super) fn grown(&self, target: &Target, count: usize) -> Value {
        let mut object = match target.in_template() {
            Some(fields) => {
                let mut workload = self.build(&target.row.kind, &[], 0);
                let spec = self.build("Pod", fields, count)["spec"].take();
                orlop_apimachinery::patch::merge_patch(&mut workload["spec"]["template"]["spec"], &spec);
                workload
            }
            None => self.build(&target.row.kind, &target.path, count),
        };

        // A workload's selector must match its template.
        let selector = &object["spec"]["selector"];
        let labels = selector.get("matchLabels").unwrap_or(selector).clone();
        if let Some(own) = object.pointer_mut("/spec/template/metadata/labels").filter(|_| labels.is_object())
        {
            orlop_apimachinery::patch::merge_patch(own, &labels);
        }
        object
    }

    fn build(&self, kind: &str, fields: &[&Field], count: usize) -> Value {
        let mut path = kind.to_owned();
        let mut object = lookup(&self.values, &path, 0).unwrap_or_default();
        object["metadata"]["generateName"] = "grown-".into();

        // Patches apply to all fields below theirs.
        for field in fields {
            path = format!("{path}.{}", field.name);
            if let Some(patch) = lookup(&self.patches, &path, 0) {
                orlop_apimachinery::patch::merge_patch(&mut object, &patch);
            }
        }
        self.grow(&mut object, kind, fields, count);
        object
    }

    fn grow(&self, parent: &mut Value, path: &str, fields: &[&Field], count: usize) {
        let Some((field, rest)) = fields.split_first() else { return };
        let path = format!("{path}.{}", field.name);
        let value = &mut parent[&*field.name];

        if rest.is_empty() {
            match (value, self.items(&field.node.shape, &path, 0..count)) {
                (Value::Object(members), Value::Object(more)) => members.extend(more),
                (value, grown) => *value = grown,
            }
            return;
        }

        if value.is_null() {
            *value = self.items(&field.node.shape, &path, 0..1);
        }
        self.grow(if value.is_array() { &mut value[0] } else { value }, &path, rest, count);
    }

    /// Returns a list or map with these items, or any other value with the first number.
    fn items(&self, shape: &Shape, path: &str, numbers: std::ops::Range<usize>) -> Value {
        match schemas().resolve(shape) {
            Resolved::Shape(Shape::List(item)) => {
                numbers.map(|number| self.value(&item.shape, path, number)).collect()
            }
            Resolved::Shape(Shape::Map(item)) => {
                let key = |number| match lookup(&self.keys, path, number) {
                    Some(Value::String(key)) => key,
                    _ => format!("k{number:05x}"),
                };
                numbers.map(|number| (key(number), self.value(&item.shape, path, number))).collect()
            }
            _ => self.value(shape, path, numbers.start),
        }
    }

    fn value(&self, shape: &Shape, path: &str, number: usize) -> Value {
        lookup(&self.values, path, number).unwrap_or_else(|| match schemas().resolve(shape) {
            Resolved::Struct(_, inner) => {
                let required = inner.fields.iter().filter(|field| field.required);
                let sample = |field: &Field| {
                    self.items(&field.node.shape, &format!("{path}.{}", field.name), number..number + 1)
                };
                required.map(|field| (field.name.to_string(), sample(field))).collect()
            }
            Resolved::Shape(Shape::String) => json!(format!("x{number:05x}")),
            Resolved::Shape(Shape::Int32 | Shape::Int64 | Shape::IntOrString) => json!(number + 1),
            Resolved::Shape(Shape::Quantity) => json!("1"),
            Resolved::Shape(Shape::Bytes) => json!(""),
            Resolved::Shape(_) => json!({}),
        })
    }
}
