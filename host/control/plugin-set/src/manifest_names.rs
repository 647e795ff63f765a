//! Finds unknown names in a manifest, such as a nonexistent pod field or a misspelt resource.
//!
//! The host accepts such a manifest, because the name may be defined later and the plugin may work without it, but
//! reports it in the Plugin's status. `orlop plugin build` and `test` reject it.

mod scopes;
mod settings;

pub(crate) use scopes::mismatches as scope_mismatches;

use super::declarations::resolve_without_cluster;
use super::vocabulary::{self, Known, Lists, NameError};
use orlop_apimachinery::Gvr;
use orlop_apimachinery::schema::TypeId;
use orlop_controller_manager::Declaration;
use orlop_controller_manager::declaration::{Input, InputRule, KeyRule, REQUESTED_CLAIMS, Watch};
use orlop_controller_manager::read_view::is_metadata_index;
use orlop_controller_manager::simulation::named_resources;
use orlop_plugin::manifest::admission::Rule;
use orlop_plugin::manifest::{AdmissionManifest, Permission, SchedulerManifest};
use orlop_plugin::{Manifest, did_you_mean};
use orlop_queries::Read;
use orlop_registry::Row;
use orlop_types::resources::CUSTOM_RESOURCE_DEFINITIONS;

/// Fields of pods that the host computes, as `wit/scheduler` lists them.
const COMPUTED: [&str; 11] = [
    "requests",
    "nonZeroRequests",
    "hostPorts",
    "namespaceLabels",
    "defaultSelector",
    "terminating",
    "priority",
    "requestedClaims",
    "resourceClaims",
    "extendedResourceClaim",
    "claimant",
];

/// Verbs that some resource of Kubernetes has.
const VERBS: [&str; 18] = [
    "*",
    "get",
    "list",
    "watch",
    "create",
    "update",
    "patch",
    "delete",
    "deletecollection",
    "bind",
    "escalate",
    "impersonate",
    "use",
    "approve",
    "sign",
    "attest",
    "arbitrary-node:update",
    "arbitrary-node:patch",
];

/// Returns the names and settings that have no effect, each with its path and a suggestion.
pub fn unknown(manifest: &Manifest) -> Vec<String> {
    // A misspelt kind would be reported again wherever it is used.
    let mut found = Found::default();
    for (i, declared) in manifest.kinds.iter().enumerate() {
        found.note(&format!("kinds[{i}]"), vocabulary::kind(declared.group(), &declared.kind));
    }
    if !found.0.is_empty() {
        return found.0;
    }

    let manifest = &resolve_without_cluster(manifest);
    let is_namespaced =
        |gvr: &Gvr| vocabulary::resource(&gvr.api_version(), &gvr.resource).ok()?.is_namespaced();
    [names(manifest), settings::ineffective(manifest), scope_mismatches(manifest, &is_namespaced)].concat()
}

fn names(manifest: &Manifest) -> Vec<String> {
    let mut found = Found::default();
    for (i, permission) in manifest.permissions.iter().enumerate() {
        found.permission(&format!("permissions[{i}]"), permission);
    }
    if let Some(section) = &manifest.scheduler {
        found.scheduler(section);
    }
    if let Some(declaration) = manifest.controller.as_ref().and_then(|c| Declaration::parse(&c.0).ok()) {
        found.controller(&declaration);
    }
    if let Some(section) = &manifest.admission {
        found.admission(section);
    }
    for (i, read) in manifest.queries.iter().flat_map(|queries| &queries.reads).enumerate() {
        found.read(&format!("queries.reads[{i}]"), read);
    }
    for (i, crd) in manifest.custom_resource_definitions.iter().enumerate() {
        if let Some(id) =
            type_of(&CUSTOM_RESOURCE_DEFINITIONS.api_version(), &CUSTOM_RESOURCE_DEFINITIONS.resource)
        {
            found.note(&format!("customResourceDefinitions[{i}]"), vocabulary::fields(id, crd));
        }
    }
    found.0
}

/// Returns the resources that a plugin watches or looks up. The API may serve them now or later.
pub(crate) fn resources(manifest: &Manifest) -> Vec<Gvr> {
    let declaration = manifest.controller.as_ref().and_then(|c| Declaration::parse(&c.0).ok());
    let mut all = declaration.as_ref().and_then(named_resources).unwrap_or_default();
    let watches = manifest.scheduler.iter().flat_map(|section| &section.watches);
    all.extend(watches.map(|watch| Gvr::from_api_version(&watch.api_version, &watch.resource)));
    let context = manifest.admission.iter().flat_map(|section| &section.context);
    all.extend(context.map(|context| Gvr::from_api_version(&context.api_version, &context.resource)));
    let reads = manifest.queries.iter().flat_map(|queries| &queries.reads);
    all.extend(reads.map(|read| Gvr::from_api_version(&read.api_version, &read.resource)));
    all.sort();
    all.dedup();
    all
}

