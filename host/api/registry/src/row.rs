//! One served type: where it is served and stored, its subresources, its strategy.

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
    /// Path of the wished count.
    pub spec_replicas: Text,
    /// Path of the observed count.
    pub status_replicas: Text,
    /// Path of the selector; empty where there is none.
    pub selector: Text,
    /// Whether the selector is a plain map of labels (replicationcontrollers) and not a
    /// `LabelSelector`.
    pub selector_is_map: bool,
}

/// How a subresource behaves.
#[derive(Clone, Debug)]
pub enum SubresourceKind {
    /// The object, of which only the status is written.
    Status,
    /// The object, of which only a part is written, which the `*_status_update` of this strategy say.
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
    /// Any path of the HTTP server that the object stands for.
    Proxy,
    /// Answered by whoever runs the plugins.
    PluginStream(PluginStream),
}

/// What of a plugin is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PluginStream {
    /// The lines that it logs.
    Log,
    /// Its calls.
    Recording,
}

/// What of a node's agent is asked.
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
    /// What it does.
    pub kind: SubresourceKind,
    /// Of its body; `None` where that is the object itself.
    body: Option<Gvk>,
    /// In discovery and authorization.
    pub verbs: &'static [&'static str],
}

impl Subresource {
    /// One whose body is the object itself.
    pub(crate) const fn new(
        name: &'static str,
        kind: SubresourceKind,
        verbs: &'static [&'static str],
    ) -> Self {
        Self { name, kind, body: None, verbs }
    }

    /// The same with a body of another kind.
    pub(crate) fn of(self, group: &'static str, version: &'static str, kind: &'static str) -> Self {
        Self { body: Some(Gvk::new(group, version, kind)), ..self }
    }

    /// Reads and writes the status.
    pub(crate) const fn status() -> Self {
        Self::new("status", SubresourceKind::Status, GET_PATCH_UPDATE)
    }

    /// Reads and writes what this strategy says.
    pub(crate) const fn part(name: &'static str, strategy: &'static dyn Strategy) -> Self {
        Self::new(name, SubresourceKind::Part(strategy), GET_PATCH_UPDATE)
    }

    /// Any path of the HTTP server that the object stands for; `options` is what discovery names.
    pub(crate) fn proxy(options: &'static str) -> Self {
        Self::new("proxy", SubresourceKind::Proxy, EVERY_METHOD).of("", "v1", options)
    }

    /// A stream from or to the node of a pod.
    pub(crate) fn stream(name: &'static str, what: NodeStream, options: &'static str) -> Self {
        Self::new(name, SubresourceKind::NodeStream(what), CONNECT).of("", "v1", options)
    }

    /// `scale`, where the paths are as usual.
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
    /// Nowhere: a create answers at once.
    Review(Review),
    /// Only creates, which act on another object: the namespace's `bindings`.
    PodBinding,
    /// The nodes, which are asked when somebody reads.
    Usage,
    /// The parts of the masters, which are looked at when somebody reads.
    Components,
}

/// What a virtual resource answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Review {
    /// Whose token is it?
    Token,
    /// Who am I?
    SelfSubject,
    /// May he?
    SubjectAccess,
    /// May he, in this namespace?
    LocalSubjectAccess,
    /// May I?
    SelfSubjectAccess,
    /// What may I?
    SelfSubjectRules,
}

/// What is reserved beside the object when it is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Allocation {
    /// Nothing.
    None,
    /// Cluster addresses and node ports of a Service.
    Service,
}

/// One served type: a row of the table.
pub struct Resource {
    /// What the URL names.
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
    /// In discovery and authorization.
    pub verbs: &'static [&'static str],
    /// Where the objects are.
    pub backing: Backing,
    /// Whether objects are shown in another form than the stored one, or may lie there in an earlier one.
    pub converts: bool,
    /// What is particular to the type.
    pub strategy: Arc<dyn Strategy>,
    /// In discovery order.
    pub subresources: Vec<Subresource>,
    /// What is reserved beside the object.
    pub allocation: Allocation,
    /// What is known of a type that is defined at run time.
    pub custom: Option<Arc<Custom>>,
}

impl Resource {
    /// A stored type of the version v1, in namespaces, without short names.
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

    /// A type of which only creates are served, and answered at once.
    pub(crate) fn review(
        group: &'static str,
        resource: &'static str,
        kind: &'static str,
        review: Review,
    ) -> Self {
        Self { verbs: CREATE, backing: Backing::Review(review), ..Self::new(group, resource, kind, Generic) }
    }

    /// The same for the whole cluster.
    pub(crate) fn cluster(self) -> Self {
        Self { namespaced: false, ..self }
    }

    /// The same with short names.
    pub(crate) fn short(self, names: &[&'static str]) -> Self {
        Self { short_names: names.iter().map(|name| (*name).into()).collect(), ..self }
    }

    /// The same in the category `all`.
    pub(crate) fn in_all(self) -> Self {
        Self { categories: vec!["all".into()], ..self }
    }

    /// The same stored below another prefix than its name.
    pub(crate) fn stored_at(self, prefix: &'static str) -> Self {
        Self { backing: Backing::Stored(prefix.into()), ..self }
    }

    /// The same with these subresources.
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

/// A handle on a row: free of cost for those that are built in, shared for those that somebody defined.
#[derive(Clone, Debug)]
pub enum Row {
    /// Served by every server, for ever.
    BuiltIn(&'static Resource),
    /// Served where and as long as its definition says.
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
    /// Whether both are the same row, not just alike.
    #[must_use]
    pub fn is(&self, other: &Self) -> bool {
        std::ptr::eq(&**self, &**other)
    }
}
