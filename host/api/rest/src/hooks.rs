//! The points at which a built-in type takes part in generic writes.
//!
//! `builtin` implements the hooks. Asynchronous hooks return `None` when they have nothing to do, so that other writes do not
//! allocate a future.

use crate::transaction::Claims;
use crate::write::Writer;
use futures::future::BoxFuture;
use orlop_admission::change::Part;
use orlop_admission::context::RequestCx;
use orlop_admission::quota::NamespaceLock;
use orlop_admission::target::Target;
use orlop_apimachinery::{Gvr, ObjectMeta, Status};
use orlop_registry::Resource;
use orlop_store::Op;
use serde_json::Value;

/// The work of an asynchronous hook.
pub(crate) type HookFuture<'a, T> = BoxFuture<'a, Result<T, Status>>;

/// An update that has passed admission.
#[derive(Clone, Copy)]
pub(crate) struct Update<'a> {
    pub(crate) cx: &'a RequestCx,
    pub(crate) target: &'a Target<'a>,
    pub(crate) part: Part,
    /// The revision of the object that the update replaces.
    pub(crate) revision: u64,
    pub(crate) dry_run: bool,
}

/// Cluster-wide values, such as IP addresses, that are held for a write. Dropping the reservation releases them.
pub(crate) trait Reserved: Send + Sync {
    /// Returns the conditions and operations that claim the values in the write's transaction.
    fn claims(&self, object: &Value) -> Result<Claims, Status>;

    /// Keeps the values, because the write has succeeded.
    fn keep(self: Box<Self>);
}

/// Type-specific behavior of writes. The defaults do nothing.
pub(crate) trait TypeHooks: Send + Sync {
    /// Runs after admission and before [`Self::reserve`]. Resolves to `true` if the new object displaces another one and takes
    /// over its allocations. A dry run leaves the other object in place.
    fn before_create<'a>(
        &'a self,
        _writer: &'a Writer,
        _cx: &'a RequestCx,
        _target: &'a Target<'a>,
        _new: &'a Value,
        _dry_run: bool,
    ) -> Option<HookFuture<'a, bool>> {
        None
    }

    /// Runs after an admitted object has got another generated name, because the first was taken.
    fn after_rename(&self, _new: &mut Value) -> Result<(), Status> {
        Ok(())
    }

    /// Fills in fields that only the server can compute. A lock that it returns is held until the update is stored.
    fn before_update<'a>(
        &'a self,
        _update: Update<'a>,
        _new: &'a mut Value,
    ) -> Option<HookFuture<'a, Option<NamespaceLock>>> {
        None
    }

    /// Whether ResourceQuotas can reject an update of this part.
    fn is_limited_by_quota(&self, _target: &Target<'_>, part: Part) -> bool {
        part == Part::Main
    }

    /// Allocates the cluster-wide values that `new` needs, and writes them into it.
    fn reserve(
        &self,
        _row: &Resource,
        _new: &mut Value,
        _old: Option<&Value>,
    ) -> Result<Option<Box<dyn Reserved>>, Status> {
        Ok(None)
    }

    /// Replaces [`Self::reserve`] for an update in which the client has chosen the values.
    fn reserve_chosen<'a>(
        &'a self,
        _update: Update<'a>,
        _new: &'a Value,
        _old: &Value,
    ) -> Option<HookFuture<'a, Box<dyn Reserved>>> {
        None
    }

    /// Returns the operations that free an object's allocations in the transaction that deletes it.
    fn release_operations(&self, _object: &Value) -> Vec<Op> {
        Vec::new()
    }

    /// Runs after an object has been deleted through the API.
    fn after_delete(&self, _row: &Resource, _object: &Value) {}

    /// Runs just before a new object is stored. The returned function is called on success and dropped otherwise.
    fn trace_creation(&self, _meta: &ObjectMeta) -> Option<Box<dyn FnOnce() + Send>> {
        None
    }
}

struct NoHooks;

impl TypeHooks for NoHooks {}

/// The hooks of the few types that have any.
pub(crate) struct HookTable(pub(crate) Vec<(Gvr, Box<dyn TypeHooks>)>);

impl HookTable {
    pub(crate) fn of(&self, row: &Resource) -> &dyn TypeHooks {
        self.0.iter().find(|(gvr, _)| *gvr == row.gvr).map_or(&NoHooks, |(_, hooks)| &**hooks)
    }
}
