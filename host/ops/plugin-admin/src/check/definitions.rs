//! Makes the cluster of a check serve the kinds of the manifests.
//!
//! The CRDs come from the manifests and the plugins. A custom kind without one gets a CRD without a schema, so that the
//! policies still see its objects.

use crate::cluster::TIMEOUT;
use anyhow::{Context, Result};
use orlop_apimachinery::Gvk;
use orlop_apimachinery::patch::merge_patch;
use orlop_client::{Api, ApiClient, ApiResource, DynamicApi};
use orlop_plugin::Manifest;
use orlop_plugin::manifest::KindScope;
use orlop_plugin_tools::manifests::Document;
use orlop_types::definition::Definition;
use orlop_types::resources::CUSTOM_RESOURCE_DEFINITIONS;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The resources that the cluster serves.
pub(super) struct Resources {
    served: Vec<ApiResource>,
    /// The group and name of each kind that had no CRD.
    assumed: BTreeSet<(String, String)>,
}

impl Resources {
    pub(super) async fn define(
        client: &dyn ApiClient,
        plugins: &[&Manifest],
        documents: &[Document],
    ) -> Result<Self> {
        let built_in = client.resources().await?;

        let written = documents.iter().filter(|it| it.is("apiextensions.k8s.io", "CustomResourceDefinition"));
        let carried = plugins.iter().flat_map(|plugin| &plugin.custom_resource_definitions);
        create(client, written.map(|it| super::body(it, "")).chain(carried.cloned()).collect()).await?;

        let served = client.resources().await?;
        let mut missing: BTreeMap<(String, String), Vec<&Document>> = BTreeMap::new();
        for document in documents {
            // In a built-in group, an unknown kind is a mistake.
            let Gvk { group, kind, .. } = &document.gvk;
            let is_custom = group.contains('.') && built_in.iter().all(|it| it.gvk.group != *group);
            if is_custom && served.iter().all(|it| !document.is(&it.gvk.group, &it.gvk.kind)) {
                missing.entry((group.to_string(), kind.to_string())).or_default().push(document);
            }
        }

        let assumed = missing.iter().map(|((group, kind), objects)| assume(group, kind, objects, plugins));
        create(client, assumed.collect()).await?;
        Ok(Self { served: client.resources().await?, assumed: missing.into_keys().collect() })
    }

    /// Returns the resource of a kind, or else why its objects cannot be checked.
    pub(super) fn find(&self, gvk: &Gvk) -> Result<&ApiResource, String> {
        if let Some(resource) = self.served.iter().find(|it| it.gvk == *gvk) {
            return Ok(resource);
        }

        let others = self.served.iter().filter(|it| it.gvk.kind == gvk.kind).map(|it| it.gvk.api_version());
        let advice = match Vec::from_iter(others).join(" or ") {
            others if others.is_empty() => "check its spelling, or add its CRD to the files".to_owned(),
            others => format!("use {others}"),
        };
        Err(format!("there is no kind {} in {}; {advice}", gvk.kind, gvk.api_version()))
    }

    /// Returns what was assumed about a kind without a CRD.
    pub(super) fn note(&self, gvk: &Gvk) -> Option<String> {
        let is_assumed = self.assumed.contains(&(gvk.group.to_string(), gvk.kind.to_string()));
        let resource = self.find(gvk).ok().filter(|_| is_assumed)?;

        let scope = if resource.namespaced { "namespaced" } else { "cluster-scoped" };
        Some(format!(
            "the files have no CRD for this kind, so it was checked as the {scope} resource {}, without a schema",
            resource.gvr.group_resource()
        ))
    }
}

/// Creates CRDs, and waits until they are served. If one is invalid, its own check and those of its objects report that.
async fn create(client: &dyn ApiClient, definitions: Vec<Value>) -> Result<()> {
    let api = DynamicApi::dynamic(client, &CUSTOM_RESOURCE_DEFINITIONS, "");
    let mut created = Vec::new();
    for mut definition in definitions {
        // No conversion webhook runs.
        merge_patch(&mut definition, &json!({ "spec": { "conversion": null } }));
        created.extend(api.create(&definition).await.ok());
    }

    let is_settled = |definition: Option<Definition>| {
        let has_conflict = |it: &Definition| {
            it.status.conditions.iter().any(|it| it.type_ == "NamesAccepted" && it.status == "False")
        };
        definition.filter(|it| it.is_established() || has_conflict(it)).map(drop)
    };
    for definition in created {
        let name = definition.name();
        let settled = Api::<Definition>::all(client).wait_until(name, TIMEOUT, is_settled).await?;
        settled.with_context(|| format!("the CRD {name} was not established in {TIMEOUT:?}"))?;
    }
    Ok(())
}

