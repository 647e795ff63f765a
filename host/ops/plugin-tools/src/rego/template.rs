//! Reads a ConstraintTemplate.

use super::files::Document;
use super::schema::{self, SPECS};
use super::{RegoError, program, source};
use crate::golden::format::present;
use crate::head::{Head, lenient};
use orlop_apimachinery::Gvk;
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// The operations that Gatekeeper's webhook receives by default.
pub(super) const DEFAULT_OPERATIONS: [&str; 2] = ["CREATE", "UPDATE"];

const TARGET: &str = "/spec/targets/0";
pub(super) const SYNC_ANNOTATION: &str = "metadata.gatekeeper.sh/requires-sync-data";

pub(super) struct Template {
    /// The kind of its constraints.
    pub(super) kind: String,
    /// The schema of their `spec`.
    pub(super) schema: Value,
    /// The kinds that its annotation names.
    pub(super) synced: Vec<Gvk>,
    pub(super) compiled: program::Template,
}

/// The `spec` of a ConstraintTemplate that has passed its schema.
#[derive(Deserialize)]
struct Spec {
    crd: Crd,
    targets: [Target; 1],
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Crd {
    spec: CrdSpec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct CrdSpec {
    names: Names,
    validation: Validation,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Names {
    kind: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Validation {
    legacy_schema: Option<bool>,
    /// The schema of the constraints' parameters.
    #[serde(rename = "openAPIV3Schema", deserialize_with = "present")]
    schema: Option<Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Target {
    rego: String,
    libs: Vec<String>,
    operations: Vec<String>,
    code: Vec<Code>,
}

#[derive(Deserialize)]
struct Code {
    engine: String,
    /// Its format depends on the engine.
    source: Value,
}

/// A view of a ConstraintTemplate, whose metadata has no schema.
#[derive(Deserialize)]
struct Annotated {
    metadata: Annotations,
}

#[derive(Deserialize)]
struct Annotations {
    #[serde(default, deserialize_with = "lenient")]
    annotations: Map<String, Value>,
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
        let Spec { crd, targets: [target] } = schema::validate(document, &SPECS.constraint_template)?;
        let CrdSpec { names: Names { kind }, validation } = crd.spec;
        if document.name() != kind.to_lowercase() {
            return Err(document
                .invalid(format!("the name must be spec.crd.spec.names.kind (\"{kind}\") in lower case")));
        }

        let operations = operations(document, target.operations.clone(), default_operations)?;
        let source = rego_source(document, target)?;
        let compiled = program::Template {
            file: document.file.clone(),
            is_rego_v1: Some(source.version == "v1"),
            modules: source.modules(document),
            operations,
            constraints: Vec::new(),
        };

        let Annotated { metadata } = document.decode(&document.value)?;
        let synced =
            required_kinds(document, metadata.annotations.get(SYNC_ANNOTATION).and_then(Value::as_str))?;
        Ok(Self { kind, schema: constraint_schema(document, validation), synced, compiled })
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
    operations: Vec<String>,
    defaults: &[&str],
) -> Result<Vec<String>, RegoError> {
    if !program::is_any(&operations) {
        return Ok(operations);
    }
    if operations.len() > 1 {
        return Err(document.invalid("if '*' is present, must not specify other operations"));
    }
    Ok(defaults.iter().map(ToString::to_string).collect())
}

/// As in Gatekeeper, the field `rego` takes precedence over `code`.
fn rego_source(document: &Document, target: Target) -> Result<Source, RegoError> {
    let Target { rego, libs, code, .. } = target;
    if !rego.is_empty() {
        return Ok(Source { rego, libs, version: String::new(), pointer: TARGET.to_owned() });
    }

    let Some((index, code)) = code.iter().enumerate().find(|(_, code)| code.engine == "Rego") else {
        return Err(document.invalid("the template has no Rego; use a ValidatingAdmissionPolicy for CEL"));
    };
    let source: Source = document.decode(&code.source)?;
    match source.version.as_str() {
        "" | "v0" | "v1" => Ok(Source { pointer: format!("{TARGET}/code/{index}/source"), ..source }),
        other => Err(document.invalid(format!("the Rego version must be v0 or v1, not \"{other}\""))),
    }
}

fn constraint_schema(document: &Document, validation: Validation) -> Value {
    let mut parameters = validation.schema;
    let is_before_v1 = Head::of(&document.value).api_version != "templates.gatekeeper.sh/v1";
    if validation.legacy_schema.unwrap_or(is_before_v1) {
        schema::preserve_unknown_fields(parameters.get_or_insert(json!({})));
    }

    let mut schema = SPECS.constraint.clone();
    if let Some(parameters) = parameters {
        schema["properties"]["parameters"] = parameters;
    }
    schema
}

/// The annotation lists alternatives, all of which are returned.
pub(super) fn required_kinds(document: &Document, annotation: Option<&str>) -> Result<Vec<Gvk>, RegoError> {
    let Some(annotation) = annotation else {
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
