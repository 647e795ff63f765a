//! A watch that delivers its events late.

use crate::field_managers::FieldManagers;
use crate::harness::{Cluster, resources};
use crate::scripted::{Scripted, child};
use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{
    ApiClient, ApiError, ApiResource, DeleteOptions, ListOptions, ObjectList, PatchType, ResourceRef,
    WatchOptions, WatchStream, WriteOptions,
};
use orlop_testkit::MemoryApi;
use orlop_types::resources::PODS;
use serde_json::json;
use std::sync::Arc;
use tokio::sync::watch;

/// Holds back the events of pods while `is_late` is set. Only a list, which shows what is missing, ends that.
struct LateWatch {
    inner: FieldManagers,
    is_late: watch::Sender<bool>,
}

#[tokio::test]
async fn nothing_is_pruned_because_a_cache_lacks_an_object() {
    let plugin = Scripted::handler("v1");
    let api = MemoryApi::new();
    api.serve(resources());
    let is_late = watch::Sender::new(false);
    let client = LateWatch { inner: FieldManagers(api.clone()), is_late: is_late.clone() };
    let cluster = Cluster::through(Arc::new(client), api, vec![plugin.spec()], false);

    let use_pod = |name: &str| {
        let get = json!({"apiVersion": "v1", "resource": "pods", "namespace": "default", "name": name});
        let plan = json!({"children": [child("Service", "used", json!({}))], "status": {"pod": name}});
        let spec = json!({"queries": [{"get": get}], "plan": plan, "ifMissing": {"children": []}});
        cluster.set(&format!("pods/{name}"), json!({"spec": {}}));
        cluster.set("deployments/a", json!({"spec": spec}));
    };
    use_pod("first");
    cluster.becomes("deployments/a", "/status/pod", "first").await;
    let uid = cluster.get("services/used", "/metadata/uid");

    is_late.send_replace(true);
    use_pod("second");
    cluster.becomes("deployments/a", "/status/pod", "second").await;
    assert_eq!(cluster.get("services/used", "/metadata/uid"), uid);
    cluster.stop().await;
}

#[async_trait]
impl ApiClient for LateWatch {
    async fn resources(&self) -> Result<Vec<ApiResource>, ApiError> {
        self.inner.resources().await
    }

    async fn get(&self, at: ResourceRef<'_>) -> Result<Arc<Object>, ApiError> {
        self.inner.get(at).await
    }

    async fn list(&self, gvr: &Gvr, options: &ListOptions) -> Result<ObjectList, ApiError> {
        if *gvr == PODS {
            self.is_late.send_replace(false);
        }
        self.inner.list(gvr, options).await
    }

    async fn watch(&self, gvr: &Gvr, options: &WatchOptions) -> Result<WatchStream, ApiError> {
        let events = self.inner.watch(gvr, options).await?;
        if *gvr != PODS {
            return Ok(events);
        }

        let is_late = self.is_late.clone();
        Ok(Box::pin(events.then(move |event| {
            let mut is_late = is_late.subscribe();
            async move {
                is_late.wait_for(|is_late| !is_late).await.unwrap();
                event
            }
        })))
    }

    async fn create(
        &self,
        at: ResourceRef<'_>,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        self.inner.create(at, body, options).await
    }

    async fn update(
        &self,
        at: ResourceRef<'_>,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        self.inner.update(at, body, options).await
    }

    async fn patch(
        &self,
        at: ResourceRef<'_>,
        patch: PatchType,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        self.inner.patch(at, patch, body, options).await
    }

    async fn delete(&self, at: ResourceRef<'_>, options: &DeleteOptions) -> Result<(), ApiError> {
        self.inner.delete(at, options).await
    }
}