/// Returns the type of a built-in resource.
fn type_of(api_version: &str, resource: &str) -> Option<TypeId> {
    match vocabulary::resource(api_version, resource) {
        Ok(Known::Type(id)) => Some(id),
        _ => None,
    }
}

/// Returns the built-in resources that a pattern of an admission rule names, or `None` if it can match others.
fn rows_of(rule: &Rule, pattern: &str) -> Option<Vec<&'static Row>> {
    let is_foreign = |group: &String| vocabulary::resource_of_group(group, pattern) == Ok(Known::Foreign);
    let plural = pattern.split('/').next()?;
    let is_named =
        |row: &&Row| row.gvr.resource == plural && rule.api_groups.iter().any(|g| **g == *row.gvr.group);
    let rows: Vec<_> = orlop_registry::built_in().filter(is_named).collect();
    (!rows.is_empty() && !rule.api_groups.iter().any(is_foreign)).then_some(rows)
}

#[derive(Default)]
struct Found(Vec<String>);

impl Found {
    fn flag(&mut self, at: &str, is_wrong: bool, message: &str) {
        if is_wrong {
            self.0.push(format!("{at}: {message}"));
        }
    }

    fn note<T>(&mut self, at: &str, checked: Result<T, NameError>) {
        if let Err(message) = checked {
            self.0.push(format!("{at}: {message}"));
        }
    }

    fn path(&mut self, at: &str, of: Option<TypeId>, path: &str, lists: Lists) {
        if let Some(of) = of.filter(|_| !path.is_empty()) {
            self.note(at, vocabulary::path(of, path, lists));
        }
    }

    /// Checks a path at which objects refer to others.
    fn names(&mut self, at: &str, of: Option<TypeId>, path: &str) {
        if path != REQUESTED_CLAIMS || of != type_of("v1", "pods") {
            self.path(at, of, path, Lists::Entered);
        }
    }

    fn permission(&mut self, at: &str, permission: &Permission) {
        for (k, resource) in permission.resources.iter().enumerate() {
            self.resource(&format!("{at}.resources[{k}]"), &permission.api_groups, resource);
        }
        for (k, verb) in permission.verbs.iter().enumerate() {
            if !VERBS.contains(&verb.as_str()) {
                let near = did_you_mean(verb, VERBS);
                self.0.push(format!("{at}.verbs[{k}]: there is no verb `{verb}`{near}"));
            }
        }
    }

    /// Checks that at least one of the groups has the resource.
    fn resource(&mut self, at: &str, groups: &[String], resource: &str) {
        let checked: Result<Vec<Known>, NameError> = match groups {
            [] => Ok(Vec::new()),
            groups if groups.iter().any(|g| vocabulary::resource_of_group(g, resource).is_ok()) => {
                Ok(Vec::new())
            }
            groups => groups.iter().map(|g| vocabulary::resource_of_group(g, resource)).collect(),
        };
        self.note(at, checked);
    }

    fn scheduler(&mut self, section: &SchedulerManifest) {
        let pod = type_of("v1", "pods");
        for (list, paths) in
            [("podFields", &section.pod_fields), ("placedPodFields", &section.placed_pod_fields)]
        {
            for (i, path) in paths.iter().enumerate() {
                let at = format!("scheduler.{list}[{i}]");
                let Some(computed) = path.strip_prefix("computed.") else {
                    self.path(&at, pod, path, Lists::Entered);
                    continue;
                };
                let name = computed.split('.').next().unwrap_or_default();
                if !COMPUTED.contains(&name) {
                    let near = did_you_mean(name, COMPUTED);
                    self.0.push(format!("{at}: the host computes no field `{name}`{near}"));
                }
            }
        }
        for (i, watch) in section.watches.iter().enumerate() {
            let at = format!("scheduler.watches[{i}]");
            self.note(&format!("{at}.resource"), vocabulary::resource(&watch.api_version, &watch.resource));
            let of = type_of(&watch.api_version, &watch.resource);
            for (k, path) in watch.fields.iter().enumerate() {
                self.path(&format!("{at}.fields[{k}]"), of, path, Lists::Entered);
            }
        }
    }

