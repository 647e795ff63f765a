//! The single entry point for writes, shared by HTTP and the loopback client.

use crate::builtin::components::Components;
use crate::builtin::namespaces::finalize;
use crate::builtin::pods::PodHooks;
use crate::builtin::pods::binding::{Binding, Bindings};
use crate::builtin::pods::eviction::Evictions;
use crate::builtin::queues::JobHooks;
use crate::builtin::resource_claims::ResourceClaimHooks;
use crate::builtin::resource_quotas::ResourceQuotaHooks;
use crate::builtin::reviews::Reviews;
use crate::builtin::secrets::SecretHooks;
use crate::builtin::service_accounts::TokenRequests;
use crate::builtin::services::ServiceHooks;
use crate::builtin::services::allocator::ServiceAllocator;
use crate::decode::{self, Format};
use crate::hooks::HookTable;
use crate::policy_fence::{FenceHooks, PolicyFence};
use crate::read::{ComputedResource, Reader};
use crate::scale::ScaleInput;
use crate::transaction::Transactions;
use crate::write::{TemplateCache, Writer, Written};
use bytes::Bytes;
use orlop_admission::chain::{AdmissionChain, options};
use orlop_admission::context::RequestCx;
use orlop_admission::conversion::Converter;
use orlop_admission::metadata;
use orlop_admission::query::WriteQuery;
use orlop_admission::quota::Quotas;
use orlop_admission::schema::Kind;
use orlop_admission::target::Target;
use orlop_apimachinery::{Gvk, Object, Status};
use orlop_auth::authn::Authenticator;
use orlop_auth::authz::UnionAuthorizer;
use orlop_cacher::cache::WatchCache;
use orlop_cacher::status;
use orlop_client::PatchType;
use orlop_client::admission::Operation;
use orlop_pki::token::TokenIssuer;
use orlop_registry::{Backing, Resource, SubresourceKind};
use orlop_store::Store;
use orlop_types::resources::{
    JOBS, PLUGIN_POLICIES, PLUGINS, PODS, RESOURCE_CLAIMS, RESOURCE_QUOTAS, SECRETS, SERVICES,
};
use serde_json::Value;
use std::sync::Arc;

