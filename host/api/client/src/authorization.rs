//! Authorization: request attributes, decisions and the [`Authorizer`] trait.

use async_trait::async_trait;
use orlop_apimachinery::UserInfo;
use serde_json::Value;

/// The attributes of the request being authorized.
#[derive(Clone, Copy, Debug, Default)]
pub struct Attributes<'a> {
    /// `get`, `list`, `watch`, `create`, `update`, `patch`, `delete` or `deletecollection`. For non-resource requests,
    /// the lower-case HTTP method.
    pub verb: &'a str,
    /// API group of the resource.
    pub group: &'a str,
    /// Version of the resource.
    pub version: &'a str,
    /// The plural resource name; empty for non-resource requests.
    pub resource: &'a str,
    /// Empty for the object itself.
    pub subresource: &'a str,
    /// Empty for cluster-scoped and for all namespaces.
    pub namespace: &'a str,
    /// Empty for collections.
    pub name: &'a str,
    /// The path of a non-resource request; otherwise empty.
    pub path: &'a str,
}

impl Attributes<'_> {
    /// `pods` or `pods/log`.
    #[must_use]
    pub fn full_resource(&self) -> String {
        if self.subresource.is_empty() {
            self.resource.to_owned()
        } else {
            format!("{}/{}", self.resource, self.subresource)
        }
    }

    /// Returns whether the verb is read-only.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        matches!(self.verb, "get" | "list" | "watch" | "head" | "options")
    }
}

/// An authorization decision. The string is the reason, for logs and access reviews, and may be empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The request is allowed.
    Allow(String),
    /// The request is denied, regardless of other authorizers.
    Deny(String),
    /// No rule allows the request. It is denied unless another authorizer allows it.
    NoOpinion(String),
}

/// Decides whether a user may make a request.
#[async_trait]
pub trait Authorizer: Send + Sync + 'static {
    /// Returns the decision. Must be fast, because it is called for every request.
    async fn authorize(&self, user: &UserInfo, attributes: &Attributes<'_>) -> Decision;

    /// What `user` may do in `namespace`: `resourceRules` and `nonResourceRules` of a
    /// SelfSubjectRulesReview, and whether the lists are incomplete.
    async fn rules(&self, user: &UserInfo, namespace: &str) -> (Vec<Value>, Vec<Value>, bool);
}