    fn read(&mut self, at: &str, read: &Read) {
        self.note(&format!("{at}.resource"), vocabulary::resource(&read.api_version, &read.resource));

        let of = type_of(&read.api_version, &read.resource);
        for (i, path) in read.indexes.iter().enumerate().filter(|(_, path)| !is_metadata_index(path)) {
            self.path(&format!("{at}.indexes[{i}]"), of, path, Lists::Filtered);
        }
        for (i, path) in read.fields.iter().enumerate() {
            self.path(&format!("{at}.fields[{i}]"), of, path, Lists::Filtered);
        }
    }

    /// Checks a resource, and that its objects have this kind.
    fn kind(&mut self, at: &str, api_version: &str, resource: &str, kind: &str) {
        self.note(&format!("{at}.resource"), vocabulary::resource(api_version, resource));

        if let Some(known) = type_of(api_version, resource).and_then(vocabulary::kind_of) {
            let message = format!("the kind of {resource} is `{}`", known.gvk.kind);
            self.flag(&format!("{at}.kind"), *known.gvk.kind != *kind, &message);
        }
    }

    fn controller(&mut self, declaration: &Declaration) {
        for (i, it) in declaration.primaries.iter().enumerate() {
            self.kind(&format!("controller.primaries[{i}]"), &it.api_version, &it.resource, &it.kind);
        }
        for (i, it) in declaration.owns.iter().enumerate() {
            self.kind(&format!("controller.owns[{i}]"), &it.api_version, &it.resource, &it.kind);
        }

        let primary = declaration.primary.as_ref();
        if let Some(primary) = primary {
            self.note(
                "controller.primary.resource",
                vocabulary::resource(&primary.api_version, &primary.resource),
            );
        }
        let primary = primary.and_then(|p| type_of(&p.api_version, &p.resource));
        for (i, watch) in declaration.watches.iter().enumerate() {
            self.watch(&format!("controller.watches[{i}]"), watch, primary);
        }
        let type_of_input = |name: &str| {
            let input = declaration.inputs.iter().find(|input| input.name == name)?;
            type_of(&input.api_version, &input.resource)
        };
        for (i, input) in declaration.inputs.iter().enumerate() {
            let named = |name: &str| if name.is_empty() { primary } else { type_of_input(name) };
            self.input(&format!("controller.inputs[{i}]"), input, primary, named);
        }
        if let Some(idle) = &declaration.idle {
            let of = type_of_input(&idle.input);
            for (i, path) in idle.lacks.iter().enumerate() {
                self.path(&format!("controller.idle.lacks[{i}]"), of, path, Lists::Entered);
            }
        }
    }

    fn watch(&mut self, at: &str, watch: &Watch, primary: Option<TypeId>) {
        if watch.resource.is_empty() {
            return;
        }
        self.note(&format!("{at}.resource"), vocabulary::resource(&watch.api_version, &watch.resource));
        let of = type_of(&watch.api_version, &watch.resource);
        for (k, path) in watch.changed.iter().enumerate() {
            self.path(&format!("{at}.changed[{k}]"), of, path, Lists::Filtered);
        }
        for (k, rule) in watch.keys.iter().enumerate() {
            let at = format!("{at}.keys[{k}]");
            let path_at = format!("{at}.path");
            let between = rule.link().and_then(|link| type_of(&link.api_version, &link.resource));
            if let Some(link) = rule.link() {
                self.names(&format!("{at}.then.path"), between, &link.path);
            }
            if let KeyRule::Primaries { when: Some(when), .. } = rule {
                self.path(&format!("{at}.when.path"), of, &when.path, Lists::Closed);
            }
            match rule {
                KeyRule::Own { having } => {
                    for (n, path) in having.iter().enumerate() {
                        self.path(&format!("{at}.having[{n}]"), of, path, Lists::Entered);
                    }
                }
                KeyRule::Controller { group, kind, then, only_if } => {
                    if let Some(only) = only_if {
                        self.path(&format!("{at}.onlyIf.path"), primary, &only.path, Lists::Closed);
                    }
                    self.note(&format!("{at}.kind"), vocabulary::kind(group, kind));
                    if let Some(then) = then {
                        let resource = vocabulary::resource(&then.api_version, &then.resource);
                        self.note(&format!("{at}.then.resource"), resource);
                    }
                }
                KeyRule::References { path, of: named, then, .. } => {
                    self.names(&path_at, if then.is_some() { between } else { primary }, path);
                    self.names(&format!("{at}.of"), of, named);
                }
                KeyRule::Field { path, .. } => self.names(&path_at, of, path),
                KeyRule::Selectors { path, .. } | KeyRule::Primaries { path, .. } => {
                    self.path(&path_at, primary, path, Lists::Closed);
                }
                KeyRule::Fixed { path, .. } => self.path(&path_at, of, path, Lists::Closed),
                KeyRule::Namespace { .. }
                | KeyRule::Label { .. }
                | KeyRule::SameName { .. }
                | KeyRule::Ownership {} => {}
            }
        }
    }

