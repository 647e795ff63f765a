//! The resources that a manifest is checked against: those of a cluster or of a new one, and those that it would install.

use crate::crds;
use orlop_apimachinery::Gvr;
use orlop_client::ApiResource;
use orlop_client::discovery::Definitions;
use orlop_plugin::Manifest;
use orlop_plugin::manifest::KindScope;
use orlop_types::definition::{Definition, Scope};
use orlop_types::prelude::*;
use std::collections::{BTreeMap, HashMap};

/// One version of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Resource {
    pub(super) gvr: Gvr,
    pub(super) kind: String,
    pub(super) scope: KindScope,
    pub(super) is_watchable: bool,
    pub(super) subresources: Subresources,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Subresources {
    /// All that its CRD enables.
    Defined(Vec<String>),
    /// RBAC rules can name further ones, such as `nodes/stats`.
    BuiltIn(Vec<&'static str>),
    /// Discovery is the only source.
    Unknown,
}

/// What a CustomResourceDefinition defines.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Defined {
    resources: Vec<Resource>,
    annotations: BTreeMap<String, String>,
}

/// What is known about the resources of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Served {
    /// `None` before the first discovery.
    discovered: Option<HashMap<Gvr, Resource>>,
    /// By name. They are known earlier than discovery lists their resources, and they have the subresources.
    definitions: BTreeMap<String, Defined>,
}

impl Served {
    /// Returns the resources of a new cluster.
    #[must_use]
    pub fn built_in() -> Self {
        let resources = orlop_registry::built_in()
            .map(|row| discovered(&row.gvr, &row.kind, row.namespaced, row.verbs.contains(&"watch")));
        Self { discovered: Some(resources.collect()), ..Self::default() }
    }

    /// Returns the result of a discovery.
    #[must_use]
    pub fn discovered(resources: &[ApiResource]) -> Self {
        let resources = resources.iter().map(|it| {
            discovered(&it.gvr, &it.gvk.kind, it.namespaced, it.verbs.iter().any(|verb| verb == "watch"))
        });
        Self { discovered: Some(resources.collect()), ..Self::default() }
    }

    /// Returns what the client knows about a cluster.
    pub(crate) fn of_cluster(discovered: &orlop_client::Served, definitions: &Definitions) -> Self {
        let mut served =
            if discovered.is_discovered() { Self::discovered(discovered.all()) } else { Self::default() };
        for (name, crd) in definitions {
            served.define(name, crd);
        }
        served
    }

    pub(super) fn define(&mut self, name: &str, crd: &Definition) {
        self.definitions.extend(Defined::by(crd).map(|defined| (name.to_owned(), defined)));
    }

    /// Returns the resources after the Plugin `object` has installed the CRDs of this manifest.
    #[must_use]
    pub fn after_installation(&self, object: &str, manifest: &Manifest) -> Self {
        let mut served = self.clone();
        for wanted in &manifest.custom_resource_definitions {
            // A CRD that cannot be parsed defines nothing, so its kind is reported as not served.
            let Some(mut definition) = Definition::from_manifest(wanted).ok().as_ref().and_then(Defined::by)
            else {
                continue;
            };
            let Some(Resource { gvr, .. }) = definition.resources.first() else { continue };
            let name = gvr.group_resource();

            match self.definitions.get(&name) {
                Some(existing) if crds::would_update(&existing.annotations, object, wanted) => {
                    definition.keep(existing);
                }
                None if self.versions(&gvr.group, &gvr.resource).next().is_none() => {}
                _ => continue,
            }
            served.definitions.insert(name, definition);
        }
        served
    }

    pub(crate) const fn is_discovered(&self) -> bool {
        self.discovered.is_some()
    }

    /// Whether discovery is known not to list a resource.
    pub(super) fn lacks(&self, gvr: &Gvr) -> bool {
        self.discovered.as_ref().is_some_and(|all| !all.contains_key(gvr))
    }

