//! The queries that handlers and admission plugins make, and their answers.
//!
//! A handler makes them as [`steps`]. An admission plugin returns queries instead of a verdict, and is called again with the
//! same input and all answers so far. Each such call is a *round*. `docs/reference/queries.md` specifies the JSON.

#![forbid(unsafe_code)]

pub mod steps;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The maximum number of queries in all rounds of an admission plugin's decision.
pub const MAX_QUERIES: usize = 256;

/// The manifest's `queries`: what a plugin may ask for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct DeclaredQueries {
    /// The resources of [`Query::Get`] and [`Query::List`].
    pub reads: Vec<Read>,
    /// The endpoint names of [`Query::Https`]. The operator grants each in `spec.endpoints`.
    pub endpoints: Vec<String>,
    /// Whether the plugin uses [`Query::Image`].
    pub images: bool,
}

/// A resource that a plugin reads on demand.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Read {
    /// `v1` or `group/version`.
    pub api_version: String,
    /// The plural name.
    pub resource: String,
    /// Unless it is empty, a controller reads only this namespace, and needs no permission for others.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// Unless it is empty, a controller reads only the objects with this name, and needs no permission for others.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The paths that [`List::index`] can use, such as `spec.rules[].host`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub indexes: Vec<String>,
    /// The paths to send, in addition to an object's identity. Empty sends the whole object.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<String>,
    /// Whether an admission plugin lists all of these objects at once, so that each namespace needs a share of the list.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
}

impl Read {
    /// Whether it is limited to a namespace or a name.
    #[must_use]
    pub const fn is_limited(&self) -> bool {
        !self.namespace.is_empty() || !self.name.is_empty()
    }

    /// Whether a query stays within the limits. An empty `namespace` or `name` asks for all.
    #[must_use]
    pub fn covers(&self, namespace: &str, name: &str) -> bool {
        (self.namespace.is_empty() || self.namespace == namespace)
            && (self.name.is_empty() || self.name == name)
    }

    /// Describes the objects, such as `the secrets named "api" in the namespace "shop"`.
    #[must_use]
    pub fn describe(&self) -> String {
        let mut text = format!("the {}", self.resource);
        if !self.name.is_empty() {
            text += &format!(" named {:?}", self.name);
        }
        if !self.namespace.is_empty() {
            text += &format!(" in the namespace {:?}", self.namespace);
        }
        text
    }
}

/// Something that a plugin needs before it can decide.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Query {
    /// The result is the object, or `null`.
    Get(Get),
    /// The result is an array, sorted by namespace and name.
    List(List),
    /// The result has `status`, `headers`, and `body` in base64.
    Https(Https),
    /// The result has `digest`, and `verified` if the query has keys.
    Image(Image),
}

/// Reads one object.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Get {
    /// `v1` or `group/version`.
    pub api_version: String,
    /// The plural name.
    pub resource: String,
    /// Not used for a cluster-scoped resource.
    #[serde(default)]
    pub namespace: String,
    /// The object's name.
    pub name: String,
}

/// Reads the objects that meet all conditions.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct List {
    /// `v1` or `group/version`.
    pub api_version: String,
    /// The plural name.
    pub resource: String,
    /// Empty means all namespaces. Not used for a cluster-scoped resource.
    #[serde(default)]
    pub namespace: String,
    /// A selector in the syntax of `kubectl -l`.
    #[serde(default)]
    pub label_selector: String,
    /// A look-up in a declared index.
    #[serde(default)]
    pub index: Option<IndexKey>,
}

/// Selects the objects that have a value at a path.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IndexKey {
    /// One of [`Read::indexes`].
    pub path: String,
    /// A string, or the JSON of a number or a boolean.
    pub value: String,
}

/// Sends a request to an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Https {
    /// One of [`DeclaredQueries::endpoints`].
    pub endpoint: String,
    /// `GET`, `HEAD`, `POST`, `PUT`, `PATCH` or `DELETE`.
    pub method: String,
    /// A path and query to append to the endpoint's URL, or an absolute URL at or below it.
    #[serde(default)]
    pub url: String,
    /// The request headers.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// In base64.
    #[serde(default)]
    pub body: String,
}

/// Resolves an image reference, and optionally verifies its signature.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Image {
    /// As in a container's `image`.
    pub reference: String,
    /// PEM public keys, one of which must have signed the image.
    #[serde(default)]
    pub public_keys: Vec<String>,
}

/// A query and its outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The query, with all fields present.
    pub query: Query,
    /// The field `result` or `error`.
    #[serde(flatten)]
    pub outcome: Outcome,
}

/// The outcome of a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// See the variants of [`Query`].
    Result(Value),
    /// Why there is no result. It contains no credentials.
    Error(String),
    /// An error that concerns only this image, and is no sign of an outage. The plugin sees no difference.
    #[serde(rename = "error", skip_deserializing)]
    Refused(String),
}

/// Whether a query may change something outside the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SideEffects {
    /// The decision takes effect.
    Allowed,
    /// A shadow, a dry run or an audit.
    Forbidden,
}

/// The decision that a query belongs to.
#[derive(Clone, Copy, Debug)]
pub struct Origin<'a> {
    /// The namespace that is charged for the query. Empty for a cluster-scoped object.
    pub namespace: &'a str,
    /// Whether the query may change something.
    pub side_effects: SideEffects,
}

/// Where the pod or the workload of an admission request has its image pull secrets. The names are not validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullSecrets {
    /// The request's namespace, even if [`Origin::namespace`] is another one.
    pub namespace: String,
    /// The pod's `imagePullSecrets`.
    pub names: Vec<String>,
    /// The pod's ServiceAccount, which can name more.
    pub service_account: String,
}

/// Answers the queries of one plugin revision that leave the cluster.
///
/// Implementations must limit their time, and be cancel-safe.
#[async_trait::async_trait]
pub trait Outbound: Send + Sync + 'static {
    /// Sends a request, unless it could have side effects that `origin` forbids.
    async fn https(&self, query: &Https, origin: Origin<'_>) -> Outcome;

    /// Looks up an image in a granted registry.
    async fn image(&self, query: &Image, origin: Origin<'_>) -> Outcome;

    /// Looks up an image for a pod or a workload. An implementation that calls registries must also try the pull secrets,
    /// and must not reuse their results for another namespace.
    async fn pod_image(&self, query: &Image, origin: Origin<'_>, _secrets: &PullSecrets) -> Outcome {
        self.image(query, origin).await
    }
}
