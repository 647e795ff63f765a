//! Audits in-process requests in the same way as HTTPS requests.

use super::{LoopbackClient, attributes};
use crate::audit::{Event, Record};
use crate::body::Chain;
use crate::negotiate::Accepted;
use crate::render::{IncludeObject, View};
use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use orlop_admission::context::new_uid;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{
    ApiClient, ApiError, ApiResource, DeleteOptions, ListOptions, ObjectList, PatchType, ResourceRef,
    WatchOptions, WatchStream, WriteOptions,
};
use orlop_rest::read::Page;
use std::sync::Arc;

pub(super) struct Audited(pub(super) LoopbackClient);

/// One audited request.
struct AuditedRequest {
    client: LoopbackClient,
    /// `None` if the policy does not log the request.
    record: Option<Arc<Record>>,
}

fn uri(at: &ResourceRef<'_>) -> String {
    let root = if at.gvr.group.is_empty() { "/api" } else { "/apis" };
    let mut uri = format!("{root}/{}", at.gvr.api_version());
    if !at.namespace.is_empty() {
        uri = format!("{uri}/namespaces/{}", at.namespace);
    }
    uri = format!("{uri}/{}", at.gvr.resource);
    for part in [at.name, at.subresource].into_iter().filter(|part| !part.is_empty()) {
        uri = format!("{uri}/{part}");
    }
    uri
}

impl Audited {
    async fn begin(&self, verb: &str, at: ResourceRef<'_>, query: &str) -> AuditedRequest {
        let client = self.0.clone();
        let auditor = client.api.auditor.clone();
        let Some(auditor) = auditor else { return AuditedRequest { client, record: None } };
        let attributes = attributes(&at, verb);
        let user_agent = format!("orlop/{}", client.cx().agent);
        let event = Event { user_agent, ..Event::new(&new_uid(), uri(&at) + query) };
        let record = Record::new(auditor, event, verb == "watch");
        record.begin(Some(&client.user), &attributes).await;
        let record = Some(record).filter(|record| record.is_logged());
        AuditedRequest { client: LoopbackClient { audit: record.clone(), ..client }, record }
    }
}

impl AuditedRequest {
    /// Records the result of the request. `json` renders the response object.
    fn ended<T>(
        &self,
        result: Result<T, ApiError>,
        code: u16,
        json: impl FnOnce(&T) -> Option<Bytes>,
    ) -> Result<T, ApiError> {
        let Some(record) = &self.record else { return result };
        match &result {
            Ok(done) => {
                record.answer(|| json(done));
                record.answered(code, None);
            }
            Err(ApiError::Status(status)) => record.answered(status.code, Some(&status.to_json())),
            Err(ApiError::Transport { .. } | ApiError::Decode(_)) => record.answered(503, None),
        }
        result
    }

    fn list(&self, gvr: &Gvr, list: &ObjectList) -> Option<Bytes> {
        let (row, cx) = (self.client.row(gvr).ok()?, self.client.cx());
        let view =
            View { row: &row, accepted: Accepted::JSON, include: IncludeObject::None, context: cx.context() };
        let (items, revision) = (list.items.clone(), list.resource_version);
        let page = Page { items, revision, continue_token: String::new(), remaining: None };
        view.list(&page).ok().map(Chain::into_bytes)
    }
}

fn text(object: &Arc<Object>) -> Option<Bytes> {
    Some(object.bytes())
}

#[async_trait]
impl ApiClient for Audited {
    fn prefers_watch_list(&self) -> bool {
        self.0.prefers_watch_list()
    }

    async fn resources(&self) -> Result<Vec<ApiResource>, ApiError> {
        self.0.resources().await
    }

    async fn get(&self, at: ResourceRef<'_>) -> Result<Arc<Object>, ApiError> {
        let request = self.begin("get", at, "").await;
        let found = request.client.get(at).await;
        request.ended(found, 200, text)
    }

    /// This request goes through the server's own port and is audited there.
    async fn query(&self, at: ResourceRef<'_>, parameters: &[(&str, &str)]) -> Result<Bytes, ApiError> {
        self.0.query(at, parameters).await
    }

    async fn list(&self, gvr: &Gvr, options: &ListOptions) -> Result<ObjectList, ApiError> {
        let request = self.begin("list", ResourceRef::new(gvr, &options.namespace, ""), "").await;
        let found = request.client.list(gvr, options).await;
        request.ended(found, 200, |list| request.list(gvr, list))
    }

    async fn watch(&self, gvr: &Gvr, options: &WatchOptions) -> Result<WatchStream, ApiError> {
        let at = ResourceRef::new(gvr, &options.namespace, "");
        let request = self.begin("watch", at, "?watch=true").await;
        let events = request.client.watch(gvr, options).await;
        let events = request.ended(events, 200, |_| None)?;
        let Some(record) = request.record.clone() else { return Ok(events) };
        let held = move |event| {
            let _open = &record;
            event
        };
        Ok(events.map(held).boxed())
    }

    async fn create(
        &self,
        at: ResourceRef<'_>,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        let request = self.begin("create", at, "").await;
        let made = request.client.create(at, body, options).await;
        request.ended(made, 201, text)
    }

    async fn bind(&self, at: ResourceRef<'_>, uid: &str, node: &str) -> Result<(), ApiError> {
        let request = self.begin("create", at.subresource("binding"), "").await;
        let bound = request.client.bind(at, uid, node).await;
        request.ended(bound, 201, |()| None)
    }

    async fn update(
        &self,
        at: ResourceRef<'_>,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        let request = self.begin("update", at, "").await;
        let done = request.client.update(at, body, options).await;
        request.ended(done, 200, text)
    }

    async fn patch(
        &self,
        at: ResourceRef<'_>,
        patch: PatchType,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        let request = self.begin("patch", at, "").await;
        let done = request.client.patch(at, patch, body, options).await;
        request.ended(done, 200, text)
    }

    async fn delete(&self, at: ResourceRef<'_>, options: &DeleteOptions) -> Result<(), ApiError> {
        let request = self.begin("delete", at, "").await;
        let done = request.client.delete(at, options).await;
        request.ended(done, 200, |()| None)
    }
}
