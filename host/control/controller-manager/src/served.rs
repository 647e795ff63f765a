//! The resources that the API currently serves. They change as types are defined at runtime.

use orlop_apimachinery::Gvr;
use orlop_apimachinery::gvk::split_api_version;
use orlop_client::ApiResource;
use std::collections::{HashMap, HashSet};

/// A snapshot of the served resources.
#[derive(Debug, Default)]
pub(crate) struct Served {
    list: Vec<ApiResource>,
    /// Positions by kind.
    kinds: HashMap<String, Vec<usize>>,
    collectable: HashSet<Gvr>,
    /// Whether each resource is namespaced.
    scopes: HashMap<Gvr, bool>,
}

impl Served {
    pub(crate) fn new(list: Vec<ApiResource>) -> Self {
        let mut kinds: HashMap<String, Vec<usize>> = HashMap::new();
        for (at, resource) in list.iter().enumerate() {
            kinds.entry(resource.gvk.kind.to_string()).or_default().push(at);
        }
        let collectable = list.iter().filter(|r| is_collectable(r)).map(|r| r.gvr.clone()).collect();
        let scopes = list.iter().map(|r| (r.gvr.clone(), r.namespaced)).collect();
        Self { list, kinds, collectable, scopes }
    }

    /// Everything, in discovery order.
    pub(crate) fn all(&self) -> &[ApiResource] {
        &self.list
    }

    /// The resources that can be collected and emptied, each in one version.
    pub(crate) fn deletable(&self) -> impl Iterator<Item = &ApiResource> {
        self.list.iter().filter(|r| is_deletable(r))
    }

    /// The resources that take part in garbage collection: as upstream, all deletable ones except events.
    pub(crate) fn collectable(&self) -> impl Iterator<Item = &ApiResource> {
        self.list.iter().filter(|r| is_collectable(r))
    }

    /// Whether the resource is one of [`Self::collectable`].
    pub(crate) fn collects(&self, gvr: &Gvr) -> bool {
        self.collectable.contains(gvr)
    }

    /// Whether the resource is served.
    pub(crate) fn serves(&self, gvr: &Gvr) -> bool {
        self.scopes.contains_key(gvr)
    }

    /// Whether the resource is served with the verb `watch`, which metrics lack.
    pub(crate) fn is_watchable(&self, gvr: &Gvr) -> bool {
        self.collects(gvr)
            || self.list.iter().any(|r| r.gvr == *gvr && r.verbs.iter().any(|verb| verb == "watch"))
    }

    /// Whether the resource is served in this or another version.
    pub(crate) fn serves_any_version(&self, gvr: &Gvr) -> bool {
        self.list.iter().any(|r| r.gvr.group == gvr.group && r.gvr.resource == gvr.resource)
    }

    /// Whether the objects of a served resource are in namespaces.
    pub(crate) fn is_namespaced(&self, gvr: &Gvr) -> bool {
        self.scopes.get(gvr) == Some(&true)
    }

    /// Whether the objects of a served resource have no namespace.
    pub(crate) fn is_cluster_scoped(&self, gvr: &Gvr) -> bool {
        self.scopes.get(gvr) == Some(&false)
    }

    /// The kind of a served resource.
    pub(crate) fn kind_of(&self, gvr: &Gvr) -> Option<&str> {
        self.list.iter().find(|r| r.gvr == *gvr).map(|r| r.gvk.kind.as_ref())
    }

    /// The resource of a kind; the version is not compared, since objects are the same in all.
    pub(crate) fn by_kind(&self, api_version: &str, kind: &str) -> Option<&ApiResource> {
        self.versions(api_version, kind).next()
    }

    /// The resource of a kind in each version that is served, the preferred one first.
    pub(crate) fn versions<'s>(
        &'s self,
        api_version: &str,
        kind: &str,
    ) -> impl Iterator<Item = &'s ApiResource> {
        let (group, _) = split_api_version(api_version);
        let found = self.kinds.get(kind).into_iter().flatten().filter_map(|at| self.list.get(*at));
        found.filter(move |r| r.gvk.group == group)
    }
}

/// The objects of a resource are the same in all its versions.
fn is_deletable(resource: &ApiResource) -> bool {
    let can = |verb: &str| resource.verbs.iter().any(|v| v == verb);
    resource.preferred && ["list", "watch", "delete"].into_iter().all(can)
}

fn is_collectable(resource: &ApiResource) -> bool {
    // The plugin manager collects its chunks itself, and they are too large to cache.
    let is_chunk = resource.gvr.group == "orlop.dev" && resource.gvr.resource == "pluginchunks";
    is_deletable(resource) && resource.gvr.resource != "events" && !is_chunk
}
