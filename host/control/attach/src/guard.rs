//! Keeps users from gaining permissions through plugins.
//!
//! - `policy`: makes kube-apiserver send their writes to [`Guard`], or deny them
//! - `plugins`: what the author of a Plugin or a PolicyException must hold
//! - `bindings`: what RBAC already gives a plugin
//! - `author`: asks the API server what the author holds
//!
//! Invariant: a write that cannot be checked is denied.

mod author;
mod bindings;
mod plugins;
mod policy;

pub use policy::{InstallError, install, maintain, restrict_to_administrators};
pub(crate) use policy::{is_in, webhook};

use crate::Installation;
use author::ReviewedAuthor;
use orlop_apimachinery::user::GROUP_PLUGINS;
use orlop_apimachinery::{Object, ObjectMeta, Status};
use orlop_client::admission::AdmissionRequest;
use orlop_client::authorization::Attributes;
use orlop_client::{ApiClient, ResourceRef};
use orlop_registry::Context;
use orlop_rest::builtin::plugin_chunks::ChunkQuota;
use orlop_rest::builtin::plugin_grants::Author;
use orlop_types::meta::v1::ListMeta;
use orlop_types::nullable;
use orlop_types::resources::PLUGIN_CHUNKS;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use tokio::sync::Semaphore;

const GROUP: &str = "orlop.dev";
/// The check of a Plugin lists all RoleBindings.
const MAX_CONCURRENT_CHECKS: usize = 2;
/// What a stored chunk counts as: etcd's default limit. Its real size is only known by downloading it.
const CHUNK_BYTES: usize = 3 << 19;

/// Validates the writes of users who are not cluster administrators.
pub struct Guard {
    client: Arc<dyn ApiClient>,
    host_user: String,
    chunks: ChunkQuota,
    checks: Semaphore,
    users: Mutex<HashMap<String, Weak<Semaphore>>>,
}

impl Guard {
    #[must_use]
    pub fn new(client: Arc<dyn ApiClient>, installation: &Installation) -> Self {
        Self {
            client,
            host_user: installation.user.clone(),
            chunks: ChunkQuota::default(),
            checks: Semaphore::new(MAX_CONCURRENT_CHECKS),
            users: Mutex::default(),
        }
    }

    /// Each user has one check at a time, so that nobody waits behind another user's backlog.
    fn queue(&self, user: &str) -> Arc<Semaphore> {
        let mut users = self.users.lock();
        users.retain(|_, queue| queue.strong_count() > 0);

        let queue = users.get(user).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(Semaphore::new(1)));
        users.insert(user.to_owned(), Arc::downgrade(&queue));
        queue
    }

    pub(crate) async fn check(&self, request: &AdmissionRequest) -> Result<(), Status> {
        // The webhook's conditions may still name the user of an earlier installation.
        if request.user.name == self.host_user {
            return Ok(());
        }

        let author = ReviewedAuthor::new(&*self.client, request);
        if request.user.in_group(GROUP_PLUGINS) {
            // Its roles can allow more than its manifest and its namespaces do.
            return Err(author.forbidden("a plugin may not write the objects that configure plugins"));
        }
        if !request.subresource.is_empty() {
            return Err(author.needs_administrator("write its status"));
        }

        let queue = self.queue(&request.user.name);
        let _turn = queue.acquire().await;
        let _permit = self.checks.acquire().await;

        let new = request.object.as_ref().ok_or_else(|| Status::bad_request("request.object is missing"))?;
        let old = request.old_object.as_ref().map(|old| old.to_value());
        let old = old.as_ref();

        // The garbage collector deletes an object whose owner does not exist.
        if adds_owner(new, request.old_object.as_deref())? && !may_delete(&author, &request.name).await? {
            return Err(
                author.forbidden("adding an owner reference needs the permission to delete the object")
            );
        }

        match &*request.gvr.resource {
            "plugins" => {
                // In the mutating phase, kube-apiserver has not yet discarded the client's status.
                let mut new = new.clone();
                new["status"] = old.map(|old| old["status"].clone()).unwrap_or_default();
                plugins::check(&author, &new, old).await
            }
            "policyexceptions" => plugins::check_exception(&author, new, old).await,
            "pluginchunks" => self.check_chunk(&author, new, old).await,
            "schedulerprofiles" => plugins::check_kind(&author, "scheduler").await,
            _ => Err(author.needs_administrator(&format!("write a {}", request.gvk.kind))),
        }
    }

    async fn check_chunk(
        &self,
        author: &ReviewedAuthor<'_>,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        let request = author.request;
        let row = orlop_registry::find(GROUP, &PLUGIN_CHUNKS.version, &PLUGIN_CHUNKS.resource);
        let row = row.ok_or_else(|| Status::internal("this binary has no type PluginChunk"))?;
        let errors = row
            .strategy
            .validate(&Context { now: jiff::Timestamp::now(), user: &request.user, random: 0 }, new);
        if !errors.is_empty() {
            return Err(Status::invalid(GROUP, &row.kind, &request.name, errors));
        }
        if may_delete(author, "").await? {
            return Ok(());
        }

        // An existing chunk already counts with the maximum size.
        let count = if old.is_some() { 0 } else { self.count_chunks().await? };
        let stored = HashMap::from([("", count.saturating_mul(CHUNK_BYTES))]);

        let unshared = ChunkQuota::default();
        let quota = if request.dry_run { &unshared } else { &self.chunks };
        quota.check(&PLUGIN_CHUNKS, new, old, stored)
    }

    async fn count_chunks(&self) -> Result<usize, Status> {
        let page = self.client.query(ResourceRef::new(&PLUGIN_CHUNKS, "", ""), &[("limit", "1")]).await;
        let page: Page = serde_json::from_slice(&page.map_err(unchecked)?).map_err(unchecked)?;

        // The last page has no count.
        let remaining = page.metadata.remaining_item_count.unwrap_or(0);
        Ok(page.items.len() + usize::try_from(remaining).map_err(unchecked)?)
    }
}

/// A page of a list, without the content of its items.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Page {
    metadata: ListMeta,
    #[serde(deserialize_with = "nullable")]
    items: Vec<IgnoredAny>,
}

/// An empty `name` stands for all objects of the request's resource.
async fn may_delete(author: &ReviewedAuthor<'_>, name: &str) -> Result<bool, Status> {
    let resource = &author.request.gvr.resource;
    author.may(&Attributes { verb: "delete", group: GROUP, resource, name, ..Attributes::default() }).await
}

/// Whether the object gets a new or changed owner reference.
fn adds_owner(new: &Value, old: Option<&Object>) -> Result<bool, Status> {
    let before = old.map_or(&[][..], |old| &old.meta().owner_references);
    let after = ObjectMeta::from_value(new).map_err(unchecked)?.owner_references;
    Ok(after.iter().any(|owner| !before.contains(owner)))
}

fn unchecked(error: impl std::fmt::Display) -> Status {
    Status::internal(format!("cannot check the write: {error}"))
}
