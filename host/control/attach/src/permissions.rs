//! The permissions of each step, and the check that names the missing ones.

mod rbac;
mod steps;

pub use rbac::{diagnostics_roles, rbac_objects};
pub(crate) use steps::start;
pub use steps::{manage_grants, observe, run};

use futures::{StreamExt, TryStreamExt, stream};
use orlop_client::{Api, ApiClient, ApiError};
use orlop_types::authorization::v1::SelfSubjectAccessReview;
use orlop_types::prelude::*;
use orlop_types::rbac::v1::PolicyRule;
use serde_json::{Value, json};
use std::fmt;

const CONCURRENT_REVIEWS: usize = 8;

/// Verbs on one resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Rule {
    pub group: String,
    /// May include a subresource, as in `pods/status`.
    pub resource: String,
    pub verbs: Vec<String>,
    /// Empty for all objects.
    pub names: Vec<String>,
    /// Empty for the whole cluster.
    pub namespace: String,
}

/// Why a step cannot start.
#[derive(Debug, thiserror::Error)]
pub enum PermissionError {
    #[error("cannot check the permissions")]
    Review(#[source] ApiError),
    /// An administrator must grant them.
    #[error(
        "missing permissions:\n  {}\n`orlop attach permissions` prints the RBAC objects of each step",
        .0.iter().map(Rule::to_string).collect::<Vec<_>>().join("\n  ")
    )]
    Missing(Vec<Rule>),
}

impl Rule {
    #[must_use]
    pub fn new(group: &str, resource: &str, verbs: &[&str]) -> Self {
        let verbs = verbs.iter().map(|&verb| verb.to_owned()).collect();
        Self { group: group.to_owned(), resource: resource.to_owned(), verbs, ..Self::default() }
    }

    #[must_use]
    pub fn named(self, names: &[&str]) -> Self {
        Self { names: names.iter().map(|&name| name.to_owned()).collect(), ..self }
    }

    #[must_use]
    pub fn in_namespace(self, namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), ..self }
    }

    /// Returns the entry for the `rules` of a role.
    #[must_use]
    pub fn to_rbac(&self) -> Value {
        json!(PolicyRule {
            api_groups: Some(vec![self.group.to_string()]),
            resources: Some(vec![self.resource.to_string()]),
            verbs: self.verbs.iter().map(ToString::to_string).collect(),
            resource_names: (!self.names.is_empty()).then(|| self
                .names
                .iter()
                .map(ToString::to_string)
                .collect()),
            non_resource_urls: None,
        })
    }

    async fn is_allowed(&self, client: &dyn ApiClient, verb: &str, name: &str) -> Result<bool, ApiError> {
        let (resource, subresource) = self.resource.split_once('/').unwrap_or((&self.resource, ""));
        let review = json!({
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SelfSubjectAccessReview",
            "spec": { "resourceAttributes": {
                "group": self.group, "resource": resource, "subresource": subresource,
                "verb": verb, "name": name, "namespace": self.namespace,
            } },
        });

        Ok(Api::<SelfSubjectAccessReview>::all(client).review(&review).await?.status().allowed)
    }

    /// Returns the denied verbs. Names for which they are the same share a rule.
    async fn denied(&self, client: &dyn ApiClient) -> Result<Vec<Self>, ApiError> {
        let mut denied: Vec<Self> = Vec::new();
        for name in
            self.names.iter().map(Some).chain(self.names.is_empty().then_some(None)).collect::<Vec<_>>()
        {
            let mut verbs = Vec::new();
            for verb in &self.verbs {
                if !self.is_allowed(client, verb, name.map_or("", String::as_str)).await? {
                    verbs.push(verb.clone());
                }
            }

            if let Some(same) = denied.iter_mut().find(|rule| rule.verbs == verbs) {
                same.names.extend(name.cloned());
            } else if !verbs.is_empty() {
                denied.push(Self { verbs, names: Vec::from_iter(name.cloned()), ..self.clone() });
            }
        }
        Ok(denied)
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.verbs.join(", "), self.resource)?;
        if !self.group.is_empty() {
            write!(f, " ({})", self.group)?;
        }
        if !self.names.is_empty() {
            write!(f, " named {}", self.names.join(", "))?;
        }
        if !self.namespace.is_empty() {
            write!(f, " in namespace {}", self.namespace)?;
        }
        Ok(())
    }
}

/// Returns the parts of `rules` that the client's user lacks. It changes nothing in the cluster.
///
/// # Errors
/// Fails if a review fails.
pub async fn missing(client: &dyn ApiClient, rules: &[Rule]) -> Result<Vec<Rule>, ApiError> {
    let reviews: Vec<_> = rules.iter().map(|rule| rule.denied(client)).collect();
    stream::iter(reviews).buffered(CONCURRENT_REVIEWS).try_concat().await
}

/// Checks that the client's user has all `rules`.
///
/// # Errors
/// See [`PermissionError`].
pub async fn require(client: &dyn ApiClient, rules: &[Rule]) -> Result<(), PermissionError> {
    let missing = missing(client, rules).await.map_err(PermissionError::Review)?;
    if missing.is_empty() { Ok(()) } else { Err(PermissionError::Missing(missing)) }
}
