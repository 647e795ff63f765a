//! The authorizer chain, and the message for a denied request.

mod node;
mod peers;
mod policy;
mod rbac;
mod union;
mod webhook;

pub use node::{name as node_name, not_found_or};
pub use peers::{AGENT, PeerView, Selection};
pub use policy::{Policies, PolicyError};
pub use rbac::{GROUP, Rbac, RoleRef, Rule, describe, missing, missing_within_limits};
pub use union::UnionAuthorizer;
pub use webhook::AuthorizationWebhook;
pub use webhook::AuthorizationWebhookConfig;

use async_trait::async_trait;
use orlop_apimachinery::user::{GROUP_MASTERS, UserInfo};
use orlop_apimachinery::{Gvr, Status};
use orlop_cacher::cache::WatchCache;
use serde_json::Value;
use std::sync::Arc;

pub use orlop_client::authorization::{Attributes, Authorizer, Decision};

/// Allows everything for `system:masters`, what nodes need for nodes, and what the policy file or RBAC allows for
/// everyone else.
pub struct ChainAuthorizer {
    policies: Arc<Policies>,
    rbac: Arc<Rbac>,
    node: node::NodeAuthorizer,
}

impl ChainAuthorizer {
    pub fn new(policies: Arc<Policies>, rbac: Arc<Rbac>, cache: Arc<WatchCache>) -> Self {
        Self { policies, rbac, node: node::NodeAuthorizer::new(cache) }
    }
}

#[async_trait]
impl Authorizer for ChainAuthorizer {
    async fn authorize(&self, user: &UserInfo, attributes: &Attributes<'_>) -> Decision {
        if user.in_group(GROUP_MASTERS) {
            return Decision::Allow(String::new());
        }
        if let Decision::Allow(reason) = self.node.authorize(user, attributes) {
            return Decision::Allow(reason);
        }
        match self.policies.authorize(user, attributes) {
            Decision::NoOpinion(_) => self.rbac.authorize(user, attributes),
            decided => decided,
        }
    }

    async fn rules(&self, user: &UserInfo, namespace: &str) -> (Vec<Value>, Vec<Value>, bool) {
        if user.in_group(GROUP_MASTERS) {
            let all = serde_json::json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]});
            let paths = serde_json::json!({"verbs": ["*"], "nonResourceURLs": ["*"]});
            return (vec![all], vec![paths], false);
        }
        let (mut resources, mut paths) = self.policies.rules(user, namespace);
        let (rules, absent) = self.rbac.rules(user, namespace);
        for rule in rules {
            let shown = serde_json::to_value(&rule).unwrap_or_default();
            if rule.non_resource_urls.is_empty() { resources.push(shown) } else { paths.push(shown) }
        }
        (resources, paths, node::name(user).is_some() || !absent.is_empty())
    }
}

/// A 403 with upstream's message.
pub fn forbidden(user: &UserInfo, a: &Attributes<'_>, reason: &str) -> Status {
    let who = format!("User {:?} cannot {}", user.name, a.verb);
    if a.resource.is_empty() {
        let mut status = Status::failure(
            orlop_apimachinery::Reason::Forbidden,
            format!("forbidden: {who} path {:?}{}", a.path, tail(reason)),
        );
        status.details = Some(Box::default());
        return status;
    }
    let place = if a.namespace.is_empty() || a.resource == "namespaces" {
        "at the cluster scope".to_owned()
    } else {
        format!("in the namespace {:?}", a.namespace)
    };
    let why =
        format!("{who} resource {:?} in API group {:?} {place}{}", a.full_resource(), a.group, tail(reason));
    Status::forbidden(&Gvr::from_api_version(&api_version(a), a.resource), a.name, &why)
}

fn api_version(a: &Attributes<'_>) -> String {
    if a.group.is_empty() { a.version.to_owned() } else { format!("{}/{}", a.group, a.version) }
}

fn tail(reason: &str) -> String {
    if reason.is_empty() { String::new() } else { format!(": {reason}") }
}
