//! Turns Rego files into templates and constraints.
//!
//! A policy describes its constraint in OPA's `METADATA` annotation, with the fields that Konstraint reads from it. A file
//! whose package starts with `lib` is a library of all policies.

use super::files::{Document, RegoFile};
use super::schema::{self, SPECS};
use super::settings::PolicySettings;
use super::template::{self, Template};
use super::{RegoError, constraint, program, source};
use crate::head::lenient;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

const EXAMPLE: &str = "# METADATA
# custom:
#   matchers:
#     kinds:
#     - {apiGroups: [\"\"], kinds: [Pod]}";

/// The fields that OPA defines besides `custom`. They are documentation.
const DOCUMENTATION: [&str; 8] = [
    "authors",
    "description",
    "entrypoint",
    "organizations",
    "related_resources",
    "schemas",
    "scope",
    "title",
];

/// A view of any annotation.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Annotation {
    /// OPA allows anything here.
    #[serde(deserialize_with = "lenient")]
    custom: Map<String, Value>,
}

/// The field `custom` of a policy's annotation, after it has passed its schema.
#[derive(Deserialize)]
struct Settings {
    matchers: program::Match,
    enforcement: program::Action,
    operations: Vec<String>,
    /// The schema of each one.
    parameters: Map<String, Value>,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
    #[serde(default)]
    policy: PolicySettings,
}

/// A template with its only constraint.
pub(super) struct Policy {
    pub(super) template: Template,
    /// Names the annotation in messages.
    pub(super) document: Document,
    pub(super) settings: PolicySettings,
}

pub(super) fn read(files: &[RegoFile]) -> Result<Vec<Policy>, RegoError> {
    let mut libraries = Vec::new();
    let mut annotated = Vec::new();
    for file in files {
        let package = Package::of(file)?;
        match read_annotation(file, &package)? {
            Some(document) => annotated.push((file, document)),
            None if package.is_library => libraries.push(file),
            None => {
                let reason = format!(
                    "the policy does not say what it matches; write this above `package`:\n{EXAMPLE}"
                );
                return Err(file.invalid(package.line, reason));
            }
        }
    }

    if let Some(library) = libraries.first().filter(|_| annotated.is_empty()) {
        let reason = "no .rego file uses this library; a ConstraintTemplate has its libraries under `libs`";
        return Err(library.invalid(Package::of(library)?.line, reason));
    }
    annotated.into_iter().map(|(file, document)| policy(file, document, &libraries)).collect()
}

/// The `package` line of a file. The interpreter checks its syntax.
struct Package {
    line: u64,
    is_library: bool,
}

impl Package {
    fn of(file: &RegoFile) -> Result<Self, RegoError> {
        let mut lines = (1..).zip(file.text.trim_start_matches('\u{feff}').lines().map(str::trim));
        let (line, text) =
            lines.find(|(_, text)| !text.is_empty() && !text.starts_with('#')).unwrap_or((1, ""));

        let name = text.strip_prefix("package");
        let name = name.ok_or_else(|| file.invalid(line, "a Rego file must begin with `package NAME`"))?;
        Ok(Self { line, is_library: name.trim_start().split(['.', '[', ' ', '#']).next() == Some("lib") })
    }
}

/// Returns the annotation that has `custom.matchers`, as an object with the field `custom`.
fn read_annotation(file: &RegoFile, package: &Package) -> Result<Option<Document>, RegoError> {
    let malformed = |source| RegoError::Yaml { path: file.path.clone(), source };
    let mut found = None;

    for source::Part { line, value } in source::annotations(&file.text).map_err(malformed)? {
        let custom = Annotation::deserialize(&value).map(|annotation| annotation.custom).unwrap_or_default();

        let is_policy = line < package.line && !package.is_library && found.is_none();
        if !is_policy {
            let settings = ["enforcement", "matchers", "operations", "parameters"];
            let misplaced = settings.into_iter().find(|name| custom.contains_key(*name));
            // Other tools' annotations can use this key for a name.
            let policy = custom.get("policy").is_some_and(Value::is_object).then_some("policy");
            if let Some(name) = misplaced.or(policy) {
                let reason =
                    format!("custom.{name} must be in the first annotation above a policy's `package`");
                return Err(file.invalid(line, reason));
            }
            continue;
        }

        let mut fields = value.as_object().into_iter().flatten().map(|(name, _)| name.as_str());
        if let Some(name) = fields.find(|name| *name != "custom" && !DOCUMENTATION.contains(name)) {
            return Err(
                file.invalid(line, format!("unknown field \"{name}\"; settings belong under `custom`"))
            );
        }
        if custom.get("matchers").and_then(Value::as_object).is_some_and(|matchers| !matchers.is_empty()) {
            let name = file.name.rsplit_once('.').map_or(&*file.name, |(stem, _)| stem);
            let object = json!({"kind": "policy", "metadata": {"name": name}, "custom": custom});
            found = Some(file.document(line, object));
        } else {
            return Err(
                file.invalid(line, format!("the annotation needs custom.matchers, as in:\n{EXAMPLE}"))
            );
        }
    }
    Ok(found)
}

fn policy(file: &RegoFile, document: Document, libraries: &[&RegoFile]) -> Result<Policy, RegoError> {
    let settings: Settings =
        document.decode(&schema::validate_field(&document, "custom", &SPECS.annotation)?)?;
    let spec = constraint::Spec {
        enforcement_action: constraint::Enforcement::Everywhere(settings.enforcement),
        scoped_enforcement_actions: Vec::new(),
        criteria: settings.matchers,
        parameters: Some(parameters(&document, &settings.parameters)?),
    };

    let module =
        |file: &RegoFile| program::Module { file: file.name.clone(), field: None, text: file.text.clone() };
    let compiled = program::Template {
        file: file.name.clone(),
        is_rego_v1: None,
        modules: std::iter::once(file).chain(libraries.iter().copied()).map(module).collect(),
        operations: template::operations(&document, settings.operations, &template::DEFAULT_OPERATIONS)?,
        constraints: vec![constraint::from_spec(&document, spec)?],
    };

    let synced = template::required_kinds(
        &document,
        settings.annotations.get(template::SYNC_ANNOTATION).map(String::as_str),
    )?;
    Ok(Policy {
        template: Template { kind: file.name.clone(), schema: Value::Null, synced, compiled },
        document,
        settings: settings.policy,
    })
}

/// The annotation has the schema of each parameter. There is no Constraint to set one, so its value is its default.
fn parameters(document: &Document, schemas: &Map<String, Value>) -> Result<Value, RegoError> {
    if let Some((name, _)) = schemas.iter().find(|(_, schema)| schema["default"].is_null()) {
        return Err(
            document.invalid(format!("custom.parameters.{name} needs a `default`, which is its value"))
        );
    }

    let mut defaults = document.clone();
    defaults.value =
        json!({"kind": document.kind(), "metadata": {"name": document.name()}, "parameters": {}});
    schema::validate_field(&defaults, "parameters", &json!({"type": "object", "properties": schemas}))
}
