//! Reads a ConstraintTemplate.

use super::files::Document;
use super::schema::{self, SPECS, items};
use super::{RegoError, program, source};
use orlop_apimachinery::Gvk;
use orlop_apimachinery::json::pointer::text;
use serde::Deserialize;
use serde_json::{Value, json};

/// The operations that Gatekeeper's webhook receives by default.
pub(super) const DEFAULT_OPERATIONS: [&str; 2] = ["CREATE", "UPDATE"];

const TARGET: &str = "/spec/targets/0";
const SYNC_ANNOTATION: &str = "metadata.gatekeeper.sh/requires-sync-data";

pub(super) struct Template {
    /// The kind of its constraints.
    pub(super) kind: String,
    /// The schema of their `spec`.
    pub(super) schema: Value,
    /// The kinds that its annotation names.
    pub(super) synced: Vec<Gvk>,
    pub(super) compiled: program::Template,
}

/// The `source` of the engine `Rego`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Source {
    rego: String,
    #[serde(default)]
    libs: Vec<String>,
    #[serde(default)]
    version: String,
    /// Its location in the template.
    #[serde(skip)]
    pointer: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SyncClause {
    groups: Vec<String>,
    versions: Vec<String>,
    kinds: Vec<String>,
}

impl Template {
    /// `default_operations` apply unless the template names its own.
    pub(super) fn new(document: &Document, default_operations: &[&str]) -> Result<Self, RegoError> {
        let spec = schema::validate(document, &SPECS["ConstraintTemplate"])?;
        let kind = text(&spec, "/crd/spec/names/kind");
        if document.name() != kind.to_lowercase() {
            return Err(document
                .invalid(format!("the name must be spec.crd.spec.names.kind (\"{kind}\") in lower case")));
        }

        let target = &spec["targets"][0];
        let operations = operations(document, &target["operations"], default_operations)?;
        let source = rego_source(document, target)?;
        let compiled = program::Template {
            file: document.file.clone(),
            is_rego_v1: Some(source.version == "v1"),
            modules: source.modules(document),
            operations,
            constraints: Vec::new(),
        };

        let synced = required_kinds(document, &document.value["metadata"]["annotations"])?;
        let schema = constraint_schema(document, &spec["crd"]["spec"]["validation"]);
        Ok(Self { kind: kind.to_owned(), schema, synced, compiled })
    }
}

impl Source {
    fn modules(&self, document: &Document) -> Vec<program::Module> {
        let module = |field: &str, text: &str| program::Module {
            file: document.file.clone(),
            field: Some(program::Field {
                object: document.index,
                pointer: format!("{}/{field}", self.pointer),
            }),
            text: source::align(text, &document.contents),
        };

        let libraries =
            self.libs.iter().enumerate().map(|(index, text)| module(&format!("libs/{index}"), text));
        std::iter::once(module("rego", &self.rego)).chain(libraries).collect()
    }
}

/// Returns the operations of a list, or `defaults` if it names none.
pub(super) fn operations(
    document: &Document,
    list: &Value,
    defaults: &[&str],
) -> Result<Vec<String>, RegoError> {
    let operations: Vec<String> = document.decode(list)?;
    if !program::is_any(&operations) {
        return Ok(operations);
    }
    if operations.len() > 1 {
        return Err(document.invalid("if '*' is present, must not specify other operations"));
    }
    Ok(defaults.iter().map(ToString::to_string).collect())
}

/// As in Gatekeeper, the field `rego` takes precedence over `code`.
fn rego_source(document: &Document, target: &Value) -> Result<Source, RegoError> {
    if !text(target, "/rego").is_empty() {
        let source = document.decode(&json!({"rego": target["rego"], "libs": target["libs"]}))?;
        return Ok(Source { pointer: TARGET.to_owned(), ..source });
    }

    let Some(index) = items(&target["code"]).iter().position(|code| code["engine"] == "Rego") else {
        return Err(document.invalid("the template has no Rego; use a ValidatingAdmissionPolicy for CEL"));
    };
    let source: Source = document.decode(&target["code"][index]["source"])?;
    match source.version.as_str() {
        "" | "v0" | "v1" => Ok(Source { pointer: format!("{TARGET}/code/{index}/source"), ..source }),
        other => Err(document.invalid(format!("the Rego version must be v0 or v1, not \"{other}\""))),
    }
}

fn constraint_schema(document: &Document, validation: &Value) -> Value {
    let mut parameters = validation.get("openAPIV3Schema").cloned();
    let is_before_v1 = document.value["apiVersion"] != "templates.gatekeeper.sh/v1";
    if validation["legacySchema"].as_bool().unwrap_or(is_before_v1) {
        schema::preserve_unknown_fields(parameters.get_or_insert(json!({})));
    }

    let mut schema = SPECS["Constraint"].clone();
    if let Some(parameters) = parameters {
        schema["properties"]["parameters"] = parameters;
    }
    schema
}

/// The annotation lists alternatives, all of which are returned.
pub(super) fn required_kinds(document: &Document, annotations: &Value) -> Result<Vec<Gvk>, RegoError> {
    let Some(annotation) = annotations[SYNC_ANNOTATION].as_str() else {
        return Ok(Vec::new());
    };
    let clauses: Vec<Vec<SyncClause>> = serde_json::from_str(annotation.trim().trim_matches('"'))
        .map_err(|error| document.invalid(format!("invalid annotation {SYNC_ANNOTATION}: {error}")))?;

    let mut kinds = Vec::new();
    for clause in clauses.iter().flatten() {
        for group in &clause.groups {
            for version in &clause.versions {
                kinds.extend(clause.kinds.iter().map(|kind| super::resources::gvk(group, version, kind)));
            }
        }
    }
    Ok(kinds)
}
