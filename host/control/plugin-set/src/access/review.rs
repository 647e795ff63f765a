//! Checks the permissions of plugin users with SubjectAccessReviews.

use super::Access;
use async_trait::async_trait;
use orlop_apimachinery::{Gvr, UserInfo};
use orlop_client::{Api, ApiClient, ApiError};
use orlop_types::authorization::v1::SubjectAccessReview;
use orlop_types::prelude::*;
use serde_json::json;
use std::sync::Arc;

/// Sends SubjectAccessReviews to an API server.
pub struct Reviews(Arc<dyn ApiClient>);

impl Reviews {
    pub const fn new(client: Arc<dyn ApiClient>) -> Self {
        Self(client)
    }
}

#[async_trait]
impl Access for Reviews {
    async fn allows(
        &self,
        user: &UserInfo,
        verb: &str,
        gvr: &Gvr,
        namespace: &str,
    ) -> Result<bool, ApiError> {
        self.allows_named(user, verb, gvr, namespace, "").await
    }

    async fn allows_named(
        &self,
        user: &UserInfo,
        verb: &str,
        gvr: &Gvr,
        namespace: &str,
        name: &str,
    ) -> Result<bool, ApiError> {
        let review = json!({
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SubjectAccessReview",
            "spec": {
                "user": user.name,
                "groups": user.groups,
                "resourceAttributes": {
                    "verb": verb, "group": gvr.group, "version": gvr.version, "resource": gvr.resource,
                    "namespace": namespace, "name": name,
                },
            },
        });
        Ok(Api::<SubjectAccessReview>::all(&*self.0).review(&review).await?.status().allowed)
    }
}
