//! Handles requests for resources: calls the verb for the path and method, and renders the response.

use crate::audit::Record;
use crate::body::{self, Chain, ResponseBody};
use crate::gzip;
use crate::negotiate::{self, Accepted, Encoding, Shape};
use crate::node_proxy;
use crate::path::ResourcePath;
use crate::plugin_streams::{self, PluginStreamHandler};
use crate::proxy::{self, Proxy};
use crate::render::{IncludeObject, View};
use crate::request::HttpRequest;
use crate::response::{StatusText, respond, status_response};
use crate::watch::{self, Watches};
use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use http::{Response, header};
use orlop_admission::context::RequestCx;
use orlop_admission::query::{WriteQuery, resource_version};
use orlop_admission::schema;
use orlop_admission::target::Target;
use orlop_apimachinery::{Object, Reason, Status};
use orlop_cacher::cache::WatchCache;
use orlop_cacher::status;
use orlop_registry::{Context, Resource, SCALE, SubresourceKind};
use orlop_rest::delete::{DeleteRequest, Deleted, gone_status};
use orlop_rest::dispatch::{Outcome, Rest, Write};
use orlop_rest::list_options::ListQuery;
use orlop_rest::read::{self, Page};
use orlop_rest::write::Written;
use orlop_rest::{decode, patch};
use serde_json::Value;
use std::sync::Arc;

/// Longer lists are rendered on a blocking thread, because a Table of all pods takes seconds.
const LONG_LIST: usize = 256;

/// Handles requests for the resources that this server serves itself.
pub(crate) struct ResourceHandler {
    pub(crate) cache: Arc<WatchCache>,
    pub(crate) rest: Arc<Rest>,
    pub(crate) watches: Arc<Watches>,
    pub(crate) proxy: Proxy,
    pub(crate) plugin_streams: PluginStreamHandler,
}

/// Everything that a handler needs.
struct Call<'a> {
    rest: &'a Rest,
    cache: &'a WatchCache,
    audit: Option<Arc<Record>>,
    cx: &'a RequestCx,
    target: Target<'a>,
    accepted: Accepted,
}

/// Handles an authorized request for a resource.
pub(crate) fn resource<'a>(
    handler: &'a ResourceHandler,
    cx: &'a RequestCx,
    request: HttpRequest,
    path: &'a ResourcePath,
    verb: &'static str,
) -> BoxFuture<'a, Result<Response<ResponseBody>, Status>> {
    Box::pin(dispatch(handler, cx, request, path, verb))
}

async fn dispatch(
    handler: &ResourceHandler,
    cx: &RequestCx,
    mut request: HttpRequest,
    path: &ResourcePath,
    verb: &'static str,
) -> Result<Response<ResponseBody>, Status> {
    let found = handler.cache.resources.find(&path.group, &path.version, &path.resource);
    let row = &found.ok_or_else(status::no_such_path)?;
    if let Some(deprecation) = row.custom.as_ref().and_then(|c| c.deprecation.as_ref()) {
        cx.warn(deprecation.as_str());
    }
    let namespace = if row.namespaced { path.namespace.as_str() } else { "" };
    if !row.namespaced && !path.namespace.is_empty() && row.gvr.resource != "namespaces" {
        return Err(status::no_such_path());
    }
    if row.namespaced && namespace.is_empty() && !path.name.is_empty() {
        return Err(status::no_such_path());
    }
    let subresource = match path.subresource.as_str() {
        "" => None,
        name => Some(row.subresource(name).ok_or_else(status::no_such_path)?),
    };
    if !path.rest.is_empty() && path.subresource != "proxy" {
        return Err(status::no_such_path());
    }
    let target = Target { row, namespace, name: &path.name, subresource };
    if let Some(SubresourceKind::NodeStream(stream)) = target.kind() {
        let verbs = subresource.map_or(&[][..], |s| s.verbs);
        if !verbs.contains(&verb) {
            return Err(status::method_not_allowed());
        }
        return node_proxy::stream(&handler.proxy, cx, request, &target, *stream).await;
    }
    if let Some(SubresourceKind::Proxy) = target.kind() {
        // All methods are proxied, because only the backend knows which ones it supports.
        return proxy::answer(&handler.proxy, cx, request, &target, &path.rest).await;
    }
    if let Some(SubresourceKind::PluginStream(stream)) = target.kind() {
        return plugin_streams::stream(&handler.plugin_streams, &request, &target, *stream).await;
    }
    if verb == "create" && subresource.is_none() && row.custom.as_ref().is_some_and(|c| c.terminating) {
        return Err(status::definition_terminating(&row.gvr));
    }
    let allowed = subresource.map_or(row.verbs, |s| s.verbs);
    let single = matches!(verb, "get" | "update" | "patch" | "delete");
    if !allowed.contains(&verb) || (single && path.name.is_empty()) {
        return Err(status::method_not_allowed());
    }
    let has_protobuf = schema::has_protobuf(&subresource.map_or_else(|| row.gvk(), |sub| row.body_of(sub)));
    let accepted = negotiate::accept(request.header(header::ACCEPT), verb == "watch", has_protobuf)?;
    let accepted = Accepted { unset_fields: !negotiate::is_orlop(&cx.agent), ..accepted };
    let call = Call {
        rest: &handler.rest,
        cache: &handler.cache,
        audit: request.audit.clone(),
        cx,
        target,
        accepted,
    };
    match verb {
        "get" => call.get(&request).await,
        "list" => call.list(&request).await,
        "watch" => watch::answer(&handler.watches, cx, &target, accepted, &mut request).await,
        "create" => {
            let is_named = subresource.is_none() && !path.name.is_empty();
            if is_named || (row.namespaced && namespace.is_empty()) {
                return Err(status::method_not_allowed());
            }
            call.write(&mut request, verb).await
        }
        "update" | "patch" => call.write(&mut request, verb).await,
        "delete" => call.delete(&mut request).await,
        "deletecollection" => call.delete_collection(&mut request).await,
        _ => Err(status::method_not_allowed()),
    }
}

