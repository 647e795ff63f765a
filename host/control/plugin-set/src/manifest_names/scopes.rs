//! Finds lookups that can match nothing, because they expect a namespaced resource and it is cluster-scoped, or the
//! reverse.

use super::{Found, rows_of};
use orlop_apimachinery::Gvr;
use orlop_controller_manager::Declaration;
use orlop_controller_manager::declaration::{InputRule, KeyRule, Watch};
use orlop_plugin::Manifest;
use orlop_plugin::manifest::AdmissionManifest;

const NO_NAMESPACE: &str = "a cluster-scoped resource has no objects in a `namespace`";

/// Returns whether a resource is namespaced, if that is known.
type IsNamespaced<'s> = &'s dyn Fn(&Gvr) -> Option<bool>;

/// Returns the mismatches, each with its path. Only a cluster knows the scope of a custom resource.
pub(crate) fn mismatches(manifest: &Manifest, is_namespaced: IsNamespaced<'_>) -> Vec<String> {
    let mut found = Found::default();
    for (i, watch) in manifest.scheduler.iter().flat_map(|section| &section.watches).enumerate() {
        let scope = is_namespaced(&Gvr::from_api_version(&watch.api_version, &watch.resource));
        found.flag(
            &format!("scheduler.watches[{i}]"),
            scope == Some(false) && !watch.namespace.is_empty(),
            NO_NAMESPACE,
        );
    }
    if let Some(declaration) = manifest.controller.as_ref().and_then(|c| Declaration::parse(&c.0).ok()) {
        controller(&mut found, &declaration, is_namespaced);
    }
    if let Some(section) = &manifest.admission {
        admission(&mut found, section, is_namespaced);
    }
    found.0
}

fn controller(found: &mut Found, declaration: &Declaration, is_namespaced: IsNamespaced<'_>) {
    let scope_of = |watch: &Watch| is_namespaced(&Gvr::from_api_version(&watch.api_version, &watch.resource));
    let primary = declaration.primary.as_ref().and_then(|primary| is_namespaced(&primary.gvr()));

    // Whether keys have a namespace. With `self` on a resource of the other scope, some do and some do not.
    let mut keys = primary;
    for (i, watch) in declaration.watches.iter().enumerate() {
        let at = format!("controller.watches[{i}]");
        let scope = scope_of(watch);
        found.flag(&at, scope == Some(false) && !watch.namespace.is_empty(), NO_NAMESPACE);

        for (k, rule) in watch.keys.iter().enumerate().filter(|_| scope != primary) {
            match rule {
                KeyRule::Own { .. } => keys = None,
                KeyRule::Controller { .. }
                | KeyRule::Selectors { .. }
                | KeyRule::Label { .. }
                | KeyRule::SameName { cluster: false } => found.flag(
                    &format!("{at}.keys[{k}]"),
                    scope.is_some() && primary.is_some(),
                    "never finds a primary object, because only one of the two resources is namespaced; use \
                     `field`, `namespace` or `primaries`",
                ),
                _ => {}
            }
        }
    }

    for (i, input) in declaration.inputs.iter().enumerate() {
        let expected = match &input.by {
            InputRule::SameName { namespace } if !namespace.is_empty() => Some(true),
            InputRule::NamedIn { .. } => Some(true),
            InputRule::Memo { .. } => Some(false),
            InputRule::Selected { .. } | InputRule::Orphans { .. } => primary,
            InputRule::Namespace {} | InputRule::SameName { .. } | InputRule::Label { .. }
                if input.for_key.is_empty() =>
            {
                keys
            }
            _ => None,
        };
        let scope = is_namespaced(&Gvr::from_api_version(&input.api_version, &input.resource));
        let problem = match (expected, scope) {
            (Some(true), Some(false)) => "looks in a namespace, and the resource is cluster-scoped",
            (Some(false), Some(true)) => "has no namespace to look in; use `namedIn`, `referencing` or `all`",
            _ => continue,
        };
        found.0.push(format!("controller.inputs[{i}]: is always empty, because this rule {problem}"));
    }
}

fn admission(found: &mut Found, section: &AdmissionManifest, is_namespaced: IsNamespaced<'_>) {
    // Whether the requests for each resource have a namespace, if that is known.
    let mut requests = Vec::new();
    for rule in &section.rules {
        for pattern in &rule.resources {
            let rows = rows_of(rule, pattern);
            requests.push(
                rows.map(|rows| rows.iter().any(|row| row.namespaced || row.gvr.resource == "namespaces")),
            );
        }
    }
    let may_have_namespace = requests.iter().any(|has_namespace| *has_namespace != Some(false));

    for (i, context) in section.context.iter().enumerate() {
        let problem = match is_namespaced(&Gvr::from_api_version(&context.api_version, &context.resource)) {
            Some(false) if !context.cluster_scoped && may_have_namespace => {
                "the resource has no objects in the request's namespace; set `clusterScoped`"
            }
            Some(true) if context.cluster_scoped && context.object_name.is_some() => {
                "the resource is namespaced, so `objectName` finds nothing with `clusterScoped`; remove one of them"
            }
            Some(true) if !context.cluster_scoped && !may_have_namespace => {
                "the requests have no namespace; set `clusterScoped` to get the objects of all namespaces"
            }
            _ => continue,
        };
        found.0.push(format!("admission.context[{i}]: {problem}"));
    }
}
