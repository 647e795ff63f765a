//! Adds `managedFields`, strict field validation and server-side apply to the in-memory API, with the API server's own code.

use async_trait::async_trait;
use bytes::Bytes;
use orlop_apimachinery::json::text;
use orlop_apimachinery::managed_fields::{Writer, track_update};
use orlop_apimachinery::schema::{Decoded, TypeId};
use orlop_apimachinery::{Gvk, Gvr, Object, Status, apply};
use orlop_client::{
    ApiClient, ApiError, ApiResource, DeleteOptions, ListOptions, ObjectList, PatchType, ResourceRef,
    WatchOptions, WatchStream, WriteOptions,
};
use orlop_registry::schemas;
use orlop_testkit::MemoryApi;
use serde_json::Value;
use std::sync::Arc;

pub(crate) struct FieldManagers(pub(crate) MemoryApi);

fn type_of(object: &Value) -> TypeId {
    schemas().by_kind(&Gvk::from_api_version(text(&object["apiVersion"]), text(&object["kind"]))).unwrap()
}

fn writer(manager: &str) -> Writer<'_> {
    Writer { manager, subresource: "", api_version: "v1", now: "2026-01-01T00:00:00Z" }
}

/// Only core kinds are checked, because the primaries contain their scripts.
fn check_fields(gvr: &Gvr, body: &[u8], options: &WriteOptions) -> Result<(), ApiError> {
    let core = crate::harness::resources().into_iter().find(|it| it.gvr == *gvr && gvr.group.is_empty());
    let Some(resource) = core.filter(|_| options.strict) else { return Ok(()) };

    let id = schemas().by_kind(&resource.gvk).unwrap();
    match schemas().decode(id, body).map(Decoded::strict) {
        Ok(Err(error)) => Err(Status::bad_request(error.to_string()).into()),
        _ => Ok(()),
    }
}

/// Changes an object as another field manager.
pub(crate) fn edit(object: &mut Value, patch: &Value) {
    let old = object.clone();
    orlop_apimachinery::patch::merge_patch(object, patch);
    track_update(schemas(), type_of(&old), Some(&old), object, &writer("user"), None);
}

#[async_trait]
impl ApiClient for FieldManagers {
    async fn resources(&self) -> Result<Vec<ApiResource>, ApiError> {
        self.0.resources().await
    }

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
        check_fields(at.gvr, &body, options)?;
        let mut object: Value = serde_json::from_slice(&body).unwrap();
        if at.gvr.resource == "services" {
            object.as_object_mut().unwrap().remove("status");
        }
        if object["kind"].is_string() && !options.field_manager.is_empty() {
            track_update(
                schemas(),
                type_of(&object),
                None,
                &mut object,
                &writer(&options.field_manager),
                None,
            );
        }
        self.0.create(at, object.to_string().into(), options).await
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
        check_fields(at.gvr, &body, options)?;
        if patch != PatchType::Apply {
            return self.0.patch(at, patch, body, options).await;
        }

        let config: Value = serde_json::from_slice(&body).unwrap();
        let live = self.0.peek(at.gvr, at.namespace, at.name).map(|live| live.to_value());
        let writer = writer(&options.field_manager);
        let object =
            apply::apply(schemas(), type_of(&config), live.as_ref(), &config, &writer, options.force, None);

        let body = object.map_err(|error| error.to_status(at.gvr, at.name))?.to_string().into();
        if live.is_some() {
            self.0.update(at, body, options).await
        } else {
            self.0.create(at, body, options).await
        }
    }

    async fn delete(&self, at: ResourceRef<'_>, options: &DeleteOptions) -> Result<(), ApiError> {
        self.0.delete(at, options).await
    }
}
