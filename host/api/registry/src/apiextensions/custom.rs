//! Types that are defined at run time: one row per served version, like those that are built in.

pub(crate) mod correlation;
pub(crate) mod json_path;
pub mod openapi;
pub(crate) mod patterns;
mod strategy;
pub mod structural;
pub(crate) mod validate;

use crate::json::{at, items, text};
use crate::row::{ALL, Allocation, Backing, Resource, ScalePaths, Subresource};
use orlop_apimachinery::Gvr;
use orlop_apimachinery::schema::{SchemaSet, TypeId};
use patterns::Patterns;
use serde_json::Value;
use std::cmp::Reverse;
use std::sync::Arc;

const TERMINATING: &[&str] = &["delete", "deletecollection", "get", "list", "patch", "update", "watch"];

/// What is known of one version of a custom type.
#[derive(Debug)]
pub struct Custom {
    /// `openAPIV3Schema` as it was written.
    pub schema: Value,
    /// The same as types, for merging.
    pub types: SchemaSet,
    /// Of an object, in `types`.
    pub root: TypeId,
    patterns: Patterns,
    /// Whether this is the form that is stored.
    pub storage: bool,
    /// Whether clients may use this version.
    pub served: bool,
    /// Who makes objects of one version of those of another; `None` where they differ in nothing but their `apiVersion`.
    pub conversion: Option<Arc<Conversion>>,
    /// The definition is being deleted: nothing new is taken.
    pub terminating: bool,
    /// What whoever uses a deprecated version is told.
    pub deprecation: Option<String>,
}

/// `spec.conversion.webhook` of a definition, the same one for all its versions.
#[derive(Debug)]
pub struct Conversion {
    /// Where the webhook is.
    pub client_config: Value,
    /// The versions of `ConversionReview` that it knows, the best first.
    pub review_versions: Vec<String>,
}

impl Conversion {
    fn of(spec: &Value) -> Option<Arc<Self>> {
        if text(spec, &["conversion", "strategy"]) != "Webhook" {
            return None;
        }
        let webhook = at(spec, &["conversion", "webhook"])?;
        let versions = items(webhook, &["conversionReviewVersions"]).iter();
        Some(Arc::new(Self {
            client_config: webhook.get("clientConfig").cloned().unwrap_or_default(),
            review_versions: versions.filter_map(Value::as_str).map(str::to_owned).collect(),
        }))
    }
}

/// Whether a condition of a definition's status is true.
#[must_use]
pub fn has_condition(definition: &Value, kind: &str) -> bool {
    let list = at(definition, &["status", "conditions"]).and_then(Value::as_array);
    list.into_iter()
        .flatten()
        .any(|c| c.get("type").is_some_and(|t| t == kind) && c.get("status").is_some_and(|s| s == "True"))
}

/// The versions of a spec.
pub(crate) fn versions(spec: &Value) -> impl Iterator<Item = &Value> {
    spec.get("versions").and_then(Value::as_array).into_iter().flatten()
}

/// The name of the version that is stored.
pub(crate) fn storage_version(spec: &Value) -> &str {
    let found = versions(spec).find(|v| v.get("storage").is_some_and(|s| *s == true));
    found.map_or("", |v| text(v, &["name"]))
}

/// All of a definition that its rows are made of, as text: where that is equal, the rows are.
#[must_use]
pub fn basis(definition: &Value) -> String {
    let names = at(definition, &["status", "acceptedNames"]).unwrap_or(&Value::Null);
    let spec = definition.get("spec").unwrap_or(&Value::Null);
    let (served, terminating, evolved) = state(definition);
    format!("{served} {terminating} {evolved} {names} {spec}")
}

/// Whether the type is served, is going, and may have been another one before.
fn state(definition: &Value) -> (bool, bool, bool) {
    let terminating = at(definition, &["metadata", "deletionTimestamp"]).is_some_and(|t| !t.is_null());
    let generation = at(definition, &["metadata", "generation"]).and_then(Value::as_i64).unwrap_or(1);
    (has_condition(definition, "Established"), terminating, generation > 1)
}