    fn input(
        &mut self,
        at: &str,
        input: &Input,
        primary: Option<TypeId>,
        named: impl Fn(&str) -> Option<TypeId>,
    ) {
        if !input.resource.is_empty() {
            self.note(&format!("{at}.resource"), vocabulary::resource(&input.api_version, &input.resource));
        }
        let of = type_of(&input.api_version, &input.resource);
        if let Some(only) = &input.only_if {
            self.path(&format!("{at}.onlyIf.path"), primary, &only.path, Lists::Closed);
        }
        for (i, path) in input.having.iter().enumerate() {
            self.path(&format!("{at}.having[{i}]"), primary, path, Lists::Entered);
        }
        for (i, path) in input.fields.iter().enumerate() {
            self.path(&format!("{at}.fields[{i}]"), of, path, Lists::Filtered);
        }
        if let InputRule::OwnedCounts { group_by } = &input.by {
            for (i, path) in group_by.iter().enumerate() {
                self.path(&format!("{at}.groupBy[{i}]"), of, path, Lists::Filtered);
            }
        }
        if let InputRule::Referencing { input, of, .. } = &input.by {
            self.names(&format!("{at}.of"), named(input), of);
        }
        let at = format!("{at}.path");
        match &input.by {
            InputRule::Orphans { path }
            | InputRule::Selected { path }
            | InputRule::Scale { path }
            | InputRule::AdapterMetrics { path, .. } => {
                self.path(&at, primary, path, Lists::Closed);
            }
            InputRule::FieldOf { input, path } => self.names(&at, named(input), path),
            InputRule::Referencing { path, .. } => self.names(&at, of, path),
            InputRule::FieldIs { path, .. } => {
                self.path(&at, of, path, Lists::Closed);
            }
            _ => {}
        }
    }

    fn admission(&mut self, section: &AdmissionManifest) {
        for (i, rule) in section.rules.iter().enumerate() {
            for (k, resource) in rule.resources.iter().enumerate() {
                self.resource(&format!("admission.rules[{i}].resources[{k}]"), &rule.api_groups, resource);
            }
            for (k, path) in rule.omit.paths().iter().enumerate() {
                let at = format!("admission.rules[{i}].omit[{k}]");
                self.path_of_any(&at, objects_of(rule).as_deref(), path, Lists::Entered);
            }
        }
        let types: Option<Vec<TypeId>> =
            section.rules.iter().map(objects_of).collect::<Option<Vec<_>>>().map(|t| t.concat());
        for (i, path) in section.projection.iter().enumerate() {
            self.path_of_any(&format!("admission.projection[{i}]"), types.as_deref(), path, Lists::Closed);
        }
        for (i, context) in section.context.iter().enumerate() {
            let at = format!("admission.context[{i}]");
            self.note(
                &format!("{at}.resource"),
                vocabulary::resource(&context.api_version, &context.resource),
            );
            for path in context.paths() {
                self.path_of_any(&format!("{at}.objectName"), types.as_deref(), path, Lists::Closed);
            }
        }
    }

    /// Checks that at least one of the types has the path.
    fn path_of_any(&mut self, at: &str, types: Option<&[TypeId]>, path: &str, lists: Lists) {
        let checked = |id: &TypeId| vocabulary::path(*id, path, lists);
        let types = types.unwrap_or_default();
        if !types.iter().any(|id| checked(id).is_ok())
            && let Some(first) = types.first()
        {
            self.note(at, checked(first));
        }
    }
}

/// Returns the types that a rule matches, or `None` if any is unknown.
fn objects_of(rule: &Rule) -> Option<Vec<TypeId>> {
    let mut types = Vec::new();
    for resource in &rule.resources {
        // Most subresources have objects of their own.
        if resource.split_once('/').is_some_and(|(_, of)| of != "status") {
            return None;
        }
        for group in &rule.api_groups {
            match vocabulary::resource_of_group(group, resource) {
                Ok(Known::Type(id)) => types.push(id),
                Ok(Known::Foreign) => return None,
                Err(_) => {}
            }
        }
    }
    Some(types)
}

#[cfg(test)]
mod tests;
