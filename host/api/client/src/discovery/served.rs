//! The result of one discovery.

use crate::api::ApiResource;
use orlop_apimachinery::Gvr;
use orlop_apimachinery::gvk::split_api_version;
use std::collections::HashMap;

/// A snapshot of the served resources. The default is the state before the first discovery.
#[derive(Debug, Default)]
pub struct Served {
    is_discovered: bool,
    list: Vec<ApiResource>,
    positions: HashMap<Gvr, usize>,
    /// Positions by kind.
    kinds: HashMap<String, Vec<usize>>,
    /// The kinds of resources that are no longer served.
    former: HashMap<Gvr, String>,
}

impl Served {
    pub(super) fn followed_by(&self, list: Vec<ApiResource>) -> Self {
        let mut positions = HashMap::new();
        let mut kinds: HashMap<String, Vec<usize>> = HashMap::new();
        for (at, resource) in list.iter().enumerate() {
            positions.insert(resource.gvr.clone(), at);
            kinds.entry(resource.gvk.kind.to_string()).or_default().push(at);
        }

        let previous = self.list.iter().map(|it| (it.gvr.clone(), it.gvk.kind.to_string()));
        let former = self.former.clone().into_iter().chain(previous);
        let former = former.filter(|(gvr, _)| !positions.contains_key(gvr)).collect();
        Self { is_discovered: true, list, positions, kinds, former }
    }

    /// Whether a discovery has ended.
    #[must_use]
    pub const fn is_discovered(&self) -> bool {
        self.is_discovered
    }

    /// Everything, in discovery order.
    #[must_use]
    pub fn all(&self) -> &[ApiResource] {
        &self.list
    }

    /// The description of a served resource.
    #[must_use]
    pub fn find(&self, gvr: &Gvr) -> Option<&ApiResource> {
        self.list.get(*self.positions.get(gvr)?)
    }

    /// Whether the resource is served.
    #[must_use]
    pub fn serves(&self, gvr: &Gvr) -> bool {
        self.positions.contains_key(gvr)
    }

    /// Whether the resource is served with the verb `watch`, which metrics lack.
    #[must_use]
    pub fn is_watchable(&self, gvr: &Gvr) -> bool {
        self.find(gvr).is_some_and(|it| it.verbs.iter().any(|verb| verb == "watch"))
    }

    /// Whether the resource is served in this or another version.
    #[must_use]
    pub fn serves_any_version(&self, gvr: &Gvr) -> bool {
        self.list.iter().any(|it| it.gvr.group == gvr.group && it.gvr.resource == gvr.resource)
    }

    /// Whether the objects of a served resource are in namespaces.
    #[must_use]
    pub fn is_namespaced(&self, gvr: &Gvr) -> bool {
        self.find(gvr).is_some_and(|it| it.namespaced)
    }

    /// Whether the objects of a served resource have no namespace.
    #[must_use]
    pub fn is_cluster_scoped(&self, gvr: &Gvr) -> bool {
        self.find(gvr).is_some_and(|it| !it.namespaced)
    }

    /// The kind of a served resource.
    #[must_use]
    pub fn kind_of(&self, gvr: &Gvr) -> Option<&str> {
        self.find(gvr).map(|it| it.gvk.kind.as_ref())
    }

    /// The kind of a resource that is or was served. Deletions of its last objects may arrive after it has gone.
    #[must_use]
    pub fn last_kind_of(&self, gvr: &Gvr) -> Option<&str> {
        self.kind_of(gvr).or_else(|| self.former.get(gvr).map(String::as_str))
    }

    /// The resource of a kind; the version is not compared, since objects are the same in all.
    #[must_use]
    pub fn by_kind(&self, api_version: &str, kind: &str) -> Option<&ApiResource> {
        self.versions(api_version, kind).next()
    }

    /// The resource of a kind in each version that is served, the preferred one first.
    pub fn versions<'s>(&'s self, api_version: &str, kind: &str) -> impl Iterator<Item = &'s ApiResource> {
        let (group, _) = split_api_version(api_version);
        let found = self.kinds.get(kind).into_iter().flatten().filter_map(|at| self.list.get(*at));
        found.filter(move |it| it.gvk.group == group)
    }
}
