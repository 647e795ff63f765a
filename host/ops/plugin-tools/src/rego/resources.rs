//! Maps kinds, which constraints name, to resources, which manifests name.
//!
//! Invariant: a plural is never guessed. A wrong one would let requests bypass a constraint.

use super::program::{Kinds, SyncedKind, is_any};
use orlop_apimachinery::Gvk;
use orlop_types::definition::{Definition, DefinitionSpec};
use std::collections::BTreeSet;

/// The subresources that Gatekeeper's webhook receives.
const SUBRESOURCES: [&str; 15] = [
    "deployments/scale",
    "nodes/proxy",
    "pods/attach",
    "pods/binding",
    "pods/ephemeralcontainers",
    "pods/eviction",
    "pods/exec",
    "pods/portforward",
    "pods/proxy",
    "pods/resize",
    "replicasets/scale",
    "replicationcontrollers/scale",
    "services/proxy",
    "services/status",
    "statefulsets/scale",
];

/// The built-in resources, and those of a project's CRDs.
#[derive(Default)]
pub(super) struct Resources {
    pub(super) definitions: Vec<Definition>,
}

/// The names in a rule. Either can be `*`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GroupResource {
    pub(super) group: String,
    pub(super) resource: String,
}

/// Returns the operations with which a plugin receives the requests that a webhook receives with `wanted`.
pub(super) fn operations<'a>(resource: &str, wanted: &'a [String]) -> Vec<&'a str> {
    let wanted = wanted.iter().map(String::as_str);
    let (for_webhook, for_plugin) = match resource.split_once('/').map(|(_, subresource)| subresource) {
        None => return wanted.filter(|operation| *operation != "CONNECT").collect(),
        Some("attach" | "exec" | "portforward" | "proxy") => ("CONNECT", "CONNECT"),
        Some("binding") => ("CREATE", "UPDATE"),
        Some("eviction") => ("CREATE", "CREATE"),
        Some(_) => ("UPDATE", "UPDATE"),
    };
    wanted.filter(|operation| *operation == for_webhook).map(|_| for_plugin).collect()
}

pub(super) fn gvk(group: &str, version: &str, kind: &str) -> Gvk {
    Gvk { group: group.to_owned().into(), version: version.to_owned().into(), kind: kind.to_owned().into() }
}

impl Resources {
    /// Returns every resource whose requests can have an object of these kinds.
    pub(super) fn matching(&self, kinds: &Kinds) -> BTreeSet<GroupResource> {
        let mut found = BTreeSet::new();
        let mut add = |group: &str, resource: &str| {
            found.insert(GroupResource { group: group.to_owned(), resource: resource.to_owned() });
        };

        for row in orlop_registry::built_in() {
            if kinds.contains(&row.gvr.group, &row.kind) {
                add(&row.gvr.group, if is_any(&kinds.kinds) { "*" } else { &row.gvr.resource });
            }
            for subresource in &row.subresources {
                let name = format!("{}/{}", row.gvr.resource, subresource.name);
                let body = row.body_of(subresource);
                if SUBRESOURCES.contains(&name.as_str()) && kinds.contains(&body.group, &body.kind) {
                    add(&row.gvr.group, &name);
                }
            }
        }

        // A CRD in any group can define any kind, even `Pod`.
        if is_any(&kinds.api_groups) {
            add("*", "*");
        }
        for group in &kinds.api_groups {
            let wildcard = kinds.kinds.is_empty().then_some("*");
            for kind in kinds
                .kinds
                .iter()
                .map(String::as_str)
                .chain(wildcard)
                .filter(|kind| can_be_custom(group, kind))
            {
                add(group, self.definition(group, kind).map_or("*", |definition| &definition.names.plural));
            }
        }
        found
    }

    /// Returns `None` for a kind that is not served, such as an Ingress in `extensions/v1beta1`.
    pub(super) fn synced(&self, gvk: &Gvk) -> Option<SyncedKind> {
        let resource = if !can_be_custom(&gvk.group, &gvk.kind) {
            Some(orlop_registry::built_in().find(|row| row.gvk() == *gvk)?.gvr.resource.to_string())
        } else if let Some(definition) = self.definition(&gvk.group, &gvk.kind) {
            definition.versions.iter().find(|version| version.name == gvk.version && version.served)?;
            Some(definition.names.plural.clone())
        } else {
            None
        };
        Some(SyncedKind { api_version: gvk.api_version(), kind: gvk.kind.to_string(), resource })
    }

    fn definition(&self, group: &str, kind: &str) -> Option<&DefinitionSpec> {
        let mut specs = self.definitions.iter().map(|definition| &definition.spec);
        specs
            .find(|spec| spec.group == group && spec.names.kind == kind)
            .filter(|spec| !spec.names.plural.is_empty())
    }
}

/// The group of a CRD must contain a dot.
fn can_be_custom(group: &str, kind: &str) -> bool {
    group.contains('.') && !orlop_registry::built_in().any(|row| row.gvr.group == group && row.kind == kind)
}