/// A write request, with its body as it was sent.
#[derive(Clone, Copy)]
pub enum Write<'a> {
    /// POST
    Create(Format, &'a Bytes),
    /// PUT
    Update(Format, &'a Bytes),
    /// PATCH
    Patch(PatchType, &'a Bytes),
}

/// The result of a write.
pub enum Outcome {
    /// The object or one of its subresources was stored.
    Stored(Written),
    /// The object's scale was stored.
    Scaled(Arc<Object>),
    /// Nothing was stored. This is the response, such as a review or a token.
    Answered(Arc<Object>),
    /// An action such as a binding or an eviction was completed.
    Done(Status),
}

/// The dependencies of [`Rest`].
pub struct RestParts {
    pub store: Arc<dyn Store>,
    pub cache: Arc<WatchCache>,
    pub converter: Arc<Converter>,
    pub admission: Arc<AdmissionChain>,
    pub authenticator: Arc<Authenticator>,
    pub authorizer: Arc<UnionAuthorizer>,
    pub tokens: Arc<TokenIssuer>,
    pub services: ServiceAllocator,
    /// Serves `metrics.k8s.io`.
    pub usage: Box<dyn ComputedResource>,
    /// Whether a watch from an old revision may load the missing changes from the store.
    pub recall_history: bool,
}

/// Routes a write to the handler of its resource or subresource.
pub struct Rest {
    pub reader: Arc<Reader>,
    pub writer: Arc<Writer>,
    pub bindings: Bindings,
    evictions: Evictions,
    token_requests: TokenRequests,
    reviews: Reviews,
}

impl Rest {
    /// Builds the generic reader and writer, and connects the built-in types to them.
    pub fn new(parts: RestParts) -> Self {
        let RestParts { store, cache, converter, admission, authenticator, authorizer, tokens, .. } = parts;
        let reader = Arc::new(Reader {
            cache: cache.clone(),
            store: store.clone(),
            converter: converter.clone(),
            usage: parts.usage,
            components: Box::new(Components { cache: cache.clone(), store: store.clone() }),
            recall_history: parts.recall_history,
        });
        let quotas = Arc::new(Quotas::new(cache.clone()));
        let services = ServiceHooks { allocator: parts.services, authorizer: authorizer.clone() };
        let secrets =
            SecretHooks { reader: reader.clone(), authorizer: authorizer.clone(), tokens: tokens.clone() };
        let claims = ResourceClaimHooks::new(cache.clone(), &quotas);
        let hooks = Arc::new(HookTable(vec![
            (PODS.clone(), Box::new(PodHooks)),
            (RESOURCE_QUOTAS.clone(), Box::new(ResourceQuotaHooks(quotas.clone()))),
            (SECRETS.clone(), Box::new(secrets)),
            (SERVICES.clone(), Box::new(services)),
            (JOBS.clone(), Box::new(JobHooks)),
            (RESOURCE_CLAIMS.clone(), Box::new(claims)),
            (PLUGINS.clone(), Box::new(FenceHooks::Plugin)),
            (PLUGIN_POLICIES.clone(), Box::new(FenceHooks::PluginPolicy)),
        ]));
        let transactions = Arc::new(Transactions {
            store,
            cache: cache.clone(),
            converter: converter.clone(),
            quotas: quotas.clone(),
            hooks: hooks.clone(),
            fence: PolicyFence::new(admission.clone()),
        });
        let writer = Arc::new(Writer {
            cache: cache.clone(),
            reader: reader.clone(),
            converter,
            admission: admission.clone(),
            quotas,
            hooks,
            authorizer: authorizer.clone(),
            templates: TemplateCache::default(),
            transactions: transactions.clone(),
        });
        Self {
            bindings: Bindings { cache: cache.clone(), admission, transactions },
            evictions: Evictions { cache: cache.clone(), reader: reader.clone(), writer: writer.clone() },
            token_requests: TokenRequests { cache, reader: reader.clone(), tokens },
            reviews: Reviews { authenticator, authorizer },
            reader,
            writer,
        }
    }

    /// Performs a write request.
    ///
    /// # Errors
    /// 400, 403, 404, 405, 409, 413, 415, 422, 429 or 503 with upstream's message.
    pub async fn write(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        write: Write<'_>,
        query: &WriteQuery,
    ) -> Result<Outcome, Status> {
        let fence = &self.writer.transactions.fence;
        fence.repeat(cx, || fence.pinned(cx, || self.route(cx, target, write, query))).await
    }

    async fn route(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        write: Write<'_>,
        query: &WriteQuery,
    ) -> Result<Outcome, Status> {
        match write {
            Write::Create(format, body) => match (target.kind(), &target.row.backing) {
                (None, Backing::Stored(_)) if target.name.is_empty() => {
                    self.writer.post(cx, target, format, body, query).await.map(Outcome::Stored)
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
                    self.writer.write_scale(cx, target, paths, scale, query).await.map(Outcome::Scaled)
                }
                Some(SubresourceKind::Finalize) => {
                    let body = self.read_named(cx, target, None, format, body, query).await?;
                    finalize(&self.writer, cx, target, &body, query).await.map(Outcome::Stored)
                }
                None | Some(SubresourceKind::Status | SubresourceKind::Part(_)) => {
                    let body = self.read_named(cx, target, None, format, body, query).await?;
                    self.writer.replace(cx, target, body, query).await.map(Outcome::Stored)
                }
                Some(_) => Err(status::method_not_allowed()),
            },
            Write::Patch(kind, body) => match target.kind() {
                Some(SubresourceKind::Scale(paths)) => {
                    let patch = ScaleInput::Patch(kind, body);
                    self.writer.write_scale(cx, target, paths, patch, query).await.map(Outcome::Scaled)
                }
                None | Some(SubresourceKind::Status | SubresourceKind::Part(_)) => {
                    self.writer.patch(cx, target, kind, body, query).await.map(Outcome::Stored)
                }
                Some(_) => Err(status::method_not_allowed()),
            },
        }
    }

    /// Decodes a body as the given kind, or by default as the resource's kind.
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

    /// Decodes the body of an update. In-process clients may omit the name, because the target has it. A body without
    /// metadata is still an error.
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

    /// Handles a POST that does not create an object in a collection.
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
                self.writer.create(cx, &unnamed, body, query).await.map(Outcome::Stored)
            }
            (None, Backing::Review(review)) => {
                self.reviews.review(cx, target, *review, body).await.map(Outcome::Answered)
            }
            (None, Backing::PodBinding) => {
                // Admission sees the request as `bindings` here, and then as `pods/binding`.
                let name = metadata::text(&body, "name").to_owned();
                let body = self.admit_body(cx, &Target { name: &name, ..*target }, body, query).await?;
                self.bindings.create(cx, target, &body, query).await.map(Outcome::Done)
            }
            (Some(SubresourceKind::Binding), _) => {
                metadata::check_name_matches_url(&body, target.name)?;
                self.bindings.bind(cx, target, &Binding::read(target, &body)?, query).await.map(Outcome::Done)
            }
            (Some(SubresourceKind::Eviction), _) => {
                metadata::check_name_matches_url(&body, target.name)?;
                let body = self.admit_body(cx, target, body, query).await?;
                self.evictions.evict(cx, target, &body, query.dry_run).await.map(Outcome::Done)
            }
            (Some(SubresourceKind::Token), _) => {
                let body = self.admit_body(cx, target, body, query).await?;
                self.token_requests.issue_token(cx, target, body, query).await.map(Outcome::Answered)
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
        let admitted = self
            .writer
            .admission
            .admit_request(cx, target, Operation::Create, Some(body), None, options)
            .await?;
        Ok(admitted.unwrap_or_default())
    }
}

/// Sets an object's name from the URL if it has none.
fn name(object: &mut Value, name: &str) -> Result<(), Status> {
    if !name.is_empty() {
        metadata::of(object)?.entry("name").or_insert_with(|| name.into());
    }
    Ok(())
}
