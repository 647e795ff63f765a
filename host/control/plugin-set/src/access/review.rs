//! Checks the permissions of plugin users with SubjectAccessReviews.

use super::Access;
use async_trait::async_trait;
use orlop_apimachinery::{Gvr, UserInfo};
use orlop_client::{ApiClient, ApiError, ResourceRef, WriteOptions};
use serde_json::{Value, json};
use std::sync::Arc;

static REVIEWS: Gvr = Gvr::new("authorization.k8s.io", "v1", "subjectaccessreviews");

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
        let at = ResourceRef::new(&REVIEWS, "", "");
        let answer = self.0.create(at, review.to_string().into(), &WriteOptions::default()).await?;
        Ok(answer.to_value().pointer("/status/allowed").and_then(Value::as_bool) == Some(true))
    }
}
