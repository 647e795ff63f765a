//! From what a client sends to what the machine does: the one way to write, for HTTP and the loopback.

use crate::admit::options;
use crate::binding::Binding;
use crate::core::{Core, RequestCx, Target};
use crate::decode::{self, Format};
use crate::metadata;
use crate::query::WriteQuery;
use crate::schema::Kind;
use crate::status;
use crate::subresources::ScaleInput;
use crate::write::Written;
use bytes::Bytes;
use orlop_apimachinery::{Gvk, Object, Status};
use orlop_client::PatchType;
use orlop_client::admission::Operation;
use orlop_registry::{Backing, Resource, SubresourceKind, find};
use serde_json::Value;
use std::sync::Arc;

/// What is asked of a target, with the body as it was sent.
#[derive(Clone, Copy)]
pub(crate) enum Write<'a> {
    /// POST
    Create(Format, &'a Bytes),
    /// PUT
    Update(Format, &'a Bytes),
    /// PATCH
    Patch(PatchType, &'a Bytes),
}

/// What became of it.
pub(crate) enum Outcome {
    /// The object, or a part of it, is stored.
    Stored(Written),
    /// The scale of the object is.
    Scaled(Arc<Object>),
    /// Nothing is; this is the answer: a review, a token.
    Answered(Arc<Object>),
    /// It is done: a binding, an eviction.
    Done(Status),
}

impl Core {
    /// Writes what a body says.
    ///
    /// # Errors
    /// 400, 403, 404, 405, 409, 413, 415, 422, 429, 503 in upstream's words.
    pub(crate) async fn write(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        write: Write<'_>,
        query: &WriteQuery,
    ) -> Result<Outcome, Status> {
        if let Some(record) = &cx.audit {
            record.sent(write);
        }
        match write {
            Write::Create(format, body) => match (target.kind(), &target.row.backing) {
                (None, Backing::Stored(_)) if target.name.is_empty() => {
                    self.post(cx, target, format, body, query).await.map(Outcome::Stored)
                }
                (kind, backing) => {
                    let body_kind = target.subresource.map(|sub| target.row.body_of(sub));
                    let mut body = self.read(cx, target, body_kind, format, body, query).await?;
                    if cx.is_internal {
                        name(&mut body, target.name)?;
                    }
                    self.create_other(cx, target, (kind, backing), body, query).await
                }
            },
            Write::Update(format, body) => match target.kind() {
                Some(SubresourceKind::Scale(paths)) => {
                    let gvk = target.subresource.map(|sub| target.row.body_of(sub));
                    let scale = self.read_named(cx, target, gvk, format, body, query).await?;
                    let scale = ScaleInput::Whole(&scale);
                    self.write_scale(cx, target, paths, scale, query).await.map(Outcome::Scaled)
                }
                Some(SubresourceKind::Finalize) => {
                    let body = self.read_named(cx, target, None, format, body, query).await?;
                    self.finalize(cx, target, &body, query).await.map(Outcome::Stored)
                }
                None | Some(SubresourceKind::Status | SubresourceKind::Part(_)) => {
                    let body = self.read_named(cx, target, None, format, body, query).await?;
                    self.replace(cx, target, body, query).await.map(Outcome::Stored)
                }
                Some(_) => Err(status::method_not_allowed()),
            },
            Write::Patch(kind, body) => match target.kind() {
                Some(SubresourceKind::Scale(paths)) => {
                    let patch = ScaleInput::Patch(kind, body);
                    self.write_scale(cx, target, paths, patch, query).await.map(Outcome::Scaled)
                }
                None | Some(SubresourceKind::Status | SubresourceKind::Part(_)) => {
                    self.patch(cx, target, kind, body, query).await.map(Outcome::Stored)
                }
                Some(_) => Err(status::method_not_allowed()),
            },
        }
    }

    /// The object in a body: of this kind, or of the row's own.
    async fn read(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        gvk: Option<Gvk>,
        format: Format,
        body: &Bytes,
        query: &WriteQuery,
    ) -> Result<Value, Status> {
        let row: &Resource = target.row;
        let kind = gvk.map_or_else(|| Kind::from(row), Kind::from);
        decode::object(cx, kind, format, body, query.field_validation).await
    }

    /// The same of what replaces an object. The parts of this process address it, and may leave out its name; a body without
    /// metadata is a mistake even so.
    async fn read_named(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        gvk: Option<Gvk>,
        format: Format,
        body: &Bytes,
        query: &WriteQuery,
    ) -> Result<Value, Status> {
        let mut object = self.read(cx, target, gvk, format, body, query).await?;
        if cx.is_internal && object.get("metadata").is_some() {
            name(&mut object, target.name)?;
        }
        Ok(object)
    }

    /// POST of something else than an unnamed object.
    async fn create_other(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        what: (Option<&SubresourceKind>, &Backing),
        body: Value,
        query: &WriteQuery,
    ) -> Result<Outcome, Status> {
        match what {
            (None, Backing::Stored(_)) => {
                let unnamed = Target { name: "", ..*target };
                self.create(cx, &unnamed, body, query).await.map(Outcome::Stored)
            }
            (None, Backing::Review(review)) => {
                self.review(cx, target, *review, body).await.map(Outcome::Answered)
            }
            (None, Backing::PodBinding) => {
                let pods = find("", "v1", "pods").ok_or_else(status::no_such_path)?;
                let name = metadata::text(&body, "name");
                let pod = Target { row: pods, name, subresource: pods.subresource("binding"), ..*target };
                self.bind(cx, &pod, &Binding::read(&pod, &body)?, query).await.map(Outcome::Done)
            }
            (Some(SubresourceKind::Binding), _) => {
                metadata::must_be_named(&body, target.name)?;
                self.bind(cx, target, &Binding::read(target, &body)?, query).await.map(Outcome::Done)
            }
            (Some(SubresourceKind::Eviction), _) => {
                metadata::must_be_named(&body, target.name)?;
                let body = self.admit_body(cx, target, body, query).await?;
                self.evict(cx, target, &body, query.dry_run).await.map(Outcome::Done)
            }
            (Some(SubresourceKind::Token), _) => {
                let body = self.admit_body(cx, target, body, query).await?;
                self.issue_token(cx, target, body, query).await.map(Outcome::Answered)
            }
            (Some(_), _) | (None, Backing::Usage | Backing::Components) => Err(status::method_not_allowed()),
        }
    }

    async fn admit_body(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        body: Value,
        query: &WriteQuery,
    ) -> Result<Value, Status> {
        let options = || (options(Operation::Create, query), query.dry_run);
        let admitted = self.admit_request(cx, target, Operation::Create, Some(body), None, options).await?;
        Ok(admitted.unwrap_or_default())
    }
}

/// Gives an object the name that its URL has, where it has none.
fn name(object: &mut Value, name: &str) -> Result<(), Status> {
    if !name.is_empty() {
        metadata::of(object)?.entry("name").or_insert_with(|| name.into());
    }
    Ok(())
}
