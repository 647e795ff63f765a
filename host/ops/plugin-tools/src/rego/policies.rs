//! Combines the objects of a project into the interpreter's program.

use super::files::{Document, Sources};
use super::program::{self, Action, EnforcementPoint, Kinds, Program};
use super::resources::{self, GroupResource, Resources};
use super::schema::{self, SPECS};
use super::template::{DEFAULT_OPERATIONS, Template};
use super::{RegoError, annotation, constraint, settings, source};
use orlop_apimachinery::Gvk;
use orlop_plugin::manifest::MAX_ITEMS;
use orlop_plugin::manifest::admission::Filter;
use orlop_types::definition::Definition;
use orlop_types::{Decode as _, nullable};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Larger rules lose their filters, so that they fit in a webhook.
const MAX_FILTERED_BYTES: usize = 24 << 10;

/// The `spec` of a Config.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ConfigSpec {
    sync: ConfigSync,
    validation: Option<IgnoredAny>,
    readiness: Option<IgnoredAny>,
    #[serde(rename = "match")]
    exclusions: Vec<Exclusion>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ConfigSync {
    sync_only: Vec<NamedKind>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Exclusion {
    excluded_namespaces: Vec<String>,
    processes: Vec<String>,
}

/// The `spec` of a SyncSet.
#[derive(Default, Deserialize)]
#[serde(default)]
struct SyncSetSpec {
    gvks: Vec<NamedKind>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NamedKind {
    group: String,
    version: String,
    kind: String,
}

/// A kustomization that only lists files and directories.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Kustomization {
    #[serde(rename = "apiVersion")]
    _api_version: IgnoredAny,
    #[serde(rename = "kind")]
    _kind: IgnoredAny,
    #[serde(deserialize_with = "nullable")]
    resources: Vec<String>,
}

/// A rule of the generated manifest, without the fields that have their defaults.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Rule<'a> {
    operations: Vec<&'a str>,
    api_groups: [String; 1],
    resources: BTreeSet<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    fails_open: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    filter: Option<&'a Filter>,
}

#[derive(Default)]
pub(super) struct Policies {
    pub(super) program: Program,
    /// What Gatekeeper accepts, but is probably a mistake.
    pub(super) warnings: Vec<String>,
}

impl Policies {
    pub(super) fn new(sources: &Sources) -> Result<Self, RegoError> {
        let mut policies = Self::default();
        let mut templates = BTreeMap::new();
        let mut constraints = BTreeMap::new();
        let mut resources = Resources::default();
        let mut synced = BTreeSet::new();

        for document in &sources.documents {
            let duplicate = |file: &str| document.invalid(format!("it is also defined in {file}"));
            match (document.group(), document.kind()) {
                ("templates.gatekeeper.sh", "ConstraintTemplate") => {
                    let template = Template::new(document, &DEFAULT_OPERATIONS)?;
                    synced.extend(template.synced.clone());
                    if let Some(other) = templates.insert(template.kind.clone(), template) {
                        return Err(duplicate(&other.compiled.file));
                    }
                }
                ("constraints.gatekeeper.sh", kind) => {
                    if let Some(other) = constraints.insert((kind, document.name()), document) {
                        return Err(duplicate(&other.file));
                    }
                }
                ("config.gatekeeper.sh", "Config") => synced.extend(policies.read_config(document)?),
                ("syncset.gatekeeper.sh", "SyncSet") => {
                    let spec: SyncSetSpec = schema::validate(document, &SPECS.sync_set)?;
                    synced.extend(gvks(&spec.gvks));
                }
                ("apiextensions.k8s.io", "CustomResourceDefinition") => {
                    let definition = Definition::from_manifest(&document.value);
                    resources.definitions.push(definition.map_err(|error| document.invalid(error))?);
                }
                _ if is_plain_kustomization(document) => {}
                _ => return Err(unsupported(document)),
            }
        }

        for document in constraints.into_values() {
            let Some(template) = templates.get_mut(document.kind()) else {
                return Err(document.invalid("no ConstraintTemplate in the project defines this kind"));
            };
            let constraint = constraint::read(document, template)?;
            policies.check_kinds(document, &constraint.criteria.kinds, &resources);
            template.compiled.constraints.push(constraint);
        }

        let mut templates: Vec<_> = templates.into_values().collect();
        let annotated = annotation::read(&sources.rego)?;
        let has_constraints = templates.iter().any(|template| !template.compiled.constraints.is_empty());
        policies.program.policy = settings::merge(&annotated, has_constraints)?;

        for annotation::Policy { template, document, .. } in annotated {
            for constraint in &template.compiled.constraints {
                policies.check_kinds(&document, &constraint.criteria.kinds, &resources);
            }
            synced.extend(template.synced.clone());
            templates.push(template);
        }

        for Template { kind, compiled, .. } in &templates {
            if compiled.constraints.is_empty() {
                policies.warnings.push(format!(
                    "{}: {kind} is not enforced, because no file has a Constraint for it",
                    compiled.file
                ));
            }
            for operation in uncalled_operations(compiled) {
                let file = &compiled.file;
                policies.warnings.push(if source::is_rego(file) {
                    format!("{file} mentions {operation}, but is not called for it; list it in custom.operations")
                } else {
                    format!("{file}: {kind} mentions {operation}, but is not called for it; list it in spec.targets[0].operations")
                });
            }
        }

        let program = &mut policies.program;
        program.templates = templates.into_iter().map(|template| template.compiled).collect();
        program.synced = synced.iter().filter_map(|gvk| resources.synced(gvk)).collect();
        program.rules = rules(program, &resources, true);
        if program.rules.len() > MAX_ITEMS || json!(program.rules).to_string().len() > MAX_FILTERED_BYTES {
            program.rules = rules(program, &resources, false);
        }
        Ok(policies)
    }

