//! The in-memory API, extended with what a node agent needs: strategic merge of pod and node status, tokens and
//! reviews.
#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

use crate::MemoryApi;
use async_trait::async_trait;
use bytes::Bytes;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{
    ApiClient, ApiError, DeleteOptions, ListOptions, ObjectList, PatchType, ResourceRef, WatchOptions,
    WatchStream, WriteOptions,
};
use serde_json::{Value, json};
use std::sync::Arc;

/// A [`MemoryApi`] with the extensions for node agents.
pub struct StrategicApi(pub MemoryApi);

fn merge_list(old: &Value, patch: &[Value], key: &str) -> Value {
    let mut list = old.as_array().cloned().unwrap_or_default();
    for item in patch {
        let at = list.iter().position(|o| o[key] == item[key]);
        match (at, item["$patch"] == "delete") {
            (Some(at), true) => {
                list.remove(at);
            }
            (None, true) => {}
            (Some(at), false) => {
                for (k, v) in item.as_object().unwrap() {
                    if v.is_null() {
                        list[at].as_object_mut().unwrap().remove(k);
                    } else {
                        list[at][k] = v.clone();
                    }
                }
            }
            (None, false) => {
                let mut item = item.clone();
                item.as_object_mut().unwrap().retain(|_, v| !v.is_null());
                list.push(item);
            }
        }
    }
    Value::Array(list)
}

/// Returns the result of a review: a token is its user's name, `root` may do everything, and a user named after a node
/// subresource may read that subresource.
fn reviewed(gvr: &Gvr, body: &[u8]) -> Option<Value> {
    let spec = || serde_json::from_slice::<Value>(body).unwrap()["spec"].take();
    match &*gvr.resource {
        "tokenreviews" => Some(match spec()["token"].as_str().unwrap().strip_prefix("token-of-") {
            Some(name) => json!({"authenticated": true, "user": {"username": name, "groups": ["g"]}}),
            None => json!({"authenticated": false, "error": "invalid bearer token"}),
        }),
        "subjectaccessreviews" => {
            let spec = spec();
            let asked = &spec["resourceAttributes"];
            assert_eq!((&asked["resource"], &asked["name"]), (&json!("nodes"), &json!("node-a")));
            let reads = spec["user"] == asked["subresource"] && asked["verb"] == "get";
            Some(json!({"allowed": spec["user"] == "root" || reads}))
        }
        _ => None,
    }
}

#[async_trait]
impl ApiClient for StrategicApi {
    async fn get(&self, at: ResourceRef<'_>) -> Result<Arc<Object>, ApiError> {
        self.0.get(at).await
    }

    async fn list(&self, gvr: &Gvr, options: &ListOptions) -> Result<ObjectList, ApiError> {
        self.0.list(gvr, options).await
    }

    async fn watch(&self, gvr: &Gvr, options: &WatchOptions) -> Result<WatchStream, ApiError> {
        self.0.watch(gvr, options).await
    }

    async fn create(
        &self,
        at: ResourceRef<'_>,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        if at.subresource == "token" || at.gvr.resource.ends_with("reviews") {
            // Reviews are not stored, but they must also fail when the API is unavailable.
            self.0.list(at.gvr, &ListOptions::default()).await?;
        }
        if at.subresource == "token" {
            let answer = json!({"metadata": {"name": at.name, "namespace": at.namespace}, "status":
                {"token": format!("token-of-{}", at.name), "expirationTimestamp": "2999-01-01T00:00:00Z"}});
            return Ok(Arc::new(Object::from_value(&answer).unwrap()));
        }
        if let Some(status) = reviewed(at.gvr, &body) {
            return Ok(Arc::new(Object::from_value(&json!({"metadata": {}, "status": status})).unwrap()));
        }
        self.0.create(at, body, options).await
    }

    async fn update(
        &self,
        at: ResourceRef<'_>,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        self.0.update(at, body, options).await
    }

    async fn patch(
        &self,
        at: ResourceRef<'_>,
        patch: PatchType,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        if patch != PatchType::StrategicMerge {
            return self.0.patch(at, patch, body, options).await;
        }
        let old = self.0.get(ResourceRef::new(at.gvr, at.namespace, at.name)).await?.to_value();
        let mut body: Value = serde_json::from_slice(&body).unwrap();
        for (field, key) in
            [("conditions", "type"), ("podIPs", "ip"), ("hostIPs", "ip"), ("addresses", "type")]
        {
            if let Some(list) = body["status"][field].as_array().cloned() {
                body["status"][field] = merge_list(&old["status"][field], &list, key);
            }
        }
        if body["status"].is_null() {
            body.as_object_mut().unwrap().remove("status");
        }
        self.0.patch(at, PatchType::Merge, Bytes::from(body.to_string()), options).await
    }

    async fn delete(&self, at: ResourceRef<'_>, options: &DeleteOptions) -> Result<(), ApiError> {
        self.0.delete(at, options).await
    }
}