    /// Whether a resource is namespaced, or `None` if discovery does not list it.
    pub(crate) fn is_namespaced(&self, gvr: &Gvr) -> Option<bool> {
        Some(self.discovered.as_ref()?.get(gvr)?.scope == KindScope::Namespaced)
    }

    pub(super) fn find(&self, gvr: &Gvr) -> Option<&Resource> {
        let defined = self.definitions.get(&gvr.group_resource()).into_iter().flat_map(|it| &it.resources);
        defined.into_iter().find(|it| it.gvr == *gvr).or_else(|| self.discovered.as_ref()?.get(gvr))
    }

    /// Returns the resource of a kind in any version. An aggregated API can have several, and each master must choose
    /// the same.
    pub(super) fn of_kind(&self, group: &str, kind: &str) -> Option<&Resource> {
        self.all().filter(|it| it.gvr.group == group && it.kind == kind).min_by_key(|it| &it.gvr)
    }

    pub(super) fn versions<'s>(&'s self, group: &str, plural: &str) -> impl Iterator<Item = &'s Resource> {
        self.all().filter(move |it| it.gvr.group == group && it.gvr.resource == plural)
    }

    /// Whether discovery is known not to list a resource in any version.
    pub(super) fn lacks_all_versions(&self, group: &str, plural: &str) -> bool {
        let is_meant = |gvr: &Gvr| gvr.group == group && gvr.resource == plural;
        self.discovered.as_ref().is_some_and(|all| !all.keys().any(is_meant))
    }

    fn all(&self) -> impl Iterator<Item = &Resource> {
        let defined = self.definitions.values().flat_map(|definition| &definition.resources);
        defined.chain(self.discovered.iter().flat_map(HashMap::values))
    }
}

fn discovered(gvr: &Gvr, kind: &str, is_namespaced: bool, is_watchable: bool) -> (Gvr, Resource) {
    let subresources = match orlop_registry::find(&gvr.group, &gvr.version, &gvr.resource) {
        Some(row) => Subresources::BuiltIn(row.subresources.iter().map(|it| it.name).collect()),
        None => Subresources::Unknown,
    };
    let scope = if is_namespaced { KindScope::Namespaced } else { KindScope::Cluster };

    (gvr.clone(), Resource { gvr: gvr.clone(), kind: kind.to_owned(), scope, is_watchable, subresources })
}

impl Defined {
    /// Returns `None` if another CRD has its names, or if it is incomplete.
    fn by(crd: &Definition) -> Option<Self> {
        let spec = &crd.spec;
        let is_complete = [&spec.group, &spec.names.kind, &spec.names.plural].iter().all(|it| !it.is_empty());
        if !is_complete || crd.condition("NamesAccepted").is_some_and(|it| it.is_false()) {
            return None;
        }
        let scope = match spec.scope {
            Scope::Namespaced => KindScope::Namespaced,
            Scope::Cluster => KindScope::Cluster,
            Scope::Other(_) => return None,
        };

        let resources = spec.versions.iter().filter(|version| version.served).map(|version| {
            let scale = version.subresources.scale.as_ref().map(|_| "scale".to_owned());
            let status = version.subresources.status.as_ref().map(|_| "status".to_owned());
            Resource {
                gvr: Gvr::from_api_version(&format!("{}/{}", spec.group, version.name), &spec.names.plural),
                kind: spec.names.kind.clone(),
                scope,
                is_watchable: true,
                subresources: Subresources::Defined(scale.into_iter().chain(status).collect()),
            }
        });

        let mut annotations = crd.metadata.annotations.clone().unwrap_or_default();
        annotations.retain(|key, _| crds::is_own_annotation(key));
        Some(Self { resources: resources.collect(), annotations })
    }

    /// An update removes no version, and keeps the subresources of a version that specifies none.
    fn keep(&mut self, existing: &Self) {
        for old in &existing.resources {
            match self.resources.iter_mut().find(|new| new.gvr == old.gvr) {
                Some(new) if new.subresources == Subresources::Defined(Vec::new()) => new.clone_from(old),
                Some(_) => {}
                None => self.resources.push(old.clone()),
            }
        }
    }
}
