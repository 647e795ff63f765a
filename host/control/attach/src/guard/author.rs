//! Asks the API server what the author of one write may do, with a bounded number of SubjectAccessReviews.

use super::unchecked;
use async_trait::async_trait;
use futures::future::try_join_all;
use orlop_apimachinery::Status;
use orlop_auth::authz::{Attributes, Rule, describe, missing_within_limits};
use orlop_client::admission::AdmissionRequest;
use orlop_client::{Api, ApiClient};
use orlop_plugin_api::{Plugin, PluginRevision};
use orlop_rest::builtin::plugin_grants::Author;
use orlop_types::authorization::v1::SubjectAccessReview;
use orlop_types::prelude::*;
use orlop_types::resources::PLUGIN_REVISIONS;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::HashMap;

const MAX_REVIEWS: usize = 2000;
const CONCURRENT_REVIEWS: usize = 16;

pub(super) struct ReviewedAuthor<'a> {
    pub(super) client: &'a dyn ApiClient,
    pub(super) request: &'a AdmissionRequest,
    /// The results of the reviews so far, by their attributes as JSON.
    decisions: Mutex<HashMap<String, bool>>,
}

impl<'a> ReviewedAuthor<'a> {
    pub(super) fn new(client: &'a dyn ApiClient, request: &'a AdmissionRequest) -> Self {
        Self { client, request, decisions: Mutex::default() }
    }

    pub(super) fn forbidden(&self, why: &str) -> Status {
        Status::forbidden(&self.request.gvr, &self.request.name, why)
    }

    pub(super) fn needs_administrator(&self, action: &str) -> Status {
        self.forbidden(&format!("only a cluster administrator may {action}"))
    }

    fn too_many_permissions(&self) -> Status {
        self.needs_administrator("write a plugin with this many combinations of permissions and namespaces")
    }

    /// Like [`Author::must_hold`]. The error begins with `reason`.
    pub(super) async fn require(&self, rules: &[Rule], namespace: &str, reason: &str) -> Result<(), Status> {
        let expanded = missing_within_limits(&[], rules);
        if expanded.is_incomplete {
            return Err(self.too_many_permissions());
        }

        let permissions = Vec::from_iter(expanded.parts);
        let mut missing = Vec::new();
        for batch in permissions.chunks(CONCURRENT_REVIEWS) {
            let reviews: Vec<_> = batch.iter().map(|permission| self.holds(permission, namespace)).collect();
            let held = try_join_all(reviews).await?;
            missing
                .extend(batch.iter().zip(held).filter(|(_, is_held)| !is_held).map(|(rule, _)| rule.clone()));
        }
        if missing.is_empty() {
            return Ok(());
        }

        let user = &self.request.user.name;
        let scope = match namespace {
            "" => "at the cluster scope".to_owned(),
            _ => format!("in the namespace {namespace:?}"),
        };
        Err(self.forbidden(&format!(
            "{reason}, so user {user:?} needs these permissions {scope}:\n{}",
            describe(&missing)
        )))
    }

    /// `permission` has at most one value in each field.
    async fn holds(&self, permission: &Rule, namespace: &str) -> Result<bool, Status> {
        fn only(values: &[String]) -> &str {
            values.first().map_or("", String::as_str)
        }

        let resource = only(&permission.resources);
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        let everywhere = Attributes {
            verb: only(&permission.verbs),
            group: only(&permission.api_groups),
            resource,
            subresource,
            name: only(&permission.resource_names),
            path: only(&permission.non_resource_urls),
            ..Attributes::default()
        };

        // The first decision is reused for all namespaces.
        Ok(self.may(&everywhere).await? || self.may(&Attributes { namespace, ..everywhere }).await?)
    }
}

#[async_trait]
impl Author for ReviewedAuthor<'_> {
    async fn must_hold(&self, rules: &[Rule], namespace: &str) -> Result<(), Status> {
        self.require(rules, namespace, "the plugin acts with its spec.grants").await
    }

    async fn may(&self, attributes: &Attributes<'_>) -> Result<bool, Status> {
        let Attributes { verb, group, resource, subresource, namespace, name, path, .. } = *attributes;
        let mut spec = match path {
            "" => json!({ "resourceAttributes": {
                "verb": verb, "group": group, "resource": resource, "subresource": subresource,
                "namespace": namespace, "name": name,
            }}),
            _ => json!({ "nonResourceAttributes": { "verb": verb, "path": path } }),
        };

        let key = spec.to_string();
        if let Some(is_allowed) = self.decisions.lock().get(&key) {
            return Ok(*is_allowed);
        }
        if self.decisions.lock().len() >= MAX_REVIEWS {
            return Err(self.too_many_permissions());
        }

        let user = &self.request.user;
        let subject =
            json!({ "user": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra });
        json_patch::merge(&mut spec, &subject);
        let review =
            json!({ "apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": spec });
        let review = Api::<SubjectAccessReview>::all(self.client).review(&review).await;

        let is_allowed = review.map_err(unchecked)?.status().allowed;
        self.decisions.lock().insert(key, is_allowed);
        Ok(is_allowed)
    }

    async fn revision(&self, name: &str) -> Result<Value, Status> {
        let revision =
            Api::<PluginRevision>::all(self.client).undecoded().get_opt(name).await.map_err(unchecked)?;
        revision.map(|revision| revision.to_value()).ok_or_else(|| Status::not_found(&PLUGIN_REVISIONS, name))
    }

    async fn plugin(&self, name: &str) -> Result<Option<Value>, Status> {
        let plugin = Api::<Plugin>::all(self.client).undecoded().get_opt(name).await.map_err(unchecked)?;
        Ok(plugin.map(|plugin| plugin.to_value()))
    }
}
