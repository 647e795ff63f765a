//! The RBAC objects that give a plugin its `spec.grants`, and the host what it needs to run that plugin.
//!
//! `orlop plugin` writes them with its user's credentials, and the host if it may. The host checks only the resulting
//! permissions, so they can also come from any other role or authorizer.

mod roles;
mod rules;
pub(crate) mod writer;

pub use roles::PluginRoles;
pub use writer::{Changes, OtherRules, Writer};

use crate::Installation;
use crate::identity::{grants_group, is_terminating};
use crate::permissions::{self, Rule};
use async_trait::async_trait;
use futures::{StreamExt, TryStreamExt};
use orlop_apimachinery::{ErrorChain, UserInfo};
use orlop_client::{Api, ApiClient, ApiError};
use orlop_plugin_api::Plugin;
use orlop_plugin_manager::{PrerequisiteError, Prerequisites, Revision};
use orlop_plugin_set::object::PluginSpec;
use orlop_types::authorization::v1::{SelfSubjectAccessReview, SubjectAccessReview};
use orlop_types::prelude::*;
use parking_lot::Mutex;
use roles::SECRETS_NAMESPACE;
use rules::{Action, MAX_ACTIONS, Rules};
use serde_json::json;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a new revision waits for its RBAC objects. They are written after the Plugin, which owns them.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// How long a successful check is valid. The API server enforces a revocation at once.
const RECHECK_INTERVAL: Duration = Duration::from_secs(55);
/// A revision that was not checked for this long is no longer in use.
const RETENTION: Duration = Duration::from_mins(15);
const CONFIRMATION_DELAY: Duration = Duration::from_secs(2);
const CONCURRENT_REVIEWS: usize = 8;

/// Why the objects cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum GrantsError {
    /// The author must request fewer permissions.
    #[error("the plugin needs more than {MAX_ACTIONS} combinations of a verb and a resource")]
    TooMany,
    /// An administrator must update or delete the object.
    #[error(
        "{0} does not belong to the Plugin; update it with the output of `orlop plugin rbac`, or delete it"
    )]
    Foreign(String),
    #[error("cannot write {object}")]
    Write {
        object: String,
        #[source]
        source: Box<ApiError>,
    },
}

/// Checks that the API server will allow the requests of a revision.
pub struct Grants {
    client: Arc<dyn ApiClient>,
    host_user: String,
    hasher: RandomState,
    /// By the hash of a Plugin's UID and the permissions.
    checks: Mutex<HashMap<u64, Check>>,
}

#[derive(Clone, Copy)]
struct Check {
    at: Instant,
    has_passed: bool,
}

#[async_trait]
impl Prerequisites for Grants {
    async fn check(&self, revision: &Revision<'_>) -> Result<(), PrerequisiteError> {
        let mut roles = PluginRoles::new(revision.object, revision.spec);
        roles.namespaces = revision.namespaces.cloned();
        roles
            .add(revision.manifest, revision.spec)
            .map_err(|error| PrerequisiteError::Missing(error.to_string()))?;

        let key = self.hasher.hash_one((revision.uid, &roles));
        let previous = self.checks.lock().get(&key).copied();
        if roles.is_empty()
            || previous.is_some_and(|check| check.has_passed && check.at.elapsed() < RECHECK_INTERVAL)
        {
            return Ok(());
        }

        let write_error = self.write(revision).await.map_err(PrerequisiteError::Unknown)?.err();
        let timeout = if previous.is_none() { GRACE_PERIOD } else { Duration::ZERO };
        let mut denial =
            self.wait_for(&roles, Instant::now() + timeout).await.map_err(PrerequisiteError::Unknown)?;

        // A kube-apiserver that has just started denies requests until it has read all roles.
        if denial.is_some() && previous.is_some_and(|check| check.has_passed) {
            tokio::time::sleep(CONFIRMATION_DELAY).await;
            denial = self.denial(&roles).await.map_err(PrerequisiteError::Unknown)?;
        }

        let mut checks = self.checks.lock();
        checks.retain(|_, check| check.at.elapsed() < RETENTION);
        checks.insert(key, Check { at: Instant::now(), has_passed: denial.is_none() });

        let Some(denial) = denial else { return Ok(()) };
        let name = revision.object;
        Err(PrerequisiteError::Missing(match write_error {
            Some(error) => format!("{denial}; {}", ErrorChain(&error)),
            None => format!(
                "{denial}; as an administrator, run `orlop plugin grant {name}`, or apply the output of `orlop plugin rbac {name}`"
            ),
        }))
    }
}

impl Grants {
    /// `client` has the host's own identity.
    #[must_use]
    pub fn new(client: Arc<dyn ApiClient>, installation: &Installation) -> Self {
        Self {
            client,
            host_user: installation.user.clone(),
            hasher: RandomState::new(),
            checks: Mutex::default(),
        }
    }