impl Call<'_> {
    fn view<'v>(&'v self, request: &HttpRequest, row: &'v Resource) -> Result<View<'v>, Status> {
        let include = IncludeObject::parse(request.query.get("includeObject"))?;
        Ok(View { row, accepted: self.accepted, include, context: self.cx.context() })
    }

    /// Records the response in the audit log, as JSON regardless of the requested encoding.
    fn audit_response(&self, mut view: View<'_>, render: impl FnOnce(&View<'_>) -> Result<Chain, Status>) {
        if let Some(record) = &self.audit {
            view.accepted.encoding = Encoding::Json;
            record.answer(|| render(&view).ok().map(Chain::into_bytes));
        }
    }

    fn answer(&self, request: &HttpRequest, code: u16, chain: Chain) -> Response<ResponseBody> {
        if chain.remaining() < gzip::MIN_BYTES || !gzip::is_accepted(&request.headers) {
            return respond(code, self.accepted.content_type(), body::whole(chain));
        }
        self.answer_compressed(code, gzip::body(chain))
    }

    fn answer_compressed(&self, code: u16, body: ResponseBody) -> Response<ResponseBody> {
        let mut response = respond(code, self.accepted.content_type(), body);
        response.headers_mut().insert(header::CONTENT_ENCODING, header::HeaderValue::from_static("gzip"));
        response.headers_mut().append(header::VARY, header::ACCEPT_ENCODING.into());
        response
    }

    /// Renders an object of the resource's own kind.
    fn show(
        &self,
        request: &HttpRequest,
        object: &Object,
        code: u16,
    ) -> Result<Response<ResponseBody>, Status> {
        let view = self.view(request, self.target.row)?;
        self.audit_response(view, |view| view.object(object));
        let chain = view.object(object)?;
        Ok(self.answer(request, code, chain))
    }

    /// Renders an object that is not stored, such as a review. It has no Table form.
    fn show_plain(
        &self,
        request: &HttpRequest,
        object: &Object,
        code: u16,
    ) -> Result<Response<ResponseBody>, Status> {
        match self.accepted.shape {
            Shape::Table(_) => Err(status::no_table(&self.target.row.gvr)),
            Shape::Object | Shape::Partial(_) => self.show(request, object, code),
        }
    }

    fn show_scale(
        &self,
        request: &HttpRequest,
        scale: &Object,
        code: u16,
    ) -> Result<Response<ResponseBody>, Status> {
        let view = self.view(request, &SCALE)?;
        self.audit_response(view, |view| view.object(scale));
        let chain = view.object(scale)?;
        Ok(self.answer(request, code, chain))
    }

    async fn get(&self, request: &HttpRequest) -> Result<Response<ResponseBody>, Status> {
        let version = resource_version(request.query.get("resourceVersion"))?;
        match self.target.kind() {
            None | Some(SubresourceKind::Status | SubresourceKind::Part(_)) => {
                let object = self.rest.reader.get(&self.target, version).await?;
                self.show(request, &object, 200)
            }
            Some(SubresourceKind::Scale(paths)) => {
                let scale = self.rest.reader.get_scale(&self.target, paths, version).await?;
                self.show_scale(request, &scale, 200)
            }
            Some(_) => Err(status::method_not_allowed()),
        }
    }

    async fn list(&self, request: &HttpRequest) -> Result<Response<ResponseBody>, Status> {
        let query = ListQuery { peer_view: self.cx.peer_view, ..ListQuery::from_query(&request.query)? };
        let page = match self.rest.reader.list(&self.target, &query).await {
            Err(status) if status.is(Reason::Expired) && !query.continue_token.is_empty() => {
                return Ok(continue_expired(&status, &query.continue_token));
            }
            other => other?,
        };
        self.show_list(request, page).await
    }

    async fn show_list(&self, request: &HttpRequest, page: Page) -> Result<Response<ResponseBody>, Status> {
        let view = self.view(request, self.target.row)?;
        self.audit_response(view, |view| view.list(&page));
        if view.is_plain_json() && is_large(&page) {
            let pieces = view.list_in_pieces(page);
            return Ok(if gzip::is_accepted(&request.headers) {
                self.answer_compressed(200, gzip::stream(pieces))
            } else {
                respond(200, self.accepted.content_type(), body::incremental(pieces.map(Ok)))
            });
        }
        let chain = if page.items.len() <= LONG_LIST {
            view.list(&page)?
        } else {
            let (row, user) = (self.target.row.clone(), self.cx.user.clone());
            let View { accepted, include, context: Context { now, random, .. }, .. } = view;
            let render = move || {
                View { row: &row, accepted, include, context: Context { now, user: &user, random } }
                    .list(&page)
            };
            tokio::task::spawn_blocking(render).await.map_err(|e| Status::internal(e.to_string()))??
        };
        Ok(self.answer(request, 200, chain))
    }

    async fn write(&self, request: &mut HttpRequest, verb: &str) -> Result<Response<ResponseBody>, Status> {
        let content_type = request.header(header::CONTENT_TYPE).map(str::to_owned);
        let content_type = content_type.as_deref();
        let (query, outcome);
        if verb == "patch" {
            query = WriteQuery::from_query(&request.query, "PatchOptions")?;
            let kind = patch::patch_type(content_type)?;
            let write = Write::Patch(kind, &request.body().await?);
            outcome = self.store(write, &query).await?;
        } else {
            let is_new = verb == "create";
            let options = if is_new { "CreateOptions" } else { "UpdateOptions" };
            query = WriteQuery::from_query(&request.query, options)?;
            let format = decode::format(content_type)?;
            let body = request.body().await?;
            let write = if is_new { Write::Create(format, &body) } else { Write::Update(format, &body) };
            outcome = self.store(write, &query).await?;
        }
        match outcome {
            Outcome::Stored(Written { object, created }) => {
                self.show(request, &object, if created { 201 } else { 200 })
            }
            Outcome::Scaled(scale) => self.show_scale(request, &scale, 200),
            Outcome::Answered(object) => self.show_plain(request, &object, 201),
            Outcome::Done(status) => Ok(status_response(&status)),
        }
    }

    async fn store(&self, write: Write<'_>, query: &WriteQuery) -> Result<Outcome, Status> {
        if let Some(record) = &self.audit {
            record.sent(write);
        }
        self.rest.write(self.cx, &self.target, write, query).await
    }

    async fn delete_request(&self, request: &mut HttpRequest) -> Result<DeleteRequest, Status> {
        let content_type = request.header(header::CONTENT_TYPE).map(str::to_owned);
        let bytes = request.body().await?;
        if bytes.is_empty() {
            return DeleteRequest::parse(None, &request.query);
        }
        let format = decode::format(content_type.as_deref())?;
        let value = decode::delete_options(self.cx, format, &bytes).await?;
        if let Some(record) = &self.audit {
            record.sent_options(&value);
        }
        DeleteRequest::parse(Some(&value), &request.query)
    }

    async fn delete(&self, request: &mut HttpRequest) -> Result<Response<ResponseBody>, Status> {
        let options = self.delete_request(request).await?;
        match self.rest.writer.delete(self.cx, &self.target, &options).await? {
            Deleted::Gone(object) if self.target.row.strategy.return_deleted_object() => {
                self.show(request, &object, 200)
            }
            Deleted::Gone(object) => Ok(status_response(&gone_status(&self.target, &object))),
            Deleted::Pending(object) => self.show(request, &object, 200),
        }
    }

    async fn delete_collection(&self, request: &mut HttpRequest) -> Result<Response<ResponseBody>, Status> {
        let query = ListQuery::from_query(&request.query)?;
        let options = self.delete_request(request).await?;
        if self.target.row.namespaced && self.target.namespace.is_empty() {
            return Err(status::method_not_allowed());
        }
        let items = self.rest.writer.delete_collection(self.cx, &self.target, &options, &query).await?;
        let revision = self.cache.revision();
        let page = Page { items, revision, continue_token: String::new(), remaining: None };
        self.show_list(request, page).await
    }
}

/// Whether the objects of a page are large enough to be compressed, and to be sent in pieces.
fn is_large(page: &Page) -> bool {
    let mut bytes = 0;
    page.items.iter().any(|item| {
        bytes += item.size();
        bytes >= gzip::MIN_BYTES
    })
}

/// Builds an error response whose metadata has a continue token for the rest of the list.
fn continue_expired(status: &Status, token: &str) -> Response<ResponseBody> {
    let mut response = status_response(status);
    let value = serde_json::from_slice::<Value>(&status.to_json()).ok().zip(read::renewed(token));
    if let Some((mut value, token)) = value {
        value["metadata"]["continue"] = token.into();
        let text = Bytes::from(value.to_string());
        response.extensions_mut().insert(StatusText(text.clone()));
        body::replace(&mut response, body::full(text));
    }
    response
}
