//! Resources defined by CRDs: one row per served version, like built-in resources.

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

/// The schema and settings of one version of a CRD.
#[derive(Debug)]
pub struct Custom {
    /// The unmodified `openAPIV3Schema`.
    pub schema: Value,
    /// The schema converted to types, for server-side apply.
    pub types: SchemaSet,
    /// The type of the whole object in `types`.
    pub root: TypeId,
    patterns: Patterns,
    /// Whether this is the storage version.
    pub storage: bool,
    /// Whether clients may use this version.
    pub served: bool,
    /// The conversion webhook; `None` if the versions differ only in `apiVersion`.
    pub conversion: Option<Arc<Conversion>>,
    /// Whether the CRD is being deleted, in which case creates are rejected.
    pub terminating: bool,
    /// The warning for clients of a deprecated version.
    pub deprecation: Option<String>,
}

/// A CRD's `spec.conversion.webhook`, shared by all its versions.
#[derive(Debug)]
pub struct Conversion {
    /// The webhook's address.
    pub client_config: Value,
    /// The `ConversionReview` versions that the webhook supports, in order of preference.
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

/// Returns whether a condition in a CRD's status is true.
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

/// Returns the name of the storage version.
pub(crate) fn storage_version(spec: &Value) -> &str {
    let found = versions(spec).find(|v| v.get("storage").is_some_and(|s| *s == true));
    found.map_or("", |v| text(v, &["name"]))
}

/// Returns a fingerprint of everything in a CRD that determines its rows. Equal fingerprints mean equal rows.
#[must_use]
pub fn basis(definition: &Value) -> String {
    let names = at(definition, &["status", "acceptedNames"]).unwrap_or(&Value::Null);
    let spec = definition.get("spec").unwrap_or(&Value::Null);
    let (served, terminating, evolved) = state(definition);
    format!("{served} {terminating} {evolved} {names} {spec}")
}

/// Returns whether the CRD is served, whether it is terminating, and whether its spec may have changed since creation.
fn state(definition: &Value) -> (bool, bool, bool) {
    let terminating = at(definition, &["metadata", "deletionTimestamp"]).is_some_and(|t| !t.is_null());
    let generation = at(definition, &["metadata", "generation"]).and_then(Value::as_i64).unwrap_or(1);
    (has_condition(definition, "Established"), terminating, generation > 1)
}

/// Returns the rows of a CRD with the preferred version first, or none if the CRD is not established. The storage
/// version is included even if it is not served.
#[must_use]
pub fn defined(definition: &Value) -> Vec<Resource> {
    let (served, terminating, evolved) = state(definition);
    let Some(spec) = definition.get("spec").filter(|_| served) else { return Vec::new() };
    let names = at(definition, &["status", "acceptedNames"]).unwrap_or(&Value::Null);
    // Stored objects may have another version or an earlier schema.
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
        if own.is_empty() { default_deprecation_warning(spec, name, kind) } else { own.to_owned() }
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

/// Recommends the newest version that is served and not deprecated, if it is newer than the deprecated one.
fn default_deprecation_warning(spec: &Value, deprecated: &str, kind: &str) -> String {
    let group = text(spec, &["group"]);
    let warning = format!("{group}/{deprecated} {kind} is deprecated");

    let current = versions(spec).filter(|version| is(version, "served") && !is(version, "deprecated"));
    let newest = current.map(|version| text(version, &["name"])).max_by_key(|name| priority(name));
    match newest.filter(|name| priority(name) > priority(deprecated)) {
        Some(name) => format!("{warning}; use {group}/{name} {kind}"),
        None => warning,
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

/// Returns the sort key of a version: `v2`, `v1`, `v1beta1`, `v1alpha1`, then all other names.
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
