//! The [`Strategy`] trait, which defines the behaviour of one type, and its supporting types.
//!
//! Strategies are pure functions over JSON. They get the time, the user and randomness from a [`Context`].
//!
//! Order of a write: decode and check against the schema (types, unknown fields), schema defaults,
//! [`Strategy::default`], mutating admission, defaults again, `prepare_*`, `validate*`, validating admission,
//! allocation, store.

use crate::columns::{AGE_COLUMN, Column, NAME_COLUMN, age_cell, name_cell};
use crate::json::{copy_field, keep_only_status};
use crate::selectable::SelectableField;
use orlop_apimachinery::UserInfo;
use orlop_apimachinery::status::Cause;
use serde_json::Value;

/// The request data that a strategy may use besides the object.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// The time of the request.
    pub now: jiff::Timestamp,
    /// The authenticated user.
    pub user: &'a UserInfo,
    /// Fresh random bits for each request.
    pub random: u64,
}

impl Context<'_> {
    /// Returns the request time as it is written into objects: in seconds, with `Z`.
    #[must_use]
    pub fn timestamp(&self) -> String {
        self.now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
    }
}

/// How names of a type are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameRule {
    /// RFC 1123 subdomain, ≤ 253: most types.
    DnsSubdomain,
    /// RFC 1123 label, ≤ 63: namespaces and services.
    DnsLabel,
    /// Anything that can be one segment of a path (no `/`, `%`, not `.` or `..`).
    PathSegment,
}

/// The permissions that a write confers, which its author must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    /// The write confers no permissions.
    None,
    /// The object's `rules` and `aggregationRule`.
    Role,
    /// The rules of the role at `roleRef`.
    Binding,
    /// The permissions that `spec.grants` gives to the module and configuration in the same spec.
    Grants,
    /// Exempting objects from the Plugins in `spec.policies`, which is like changing them.
    Exception,
    /// Approving or signing a certificate.
    CertificateRequest,
    /// Admin access to devices that others use, requested by a claim or its template.
    AdminAccess,
}

/// When `metadata.generation` is incremented.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GenerationRule {
    /// The type has no generation, such as ConfigMaps, Secrets and Services.
    None,
    /// 1 at creation, +1 when anything outside `metadata` and `status` changes, and when deletion
    /// begins.
    Spec,
}

/// Whether a deletion has a grace period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grace {
    /// The object is removed as soon as it has no finalizers.
    Immediate,
    /// `deletionTimestamp` is set this many seconds ahead. The component that runs the object deletes it with grace
    /// period 0 once it has stopped.
    Seconds(i64),
}

/// What happens to the dependents of a deleted object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GarbageCollectionPolicy {
    /// The dependents are deleted too.
    DeleteDependents,
    /// The dependents are orphaned, as in v1 before the garbage collector existed.
    OrphanDependents,
    /// The type does not support garbage collection, regardless of the delete options.
    Unsupported,
}