    /// Adds the revision's permissions to the RBAC objects if the host may. The inner error matters only if a
    /// permission turns out to be missing.
    async fn write(&self, revision: &Revision<'_>) -> Result<Result<(), GrantsError>, ApiError> {
        let client = self.client.as_ref();
        if !permissions::missing(client, &[Rule::new(roles::GROUP, "clusterroles", &["escalate"])])
            .await?
            .is_empty()
        {
            return Ok(Ok(()));
        }

        // An earlier revision must not bring back a namespace or an endpoint that was removed.
        let plugin = Api::<Plugin>::all(client).undecoded().get(revision.object).await?;
        let is_current = plugin.uid() == revision.uid && !plugin.is_being_deleted();
        let Some(current) = PluginSpec::of(&plugin).ok().filter(|_| is_current) else { return Ok(Ok(())) };

        let written = async {
            let mut roles = PluginRoles::new(revision.object, &current);
            roles.add(revision.manifest, revision.spec)?;

            let writer =
                Writer { client, host_user: &self.host_user, plugin: &plugin, other_rules: OtherRules::Keep };
            let Changes { written, mut skipped } = writer.write(&roles).await?;
            for change in &written {
                tracing::info!(plugin = revision.object, change, "wrote an RBAC object of a plugin");
            }

            // The authorizer reads them from a cache.
            if !written.is_empty() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            skipped.pop().map_or(Ok(()), Err)
        };
        Ok(written.await)
    }

    /// Waits for all permissions, and then describes one without which the revision cannot run.
    async fn wait_for(&self, roles: &PluginRoles, deadline: Instant) -> Result<Option<String>, ApiError> {
        loop {
            let denial = self.denial(roles).await?;
            let is_final = Instant::now() >= deadline
                || denial.is_none()
                    && self.first_denied(None, &roles.optional, "").await?.is_none()
                    && self.first_denied(None, &roles.secrets, SECRETS_NAMESPACE).await?.is_none();
            if is_final {
                return Ok(denial);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn denial(&self, roles: &PluginRoles) -> Result<Option<String>, ApiError> {
        if let Some(action) = self.first_denied(None, &roles.host, "").await? {
            return Ok(Some(format!("the plugin host {} may not {action}", self.host_user)));
        }
        for (namespace, rules) in &roles.reads {
            if let Some(action) = self.first_denied(None, rules, namespace).await? {
                return Ok(Some(format!(
                    "the plugin host {} may not {action} in {namespace}",
                    self.host_user
                )));
            }
        }

        let mut user = UserInfo::plugin(&roles.name);
        user.groups.push(grants_group(&roles.name));

        // One namespace is enough, so that deleting a RoleBinding cannot stop the plugin in the others.
        let mut denial = None;
        for namespace in roles.scopes() {
            let Some(action) = self.first_denied(Some(&user), &roles.plugin, namespace).await? else {
                return Ok(None);
            };
            // Kubernetes has deleted the RoleBinding, and waits for the plugin's finalizers.
            if !roles.finalizing.0.is_empty() && is_terminating(self.client.as_ref(), namespace).await {
                return Ok(None);
            }

            let place = if namespace.is_empty() { "all namespaces" } else { namespace };
            denial = Some(format!("no RBAC role lets the plugin {action} in {place}"));
        }
        Ok(denial)
    }

    async fn first_denied<'r>(
        &self,
        user: Option<&UserInfo>,
        rules: &'r Rules,
        namespace: &str,
    ) -> Result<Option<&'r Action>, ApiError> {
        let reviews: Vec<_> = rules.0.iter().map(|action| self.allows(user, action, namespace)).collect();
        let mut results = futures::stream::iter(reviews).buffered(CONCURRENT_REVIEWS);

        for action in &rules.0 {
            if results.try_next().await? != Some(true) {
                return Ok(Some(action));
            }
        }
        Ok(None)
    }

    /// Reviews an action of `user`, or else of the host.
    async fn allows(
        &self,
        user: Option<&UserInfo>,
        action: &Action,
        namespace: &str,
    ) -> Result<bool, ApiError> {
        let (resource, subresource) = action.resource.split_once('/').unwrap_or((&action.resource, ""));
        let attributes = json!({
            "verb": action.verb, "group": action.group, "resource": resource, "subresource": subresource,
            "name": action.name, "namespace": namespace,
        });
        let review =
            |kind, spec| json!({ "apiVersion": "authorization.k8s.io/v1", "kind": kind, "spec": spec });

        let Some(user) = user else {
            let review = review("SelfSubjectAccessReview", json!({ "resourceAttributes": attributes }));
            return Ok(Api::<SelfSubjectAccessReview>::all(&*self.client)
                .review(&review)
                .await?
                .status()
                .allowed);
        };
        let spec = json!({ "user": user.name, "groups": user.groups, "resourceAttributes": attributes });
        let review = review("SubjectAccessReview", spec);
        Ok(Api::<SubjectAccessReview>::all(&*self.client).review(&review).await?.status().allowed)
    }
}