    /// Adds the excluded namespaces, and returns the synced kinds.
    fn read_config(&mut self, document: &Document) -> Result<Vec<Gvk>, RegoError> {
        let spec: ConfigSpec = schema::validate(document, &SPECS.config)?;
        let diagnostics = [("validation", spec.validation), ("readiness", spec.readiness)];
        for (field, _) in diagnostics.into_iter().filter(|(_, value)| value.is_some()) {
            self.warnings.push(format!(
                "{document}: spec.{field} has no effect, because it configures Gatekeeper's own diagnostics"
            ));
        }
        let program::ExcludedNamespaces { webhook, audit, sync } = &mut self.program.excluded;

        for (process, excluded) in [("webhook", webhook), ("audit", audit), ("sync", sync)] {
            for entry in &spec.exclusions {
                if entry.processes.iter().any(|name| name == process || name == "*") {
                    excluded.extend_from_slice(&entry.excluded_namespaces);
                }
            }
        }
        Ok(gvks(&spec.sync.sync_only))
    }

    fn check_kinds(&mut self, document: &Document, entries: &[Kinds], resources: &Resources) {
        for Kinds { api_groups, kinds } in entries {
            for kind in kinds {
                if resources
                    .matching(&Kinds { api_groups: api_groups.clone(), kinds: vec![kind.clone()] })
                    .is_empty()
                {
                    self.warnings
                        .push(format!("{document}: the API groups {api_groups:?} have no kind {kind}"));
                }
            }
        }
    }
}

/// Returns the operations that a template names in its Rego, but does not receive.
fn uncalled_operations(template: &program::Template) -> impl Iterator<Item = &'static str> {
    ["DELETE", "CONNECT"].into_iter().filter(|operation| {
        let literal = format!("\"{operation}\"");
        let mut lines = template.modules.iter().flat_map(|module| module.text.lines());
        !template.operations.iter().any(|it| it == operation)
            && lines.any(|line| line.contains(&literal) && !line.contains("!="))
    })
}

fn gvks(list: &[NamedKind]) -> Vec<Gvk> {
    list.iter().map(|it| resources::gvk(&it.group, &it.version, &it.kind)).collect()
}

/// Whether this is a kustomization that only lists files and directories next to it, which are read anyway.
fn is_plain_kustomization(document: &Document) -> bool {
    let is_local = |name: &String| !name.contains("..") && document.path.with_file_name(name).exists();

    document.path.file_stem().is_some_and(|stem| stem == "kustomization")
        && Kustomization::deserialize(&document.value).is_ok_and(|it| it.resources.iter().all(is_local))
}

fn unsupported(document: &Document) -> RegoError {
    document.invalid(match document.group() {
        "mutations.gatekeeper.sh" => "mutators are not supported; write a mutating plugin in another language",
        "externaldata.gatekeeper.sh" => "external data is not supported; plugins in other languages can call endpoints",
        "expansion.gatekeeper.sh" => {
            "expansion is not supported; remove this object, because Orlop checks the templates of workloads against \
             constraints on pods by itself"
        }
        _ => {
            "expected a ConstraintTemplate, Constraint, Config, SyncSet or CustomResourceDefinition; check its apiVersion, \
             move the file to tests/, or list it under `ignore` in orlop-plugin.json"
        }
    })
}

/// Returns one rule for each API group, list of operations and filter, and separate ones for constraints that deny nothing.
fn rules(program: &program::Program, resources: &Resources, has_filters: bool) -> Vec<Value> {
    let mut filters = vec![Filter::default()];
    let mut rules: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for template in &program.templates {
        for constraint in &template.constraints {
            let own = filter(&constraint.criteria, &program.excluded.webhook);
            if has_filters && !filters.contains(&own) {
                filters.push(own.clone());
            }
            let filter = filters.iter().position(|it| *it == own).unwrap_or(0);

            let fails_open = !constraint.actions.contains(&(EnforcementPoint::Webhook, Action::Deny));
            let kinds = &constraint.criteria.kinds;
            let everything = kinds.is_empty().then(Kinds::default);
            for GroupResource { group, resource } in
                kinds.iter().chain(&everything).flat_map(|kinds| resources.matching(kinds))
            {
                let operations = resources::operations(&resource, &template.operations);
                if !operations.is_empty() {
                    rules.entry((fails_open, filter, group, operations)).or_default().insert(resource);
                }
            }
        }
    }

    let rule = |((fails_open, filter, group, operations), resources)| {
        let filter = filters.get::<usize>(filter).filter(|_| filter > 0);
        json!(Rule { operations, api_groups: [group], resources, fails_open, filter })
    };
    rules.into_iter().map(rule).collect()
}

fn filter(criteria: &program::Match, excluded: &[String]) -> Filter {
    Filter {
        namespaces: criteria.namespaces.clone(),
        excluded_namespaces: [&criteria.excluded_namespaces, excluded].concat(),
        object_selector: criteria.label_selector.clone(),
    }
}