/// The behaviour of one type. Each method corresponds to the method of the same name in upstream's strategies. The
/// default implementations suit a type without special behaviour.
///
/// All objects are complete JSON objects with `apiVersion`, `kind` and `metadata`.
pub trait Strategy: Send + Sync + 'static {
    /// Which names are valid.
    fn name_rule(&self) -> NameRule {
        NameRule::DnsSubdomain
    }

    /// When `metadata.generation` is incremented.
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::None
    }

    /// Defaults that the schema's static ones do not cover. Must be idempotent. Runs on create,
    /// update and patch, and again after mutating admission.
    fn default(&self, _object: &mut Value) {}

    /// Clears the fields that a client may not set, such as the status, and sets the server-managed fields. Runs once,
    /// after mutating admission, so derived fields reflect the stored spec.
    fn prepare_for_create(&self, _cx: &Context<'_>, _object: &mut Value) {}

    /// Copies from `old` the fields that this endpoint may not change, such as the status. Runs again after admission
    /// plugins change the object, so it must be idempotent.
    fn prepare_for_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        copy_field(new, old, "status");
    }

    /// Copies from `old` the fields that `/status` may not change: by default, all but status and metadata. See
    /// [`keep_all_but_status`].
    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        keep_only_status(new, old);
    }

    /// Validates a new object. The API server validates its metadata.
    fn validate(&self, _cx: &Context<'_>, _object: &Value) -> Vec<Cause> {
        Vec::new()
    }

    /// Validates an update, including immutable fields. Defaults to [`Self::validate`].
    fn validate_update(&self, cx: &Context<'_>, new: &Value, _old: &Value) -> Vec<Cause> {
        self.validate(cx, new)
    }

    /// Validates a write to `/status`.
    fn validate_status_update(&self, _cx: &Context<'_>, _new: &Value, _old: &Value) -> Vec<Cause> {
        Vec::new()
    }

    /// Sent as `Warning` headers; `old` is `None` for a create.
    fn warnings(&self, _cx: &Context<'_>, _new: &Value, _old: Option<&Value>) -> Vec<String> {
        Vec::new()
    }

    /// Whether a PUT of a missing object creates it. Server-side apply always does.
    fn allow_create_on_update(&self) -> bool {
        false
    }

    /// Whether a PUT without a resourceVersion overwrites the object. If not, it is rejected with
    /// `metadata.resourceVersion: Invalid value: 0: must be specified for an update`.
    fn allow_unconditional_update(&self) -> bool {
        true
    }

    /// Whether the API server may cache and reuse the admitted form of a new object. This requires that the strategy
    /// depends only on the request body, so that equal bodies differ only in generated name, uid and timestamps.
    fn is_template_cacheable(&self) -> bool {
        false
    }

    /// Annotations that are exempt from the total size limit. The request size limit still applies to them.
    fn large_annotations(&self) -> &'static [&'static str] {
        &[]
    }

    /// The permissions that a writer needs in addition to the write permission.
    fn guard(&self) -> Guard {
        Guard::None
    }

    /// The selectable fields other than `metadata.name` and `metadata.namespace`.
    fn selectable_fields(&self) -> &[SelectableField] {
        &[]
    }

    /// Returns a selectable field's name in the stored form, which may differ. See [`crate::Resource::storage`].
    fn stored_field<'n>(&self, name: &'n str) -> std::borrow::Cow<'n, str> {
        name.into()
    }

    /// The columns of the Table.
    fn columns(&self) -> &[Column] {
        const { &[NAME_COLUMN, AGE_COLUMN] }
    }

    /// One cell per column.
    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        vec![name_cell(object), age_cell(cx, object)]
    }

    /// Returns the grace period of a deletion. `requested` is the non-negative `gracePeriodSeconds` of the first
    /// request, or of one that shortens the period.
    fn grace(&self, _object: &Value, _requested: Option<i64>) -> Grace {
        Grace::Immediate
    }

    /// Whether something other than `metadata.finalizers` keeps a deleted object: the
    /// `spec.finalizers` of a namespace.
    fn holds(&self, _object: &Value) -> bool {
        false
    }

    /// The finalizer that an object gets when its deletion begins.
    fn cleanup_finalizer(&self) -> Option<&'static str> {
        None
    }

    /// Called when `deletionTimestamp` is set on an object that is not removed yet. A namespace's phase becomes
    /// Terminating here.
    fn begin_deletion(&self, _cx: &Context<'_>, _object: &mut Value) {}

    /// Whether an immediate DELETE returns the object instead of a `Status`.
    fn return_deleted_object(&self) -> bool {
        false
    }

    /// The policy for dependents if a delete has no `propagationPolicy`.
    fn default_garbage_collection_policy(&self) -> GarbageCollectionPolicy {
        GarbageCollectionPolicy::DeleteDependents
    }

    /// For types served in a version or group other than the stored one: turns a stored object
    /// into this row's form. See [`crate::Resource::storage`].
    #[expect(clippy::wrong_self_convention, reason = "the object converts, not the strategy")]
    fn from_storage(&self, _object: &mut Value) {}

    /// The opposite, before storing.
    fn to_storage(&self, _object: &mut Value) {}

    /// Whether the cluster cannot run without these objects, so that they can be written even when disk space is low.
    fn is_vital(&self) -> bool {
        false
    }

    /// The same for their subresource `status` alone.
    fn has_vital_status(&self) -> bool {
        false
    }

    /// The number of seconds after which an object expires.
    fn ttl(&self) -> Option<u64> {
        None
    }
}

impl std::fmt::Debug for dyn Strategy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Strategy")
    }
}

/// The strategy of a type without special behaviour.
#[derive(Clone, Copy, Debug)]
pub struct Generic;

impl Strategy for Generic {}

/// Like [`Generic`], for a type with a spec and a status.
#[derive(Clone, Copy, Debug)]
pub struct GenericWithSpec;

impl Strategy for GenericWithSpec {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, object: &mut Value) {
        if let Value::Object(map) = object {
            map.remove("status");
        }
    }
}
