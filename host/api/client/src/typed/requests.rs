//! The part of [`Api`](super::Api) that does not depend on the kind, so that it is compiled once.

use super::Patch;
use crate::api::{
    ApiClient, ApiError, DeleteOptions, ListOptions, ObjectList, PatchType, ResourceRef, WriteOptions,
};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use orlop_apimachinery::{Gvr, Object};
use std::sync::Arc;
use std::time::Duration;

type Response<'a, T = Arc<Object>> = BoxFuture<'a, Result<T, ApiError>>;

#[derive(Clone, Copy)]
pub(super) struct Requests<'a> {
    pub(super) client: &'a dyn ApiClient,
    pub(super) resource: &'a Gvr,
    pub(super) namespace: &'a str,
    pub(super) subresource: &'a str,
    pub(super) field_manager: &'a str,
    pub(super) options: Option<&'a WriteOptions>,
    pub(super) timeout: Option<Duration>,
}

impl<'a> Requests<'a> {
    pub(super) const fn new(client: &'a dyn ApiClient, resource: &'a Gvr, namespace: &'a str) -> Self {
        Self { client, resource, namespace, subresource: "", field_manager: "", options: None, timeout: None }
    }

    pub(super) fn get(self, name: &'a str) -> Response<'a> {
        self.limit(self.client.get(self.at(name)))
    }

    pub(super) fn get_opt(self, name: &'a str) -> Response<'a, Option<Arc<Object>>> {
        // Over HTTPS, an empty name would address the collection.
        if name.is_empty() {
            return futures::future::ok(None).boxed();
        }
        self.get(name).map(found).boxed()
    }

    pub(super) fn list(self, options: &ListOptions) -> Response<'a, ObjectList> {
        let mut options = options.clone();
        if !self.namespace.is_empty() {
            self.namespace.clone_into(&mut options.namespace);
        }
        self.limit(Box::pin(async move { self.client.list(self.resource, &options).await }))
    }

    pub(super) fn create(self, name: &'a str, body: Bytes) -> Response<'a> {
        self.limit(Box::pin(async move { self.client.create(self.at(name), body, &self.options()).await }))
    }

    pub(super) fn replace(self, name: &'a str, body: Bytes) -> Response<'a> {
        self.limit(Box::pin(async move { self.client.update(self.at(name), body, &self.options()).await }))
    }

    pub(super) fn apply(self, name: &'a str, body: Bytes) -> Response<'a> {
        self.send_patch(name, PatchType::Apply, body, WriteOptions { force: true, ..self.options() })
    }

    pub(super) fn patch(self, name: &'a str, patch: Patch) -> Response<'a> {
        self.send_patch(name, patch.kind, patch.body(), self.options())
    }

    fn send_patch(self, name: &'a str, kind: PatchType, body: Bytes, options: WriteOptions) -> Response<'a> {
        self.limit(Box::pin(async move { self.client.patch(self.at(name), kind, body, &options).await }))
    }

    pub(super) fn delete(self, name: &'a str, options: &'a DeleteOptions) -> Response<'a, bool> {
        // Over HTTPS, an empty name would address the collection.
        if name.is_empty() {
            return futures::future::ok(false).boxed();
        }

        let deleted = self.limit(self.client.delete(self.at(name), options));
        deleted.map(|result| Ok(found(result)?.is_some())).boxed()
    }

    const fn at(self, name: &'a str) -> ResourceRef<'a> {
        ResourceRef::new(self.resource, self.namespace, name).subresource(self.subresource)
    }

    fn options(self) -> WriteOptions {
        WriteOptions {
            field_manager: self.field_manager.to_owned(),
            ..self.options.cloned().unwrap_or_default()
        }
    }

    pub(super) fn limit<T: 'a>(self, response: Response<'a, T>) -> Response<'a, T> {
        let Some(timeout) = self.timeout else { return response };
        tokio::time::timeout(timeout, response)
            .map(|ended| ended.unwrap_or_else(|_| Err(ApiError::timed_out())))
            .boxed()
    }
}

fn found<T>(result: Result<T, ApiError>) -> Result<Option<T>, ApiError> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        other => other.map(Some),
    }
}
