//! Describes a served type: its URL, storage, subresources and strategy.

use crate::apiextensions::Custom;
use crate::strategy::{Generic, Strategy};
use orlop_apimachinery::{Gvk, Gvr};
use std::borrow::Cow;
use std::ops::Deref;
use std::sync::Arc;

type Text = Cow<'static, str>;

pub(crate) const ALL: &[&str] =
    &["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];
/// Namespaces cannot be deleted as a collection.
pub(crate) const NO_COLLECTION: &[&str] = &["create", "delete", "get", "list", "patch", "update", "watch"];
pub(crate) const CREATE: &[&str] = &["create"];
pub(crate) const GET: &[&str] = &["get"];
pub(crate) const GET_LIST: &[&str] = &["get", "list"];
const CONNECT: &[&str] = &["create", "get"];
const GET_PATCH_UPDATE: &[&str] = &["get", "patch", "update"];
const EVERY_METHOD: &[&str] = &["create", "delete", "get", "patch", "update"];

/// Where `scale` reads and writes: paths such as `spec.replicas`.
#[derive(Clone, Debug)]
pub struct ScalePaths {
    /// The path of the desired replica count.
    pub spec_replicas: Text,
    /// The path of the observed replica count.
    pub status_replicas: Text,
    /// The path of the selector, or empty if there is none.
    pub selector: Text,
    /// Whether the selector is a plain map of labels (replicationcontrollers) and not a
    /// `LabelSelector`.
    pub selector_is_map: bool,
}

/// How a subresource behaves.
#[derive(Clone, Debug)]
pub enum SubresourceKind {
    /// Reads the object and writes only its status.
    Status,
    /// Reads the object and writes only the part that this strategy's `*_status_update` methods allow.
    Part(&'static dyn Strategy),
    /// `autoscaling/v1 Scale`
    Scale(ScalePaths),
    /// Sets `spec.nodeName` of a pod (also served as the namespace's own `bindings`).
    Binding,
    /// Deletes a pod.
    Eviction,
    /// Issues a token for a service account.
    Token,
    /// Writes `spec.finalizers` and, when none is left, removes the object.
    Finalize,
    /// Proxied to the node of the pod.
    NodeStream(NodeStream),
    /// Proxies any path to the HTTP server of the pod, Service or node.
    Proxy,
    /// Served by the component that runs the plugins.
    PluginStream(PluginStream),
}

/// The streams that a plugin offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PluginStream {
    /// The plugin's log.
    Log,
    /// A recording of the plugin's calls.
    Recording,
}

/// The streaming endpoints of the node agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeStream {
    /// `/containerLogs/…`
    Log,
    /// `/exec/…`
    Exec,
    /// `/attach/…`
    Attach,
    /// `/portForward/…`
    PortForward,
}

/// One subresource of a row.
#[derive(Clone, Debug)]
pub struct Subresource {
    /// Last segment of the path.
    pub name: &'static str,
    /// How it behaves.
    pub kind: SubresourceKind,
    /// The kind of its body; `None` if the body is the object itself.
    body: Option<Gvk>,
    /// The verbs for discovery and authorization.
    pub verbs: &'static [&'static str],
}

impl Subresource {
    /// Creates a subresource whose body is the object itself.
    pub(crate) const fn new(
        name: &'static str,
        kind: SubresourceKind,
        verbs: &'static [&'static str],
    ) -> Self {
        Self { name, kind, body: None, verbs }
    }

    /// Sets a different kind for the body.
    pub(crate) fn of(self, group: &'static str, version: &'static str, kind: &'static str) -> Self {
        Self { body: Some(Gvk::new(group, version, kind)), ..self }
    }

    /// Reads and writes the status.
    pub(crate) const fn status() -> Self {
        Self::new("status", SubresourceKind::Status, GET_PATCH_UPDATE)
    }

    /// Creates a subresource that writes the part that this strategy allows.
    pub(crate) const fn part(name: &'static str, strategy: &'static dyn Strategy) -> Self {
        Self::new(name, SubresourceKind::Part(strategy), GET_PATCH_UPDATE)
    }

    /// Creates the `proxy` subresource. `options` is the kind that discovery reports.
    pub(crate) fn proxy(options: &'static str) -> Self {
        Self::new("proxy", SubresourceKind::Proxy, EVERY_METHOD).of("", "v1", options)
    }

    /// A stream from or to the node of a pod.
    pub(crate) fn stream(name: &'static str, what: NodeStream, options: &'static str) -> Self {
        Self::new(name, SubresourceKind::NodeStream(what), CONNECT).of("", "v1", options)
    }

    /// Creates the `scale` subresource with the standard paths.
    pub(crate) fn scale(selector_is_map: bool) -> Self {
        Self::scale_at(ScalePaths {
            spec_replicas: "spec.replicas".into(),
            status_replicas: "status.replicas".into(),
            selector: "spec.selector".into(),
            selector_is_map,
        })
    }

    pub(crate) fn scale_at(paths: ScalePaths) -> Self {
        Self::new("scale", SubresourceKind::Scale(paths), GET_PATCH_UPDATE).of("autoscaling", "v1", "Scale")
    }
}

/// Where the objects of a row come from.
#[derive(Clone, Debug)]
pub enum Backing {
    /// The store, under `/registry/<prefix>/`. Rows with one prefix serve the same objects; the
    /// first of them is the stored form.
    Stored(Text),
    /// Nothing is stored: a create returns its result immediately.
    Review(Review),
    /// Create-only, acting on another object: the namespace's `bindings`.
    PodBinding,
    /// Metrics, which are fetched from the nodes on each read.
    Usage,
    /// Control plane components, which are checked on each read.
    Components,
}