/// The rows of a definition, the preferred version first; none where it is not established. The version that is stored is
/// among them even where nobody is served it.
#[must_use]
pub fn defined(definition: &Value) -> Vec<Resource> {
    let (served, terminating, evolved) = state(definition);
    let Some(spec) = definition.get("spec").filter(|_| served) else { return Vec::new() };
    let names = at(definition, &["status", "acceptedNames"]).unwrap_or(&Value::Null);
    // What is stored may be of another version, or of an earlier schema.
    let many = versions(spec).count() > 1;
    let mut used: Vec<&Value> = versions(spec).filter(|v| is(v, "served") || is(v, "storage")).collect();
    used.sort_by_key(|v| Reverse(priority(text(v, &["name"]))));
    let conversion = Conversion::of(spec);
    let row = |version| row(spec, names, version, &conversion, terminating, many || evolved);
    used.into_iter().map(row).collect()
}

fn is(version: &Value, flag: &str) -> bool {
    version.get(flag).is_some_and(|f| *f == true)
}

fn row(
    spec: &Value,
    names: &Value,
    version: &Value,
    conversion: &Option<Arc<Conversion>>,
    terminating: bool,
    varies: bool,
) -> Resource {
    let (group, plural, name) = (text(spec, &["group"]), text(names, &["plural"]), text(version, &["name"]));
    let kind = text(names, &["kind"]);
    let schema = at(version, &["schema", "openAPIV3Schema"]).cloned().unwrap_or_default();
    let preserve = spec.get("preserveUnknownFields").is_some_and(|p| *p == true);
    let (types, root) = structural::types(&schema, preserve);
    let deprecation = is(version, "deprecated").then(|| {
        let own = text(version, &["deprecationWarning"]);
        if own.is_empty() { format!("{group}/{name} {kind} is deprecated") } else { own.to_owned() }
    });
    let converts = varies || structural::has_defaults(&schema);
    let custom = Arc::new(Custom {
        patterns: Patterns::of([&schema]),
        types,
        root,
        storage: is(version, "storage"),
        served: is(version, "served"),
        conversion: conversion.clone(),
        terminating,
        deprecation,
        schema,
    });
    let list = |key| {
        let items = names.get(key).and_then(Value::as_array).into_iter().flatten();
        items.filter_map(Value::as_str).map(|text| text.to_owned().into()).collect()
    };
    Resource {
        gvr: Gvr {
            group: group.to_owned().into(),
            version: name.to_owned().into(),
            resource: plural.to_owned().into(),
        },
        kind: kind.to_owned().into(),
        singular: text(names, &["singular"]).to_owned().into(),
        short_names: list("shortNames"),
        categories: list("categories"),
        namespaced: text(spec, &["scope"]) == "Namespaced",
        verbs: if terminating { TERMINATING } else { ALL },
        backing: Backing::Stored(format!("custom/{group}/{plural}").into()),
        converts,
        strategy: Arc::new(strategy::Instances::new(custom.clone(), version)),
        subresources: subresources(version),
        allocation: Allocation::None,
        custom: Some(custom),
    }
}

fn subresources(version: &Value) -> Vec<Subresource> {
    let mut out = Vec::new();
    if at(version, &["subresources", "status"]).is_some() {
        out.push(Subresource::status());
    }
    if let Some(scale) = at(version, &["subresources", "scale"]) {
        let path = |key: &str| text(scale, &[key]).trim_start_matches('.').to_owned().into();
        out.push(Subresource::scale_at(ScalePaths {
            spec_replicas: path("specReplicasPath"),
            status_replicas: path("statusReplicasPath"),
            selector: path("labelSelectorPath"),
            selector_is_map: false,
        }));
    }
    out
}

/// How versions are ordered: `v2` before `v1` before `v1beta1` before `v1alpha1` before the others.
fn priority(version: &str) -> (u8, u64, u64, Reverse<String>) {
    let other = (0, 0, 0, Reverse(version.to_owned()));
    let Some(rest) = version.strip_prefix('v') else { return other };
    let digits = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
    let (major, rest) = rest.split_at(digits);
    let Ok(major) = major.parse() else { return other };
    let none = Reverse(String::new());
    for (word, rank) in [("beta", 2), ("alpha", 1)] {
        if let Some(minor) = rest.strip_prefix(word) {
            return minor.parse().map_or(other, |minor| (rank, major, minor, none));
        }
    }
    if rest.is_empty() { (3, major, 0, none) } else { other }
}