/// Returns a CRD that accepts these objects, with the name and the scope that the plugins expect.
fn assume(group: &str, kind: &str, objects: &[&Document], plugins: &[&Manifest]) -> Value {
    let prefix = format!("{group}/");
    let declared: Vec<_> = (plugins.iter().flat_map(|plugin| &plugin.kinds))
        .filter(|it| it.kind == kind && it.api_version.starts_with(&prefix))
        .collect();

    let plural = match declared.iter().find(|it| !it.resource.is_empty()) {
        Some(declared) => declared.resource.clone(),
        None => plural(kind, &named_resources(group, plugins)),
    };
    let is_namespaced = match declared.iter().find_map(|it| it.scope.as_ref()) {
        Some(scope) => matches!(scope, KindScope::Namespaced),
        None => !kind.starts_with("Cluster") || objects.iter().any(|it| !it.namespace().is_empty()),
    };

    let names = BTreeSet::from_iter(objects.iter().map(|it| &*it.gvk.version));
    let schema =
        json!({ "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } });
    let version = |(index, name): (usize, &str)| json!({ "name": name, "served": true, "storage": index == 0, "schema": schema });
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {
            "name": format!("{plural}.{group}"),
            "annotations": { "api-approved.kubernetes.io": "unapproved, assumed by a check" },
        },
        "spec": {
            "group": group,
            "names": { "kind": kind, "plural": plural },
            "scope": if is_namespaced { "Namespaced" } else { "Cluster" },
            "versions": Vec::from_iter(names.into_iter().enumerate().map(version)),
        },
    })
}

/// Returns the resources of a group that the rules of the plugins name.
fn named_resources<'a>(group: &str, plugins: &[&'a Manifest]) -> BTreeSet<&'a str> {
    let rules = plugins.iter().filter_map(|plugin| plugin.admission.as_ref()).flat_map(|it| &it.rules);
    let of_group = rules.filter(|rule| rule.api_groups.iter().any(|it| it == group || it == "*"));
    of_group.flat_map(|rule| &rule.resources).map(String::as_str).collect()
}

/// Returns the plural of a kind that is among `named`, or else the regular one.
fn plural(kind: &str, named: &BTreeSet<&str>) -> String {
    let singular = kind.to_ascii_lowercase();
    let replaced = |end: &str, with: &str| singular.strip_suffix(end).map(|stem| format!("{stem}{with}"));

    let is_sibilant = ["s", "x", "z", "ch", "sh"].iter().any(|end| singular.ends_with(end));
    let has_vowel_before_y = ["ay", "ey", "oy", "uy"].iter().any(|end| singular.ends_with(end));
    let regular = (replaced("y", "ies").filter(|_| !has_vowel_before_y))
        .unwrap_or_else(|| format!("{singular}{}", if is_sibilant { "es" } else { "s" }));

    let endings =
        [("", "s"), ("", "es"), ("", ""), ("y", "ies"), ("is", "es"), ("ex", "ices"), ("ix", "ices")];
    let mut irregular = endings.into_iter().filter_map(|(end, with)| replaced(end, with));
    irregular.find(|it| !named.contains(regular.as_str()) && named.contains(it.as_str())).unwrap_or(regular)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plural_is_regular_unless_a_policy_names_another() {
        let named = BTreeSet::from(["redis", "indices", "routers"]);
        for (kind, expected) in [
            ("Gateway", "gateways"),
            ("AuthorizationPolicy", "authorizationpolicies"),
            ("Prometheus", "prometheuses"),
            ("Route", "routes"),
            ("Redis", "redis"),
            ("Index", "indices"),
        ] {
            assert_eq!(plural(kind, &named), expected);
        }
    }
}
