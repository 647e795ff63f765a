//! Requests for resources: from path and method to the machine, and back to a response.

use crate::body::{self, Chain, ResponseBody};
use crate::core::{Core, RequestCx, Target};
use crate::decode;
use crate::delete::{DeleteRequest, Deleted, gone_status};
use crate::dispatch::{Outcome, Write};
use crate::gzip;
use crate::http::{HttpRequest, StatusText, respond, status_response};
use crate::managed::WriteKind;
use crate::metadata;
use crate::negotiate::{self, Accepted, Encoding, Shape};
use crate::node_proxy;
use crate::patch;
use crate::path::ResourcePath;
use crate::plugin_streams;
use crate::proxy;
use crate::query::{ListQuery, WriteQuery, resource_version};
use crate::read::{self, Page};
use crate::render::{IncludeObject, View};
use crate::schema;
use crate::status;
use crate::subresources::is_readable;
use crate::watch;
use crate::write::{Part, Wish, Written, part_of};
use bytes::Buf;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Response, header};
use orlop_apimachinery::{Cause, Object, Reason, Status};
use orlop_client::admission::Operation;
use orlop_registry::{Context, Resource, SCALE, SubresourceKind};
use serde_json::Value;
use std::sync::Arc;

/// A list of more objects is written on a thread that serves no requests: a Table of all pods takes seconds.
const LONG_LIST: usize = 256;

/// Everything that a handler needs.
struct Call<'a> {
    core: &'a Arc<Core>,
    cx: &'a RequestCx,
    target: Target<'a>,
    accepted: Accepted,
}

/// Answers a request for a resource; it is authorized already.
pub(crate) fn resource<'a>(
    core: &'a Arc<Core>,
    cx: &'a RequestCx,
    request: HttpRequest,
    path: &'a ResourcePath,
    verb: &'static str,
) -> BoxFuture<'a, Result<Response<ResponseBody>, Status>> {
    Box::pin(dispatch(core, cx, request, path, verb))
}

