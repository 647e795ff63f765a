//! May he? The question, the answer, and the trait of those who decide.

use async_trait::async_trait;
use orlop_apimachinery::UserInfo;
use serde_json::Value;

/// What is asked for.
#[derive(Clone, Copy, Debug, Default)]
pub struct Attributes<'a> {
    /// `get`, `list`, `watch`, `create`, `update`, `patch`, `delete`, `deletecollection`; for other
    /// paths the lower-case method.
    pub verb: &'a str,
    /// API group of the resource.
    pub group: &'a str,
    /// Version of the resource.
    pub version: &'a str,
    /// Plural; empty for other paths.
    pub resource: &'a str,
    /// Empty for the object itself.
    pub subresource: &'a str,
    /// Empty for cluster-scoped and for all namespaces.
    pub namespace: &'a str,
    /// Empty for collections.
    pub name: &'a str,
    /// Path of a request that is not for a resource; else empty.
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

    /// Whether nothing can change.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        matches!(self.verb, "get" | "list" | "watch" | "head" | "options")
    }
}

/// An answer. The text says why, for logs and reviews; it may be empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// He may.
    Allow(String),
    /// He may not, whatever others say.
    Deny(String),
    /// Nothing speaks for it; ends as a refusal.
    NoOpinion(String),
}

/// Decides who may do what.
#[async_trait]
pub trait Authorizer: Send + Sync + 'static {
    /// The decision. Must be quick: it is asked for every request.
    async fn authorize(&self, user: &UserInfo, attributes: &Attributes<'_>) -> Decision;

    /// What `user` may do in `namespace`: `resourceRules` and `nonResourceRules` of a
    /// SelfSubjectRulesReview, and whether the lists are incomplete.
    async fn rules(&self, user: &UserInfo, namespace: &str) -> (Vec<Value>, Vec<Value>, bool);
}
