//! The manifest's `queries`, `metrics` and `customResourceDefinitions`.

use super::{Kind, Manifest, ManifestError, check_len, check_text, check_texts, field};
use orlop_apimachinery::names;
use orlop_queries::DeclaredQueries;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;

const MAX_LABELS: usize = 8;

/// A metric that a plugin reports through `orlop:extensions/metrics`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Metric {
    /// Such as `restarts_total`.
    pub name: String,
    /// How samples are combined.
    #[serde(rename = "type")]
    pub kind: MetricKind,
    /// A one-line description.
    #[serde(default)]
    pub help: String,
    /// The names of its labels.
    #[serde(default)]
    pub labels: Vec<String>,
}

/// The Prometheus type of a [`Metric`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MetricKind {
    /// Samples are added.
    Counter,
    /// The latest sample is the value.
    Gauge,
}

pub(super) fn check(manifest: &Manifest) -> Result<(), ManifestError> {
    let kind = manifest.kind;
    let unsupported = |path| field(path, format!("is not supported in a {kind} plugin"));

    if manifest.is_handler() && manifest.queries.is_none() {
        return Err(field("queries", "is required for a handler, and may be `{}`"));
    }
    if let Some(queries) = &manifest.queries {
        if !matches!(kind, Kind::Controller | Kind::Admission) {
            return Err(unsupported("queries"));
        }
        if manifest.wasi.time {
            return Err(field(
                "wasi.time",
                "must not be set with `queries`, which already provides the time",
            ));
        }
        check_queries(queries, kind)?;
    }

    if !manifest.metrics.is_empty() && !matches!(kind, Kind::Controller | Kind::Admission) {
        return Err(unsupported("metrics"));
    }
    check_metrics(&manifest.metrics)?;

    check_len("customResourceDefinitions", manifest.custom_resource_definitions.len())?;
    for (i, crd) in manifest.custom_resource_definitions.iter().enumerate() {
        let is_crd =
            crd["apiVersion"] == "apiextensions.k8s.io/v1" && crd["kind"] == "CustomResourceDefinition";
        if !is_crd || !crd["metadata"]["name"].is_string() {
            let message = "must be a named CustomResourceDefinition of apiextensions.k8s.io/v1";
            return Err(field(format!("customResourceDefinitions[{i}]"), message));
        }
    }
    Ok(())
}

fn check_queries(queries: &DeclaredQueries, kind: Kind) -> Result<(), ManifestError> {
    check_len("queries.reads", queries.reads.len())?;
    let mut seen = HashSet::new();
    for (i, read) in queries.reads.iter().enumerate() {
        let at = format!("queries.reads[{i}]");
        for text in [&read.api_version, &read.resource] {
            check_text(&at, text)?;
            if text.is_empty() || text.contains('*') {
                return Err(field(at, "must name one `apiVersion` and one `resource`"));
            }
        }
        if read.is_limited() && kind != Kind::Controller {
            return Err(field(at, "only a controller can limit a read to a namespace or a name"));
        }
        if !read.namespace.is_empty() && !names::dns1123_label(&read.namespace).is_empty() {
            return Err(field(format!("{at}.namespace"), "must be the name of a namespace"));
        }
        check_text(&format!("{at}.name"), &read.name)?;
        check_texts(&format!("{at}.indexes"), &read.indexes)?;
        check_texts(&format!("{at}.fields"), &read.fields)?;
        if !seen.insert((&read.api_version, &read.resource)) {
            return Err(field(at, format!("{} is declared twice", read.resource)));
        }
    }

    check_texts("queries.endpoints", &queries.endpoints)?;
    match queries.endpoints.iter().position(|name| !names::dns1123_label(name).is_empty()) {
        Some(i) => Err(field(format!("queries.endpoints[{i}]"), "must be a DNS label, such as `vault`")),
        None => Ok(()),
    }
}

fn check_metrics(metrics: &[Metric]) -> Result<(), ManifestError> {
    check_len("metrics", metrics.len())?;
    check_names("metrics", metrics.iter().map(|metric| &metric.name))?;

    for (i, metric) in metrics.iter().enumerate() {
        check_text(&format!("metrics[{i}].help"), &metric.help)?;

        let at = format!("metrics[{i}].labels");
        if metric.labels.len() > MAX_LABELS {
            return Err(field(at, format!("has more than {MAX_LABELS} items")));
        }
        if metric.labels.iter().any(|label| label == "plugin") {
            return Err(field(at, "must not contain `plugin`, which the host adds"));
        }
        check_names(&at, metric.labels.iter())?;
    }
    Ok(())
}

fn check_names<'a>(path: &str, names: impl Iterator<Item = &'a String>) -> Result<(), ManifestError> {
    let mut seen = HashSet::new();
    for (i, name) in names.enumerate() {
        let is_valid = name.len() <= 63
            && name.starts_with(|c: char| c.is_ascii_lowercase())
            && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_');
        if !is_valid {
            let message =
                "the name must be 1 to 63 lower-case letters, digits and `_`, and begin with a letter";
            return Err(field(format!("{path}[{i}]"), message));
        }
        if !seen.insert(name) {
            return Err(field(format!("{path}[{i}]"), format!("{name} is declared twice")));
        }
    }
    Ok(())
}