async fn dispatch(
    core: &Arc<Core>,
    cx: &RequestCx,
    mut request: HttpRequest,
    path: &ResourcePath,
    verb: &'static str,
) -> Result<Response<ResponseBody>, Status> {
    let found = core.cache.resources.find(&path.group, &path.version, &path.resource);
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
        return node_proxy::stream(core, cx, request, &target, *stream).await;
    }
    if let Some(SubresourceKind::Proxy) = target.kind() {
        // Whatever the method: the server behind it knows what it offers.
        return proxy::answer(core, cx, request, &target, &path.rest).await;
    }
    if let Some(SubresourceKind::PluginStream(stream)) = target.kind() {
        return plugin_streams::stream(core, &request, &target, *stream).await;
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
    let call = Call { core, cx, target, accepted };
    match verb {
        "get" => call.get(&request).await,
        "list" => call.list(&request).await,
        "watch" => watch::answer(core, cx, &target, accepted, &mut request).await,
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

    /// Has the audit log tell the answer, as JSON whatever the client likes.
    fn tell(&self, mut view: View<'_>, render: impl FnOnce(&View<'_>) -> Result<Chain, Status>) {
        if let Some(record) = &self.cx.audit {
            view.accepted.encoding = Encoding::Json;
            record.answer(|| render(&view).ok().map(Chain::into_bytes));
        }
    }

    fn answer(&self, request: &HttpRequest, code: u16, chain: Chain) -> Response<ResponseBody> {
        if chain.remaining() < gzip::LEAST || !gzip::is_accepted(&request.headers) {
            return respond(code, self.accepted.content_type(), body::whole(chain));
        }
        let mut response = respond(code, self.accepted.content_type(), gzip::body(chain));
        response.headers_mut().insert(header::CONTENT_ENCODING, header::HeaderValue::from_static("gzip"));
        response.headers_mut().append(header::VARY, header::ACCEPT_ENCODING.into());
        response
    }

    /// An object of the row's own kind.
    fn show(
        &self,
        request: &HttpRequest,
        object: &Object,
        code: u16,
    ) -> Result<Response<ResponseBody>, Status> {
        let view = self.view(request, self.target.row)?;
        self.tell(view, |view| view.object(object));
        let chain = view.object(object)?;
        Ok(self.answer(request, code, chain))
    }

    /// An object that only answers, such as a review: it has no Table.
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
        self.tell(view, |view| view.object(scale));
        let chain = view.object(scale)?;
        Ok(self.answer(request, code, chain))
    }

    async fn get(&self, request: &HttpRequest) -> Result<Response<ResponseBody>, Status> {
        let version = resource_version(request.query.get("resourceVersion"))?;
        match self.target.kind() {
            None | Some(SubresourceKind::Status | SubresourceKind::Part(_)) => {
                let object = self.core.get(&self.target, version).await?;
                self.show(request, &object, 200)
            }
            Some(SubresourceKind::Scale(paths)) => {
                let scale = self.core.get_scale(&self.target, paths, version).await?;
                self.show_scale(request, &scale, 200)
            }
            Some(kind) => {
                debug_assert!(!is_readable(kind));
                Err(status::method_not_allowed())
            }
        }
    }

    async fn list(&self, request: &HttpRequest) -> Result<Response<ResponseBody>, Status> {
        let query = ListQuery { peer_view: self.cx.peer_view, ..ListQuery::from_query(&request.query)? };
        let page = match self.core.list(&self.target, &query).await {
            Err(status) if status.is(Reason::Expired) && !query.continue_token.is_empty() => {
                return Ok(continue_expired(&status, &query.continue_token));
            }
            other => other?,
        };
        let view = self.view(request, self.target.row)?;
        self.tell(view, |view| view.list(&page));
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
            outcome = self.core.write(self.cx, &self.target, write, &query).await?;
        } else {
            let is_new = verb == "create";
            let options = if is_new { "CreateOptions" } else { "UpdateOptions" };
            query = WriteQuery::from_query(&request.query, options)?;
            let format = decode::format(content_type)?;
            let body = request.body().await?;
            let write = if is_new { Write::Create(format, &body) } else { Write::Update(format, &body) };
            outcome = self.core.write(self.cx, &self.target, write, &query).await?;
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

    async fn delete_request(&self, request: &mut HttpRequest) -> Result<DeleteRequest, Status> {
        let content_type = request.header(header::CONTENT_TYPE).map(str::to_owned);
        let bytes = request.body().await?;
        if bytes.is_empty() {
            return DeleteRequest::parse(None, &request.query);
        }
        let format = decode::format(content_type.as_deref())?;
        let value = decode::delete_options(self.cx, format, &bytes).await?;
        if let Some(record) = &self.cx.audit {
            record.sent_options(&value);
        }
        DeleteRequest::parse(Some(&value), &request.query)
    }

    async fn delete(&self, request: &mut HttpRequest) -> Result<Response<ResponseBody>, Status> {
        let options = self.delete_request(request).await?;
        match self.core.delete(self.cx, &self.target, &options).await? {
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
        let items = self.core.delete_collection(self.cx, &self.target, &options, &query).await?;
        let revision = self.core.cache.revision();
        let page = Page { items, revision, continue_token: String::new(), remaining: None };
        let view = self.view(request, self.target.row)?;
        self.tell(view, |view| view.list(&page));
        let chain = view.list(&page)?;
        Ok(self.answer(request, 200, chain))
    }
}

/// A refusal whose metadata has a token for the rest of the list.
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

/// For types of which no write may be blind: a PUT that does not say what it replaces.
fn must_name_revision(target: &Target<'_>) -> Status {
    let cause = Cause {
        reason: "FieldValueInvalid".to_owned(),
        message: "Invalid value: 0: must be specified for an update".to_owned(),
        field: "metadata.resourceVersion".to_owned(),
    };
    Status::invalid(&target.row.gvr.group, &target.row.kind, target.name, vec![cause])
}

impl Core {
    /// PUT of an object or its status.
    pub(crate) async fn replace(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        body: Value,
        query: &WriteQuery,
    ) -> Result<Written, Status> {
        let part = part_of(target);
        let creates = part == Part::Main && target.row.strategy.allow_create_on_update();
        let blind = metadata::text(&body, "resourceVersion").is_empty()
            && !target.row.strategy.allow_unconditional_update();
        let transform = |old: Option<&Value>| {
            if blind && old.is_some() {
                return Err(must_name_revision(target));
            }
            Ok(Wish { object: body.clone(), kind: WriteKind::Update })
        };
        self.update(cx, target, part, creates, query, &transform).await
    }

    /// Admission of a connection to a pod, Service or node, with what the client asks of it.
    pub(crate) async fn admit_connect(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        options: Value,
    ) -> Result<(), Status> {
        let none = || (Value::Null, false);
        self.admit_request(cx, target, Operation::Connect, Some(options), None, none).await.map(|_| ())
    }
}