/// The review that a virtual resource performs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Review {
    /// TokenReview: authenticates a token.
    Token,
    /// SelfSubjectReview: returns the caller's identity.
    SelfSubject,
    /// SubjectAccessReview: checks a permission of any user.
    SubjectAccess,
    /// LocalSubjectAccessReview: checks a permission of any user in one namespace.
    LocalSubjectAccess,
    /// SelfSubjectAccessReview: checks a permission of the caller.
    SelfSubjectAccess,
    /// SelfSubjectRulesReview: lists the caller's permissions.
    SelfSubjectRules,
}

/// What the API server allocates when an object is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Allocation {
    /// Nothing.
    None,
    /// The cluster IPs and node ports of a Service.
    Service,
}

/// One served type: a row of the table.
pub struct Resource {
    /// The group, version and resource name in the URL.
    pub gvr: Gvr,
    /// Kind of an object.
    pub kind: Text,
    /// `pod`
    pub singular: Text,
    /// `po`
    pub short_names: Vec<Text>,
    /// `all`
    pub categories: Vec<Text>,
    /// Whether objects live in namespaces.
    pub namespaced: bool,
    /// The verbs for discovery and authorization.
    pub verbs: &'static [&'static str],
    /// Where the objects come from.
    pub backing: Backing,
    /// Whether the served form may differ from the stored one, which may also be an earlier version.
    pub converts: bool,
    /// The type-specific behaviour.
    pub strategy: Arc<dyn Strategy>,
    /// In discovery order.
    pub subresources: Vec<Subresource>,
    /// What is allocated when an object is written.
    pub allocation: Allocation,
    /// The schema and settings of a custom resource.
    pub custom: Option<Arc<Custom>>,
}

impl Resource {
    /// Creates a stored, namespaced type of version v1, without short names.
    pub(crate) fn new(
        group: &'static str,
        resource: &'static str,
        kind: &'static str,
        strategy: impl Strategy,
    ) -> Self {
        Self {
            gvr: Gvr::new(group, "v1", resource),
            kind: kind.into(),
            singular: kind.to_lowercase().into(),
            short_names: Vec::new(),
            categories: Vec::new(),
            namespaced: true,
            verbs: ALL,
            backing: Backing::Stored(resource.into()),
            converts: false,
            strategy: Arc::new(strategy),
            subresources: Vec::new(),
            allocation: Allocation::None,
            custom: None,
        }
    }

    /// Creates a create-only type that is not stored.
    pub(crate) fn review(
        group: &'static str,
        resource: &'static str,
        kind: &'static str,
        review: Review,
    ) -> Self {
        Self { verbs: CREATE, backing: Backing::Review(review), ..Self::new(group, resource, kind, Generic) }
    }

    /// Makes the type cluster-scoped.
    pub(crate) fn cluster(self) -> Self {
        Self { namespaced: false, ..self }
    }

    /// Sets the short names.
    pub(crate) fn short(self, names: &[&'static str]) -> Self {
        Self { short_names: names.iter().map(|name| (*name).into()).collect(), ..self }
    }

    /// Adds the type to the category `all`.
    pub(crate) fn in_all(self) -> Self {
        Self { categories: vec!["all".into()], ..self }
    }

    /// Sets a storage prefix other than the resource name.
    pub(crate) fn stored_at(self, prefix: &'static str) -> Self {
        Self { backing: Backing::Stored(prefix.into()), ..self }
    }

    /// Sets the subresources.
    pub(crate) fn with(self, subresources: impl IntoIterator<Item = Subresource>) -> Self {
        Self { subresources: subresources.into_iter().collect(), ..self }
    }

    /// The kind with its group and version.
    #[must_use]
    pub fn gvk(&self) -> Gvk {
        Gvk { group: self.gvr.group.clone(), version: self.gvr.version.clone(), kind: self.kind.clone() }
    }

    /// `PodList`
    #[must_use]
    pub fn list_kind(&self) -> String {
        format!("{}List", self.kind)
    }

    /// A subresource by its name.
    #[must_use]
    pub fn subresource(&self, name: &str) -> Option<&Subresource> {
        self.subresources.iter().find(|s| s.name == name)
    }

    /// The kind of the body of a subresource.
    #[must_use]
    pub fn body_of(&self, subresource: &Subresource) -> Gvk {
        subresource.body.clone().unwrap_or_else(|| self.gvk())
    }

    /// Prefix under `/registry/`, for types that are stored.
    #[must_use]
    pub fn storage(&self) -> Option<&str> {
        match &self.backing {
            Backing::Stored(prefix) => Some(prefix),
            Backing::Review(_) | Backing::PodBinding | Backing::Usage | Backing::Components => None,
        }
    }
}

impl std::fmt::Debug for Resource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Resource({})", self.gvr)
    }
}

/// A handle to a row: a static reference for built-in types, and an `Arc` for custom resources.
#[derive(Clone, Debug)]
pub enum Row {
    /// A built-in type, which is always served.
    BuiltIn(&'static Resource),
    /// A custom resource, served according to its CRD.
    Defined(Arc<Resource>),
}

impl Deref for Row {
    type Target = Resource;

    fn deref(&self) -> &Resource {
        match self {
            Self::BuiltIn(row) => row,
            Self::Defined(row) => row,
        }
    }
}

impl From<&'static Resource> for Row {
    fn from(row: &'static Resource) -> Self {
        Self::BuiltIn(row)
    }
}

impl Row {
    /// Returns whether both handles point to the same row.
    #[must_use]
    pub fn is(&self, other: &Self) -> bool {
        std::ptr::eq(&**self, &**other)
    }
}
