//! What is particular to one type: the vocabulary and the [`Strategy`].
//!
//! Strategies are pure functions over JSON: what they need beside the object (the time, the user, randomness) comes in a
//! [`Context`].
//!
//! Order of a write: decode and check against the schema (types, unknown fields), schema defaults,
//! [`Strategy::default`], mutating admission, defaults again, `prepare_*`, `validate*`, validating
//! admission, allocation, store.

use crate::columns::{AGE_COLUMN, Column, NAME_COLUMN, age_cell, name_cell};
use crate::json::{copy_field, keep_only_status};
use crate::selectable::SelectableField;
use orlop_apimachinery::UserInfo;
use orlop_apimachinery::status::Cause;
use serde_json::Value;

/// What a strategy may know beside the object.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// When the request came.
    pub now: jiff::Timestamp,
    /// Who asks.
    pub user: &'a UserInfo,
    /// Fresh random bits for each request.
    pub random: u64,
}

impl Context<'_> {
    /// Now, as it is written into objects: in seconds, with `Z`.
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

/// Whether a write gives rights away, which its author must hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    /// It gives none away.
    None,
    /// The object's `rules` and `aggregationRule`.
    Role,
    /// The rules of the role at `roleRef`.
    Binding,
    /// What `spec.grants` give to the code and the configuration beside them.
    Grants,
    /// The certificate that somebody approves or signs.
    CertificateRequest,
    /// A claim, or its template, may ask for devices that others use.
    AdminAccess,
}

/// When `metadata.generation` grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GenerationRule {
    /// The type keeps none: configmaps, secrets, services' status-only kin.
    None,
    /// 1 at creation, +1 when anything outside `metadata` and `status` changes, and when deletion
    /// begins.
    Spec,
}

/// Whether a deletion waits for somebody.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grace {
    /// Gone as soon as no finalizer holds it.
    Immediate,
    /// `deletionTimestamp` is set so many seconds ahead; whoever runs the object deletes it with
    /// grace 0 when it is stopped.
    Seconds(i64),
}

/// What becomes of the dependents of an object that is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GarbageCollectionPolicy {
    /// They go too.
    DeleteDependents,
    /// They stay, without an owner: what v1 did before there was a garbage collector.
    OrphanDependents,
    /// The type has none, whatever a delete asks for.
    Unsupported,
}

/// What is particular to one type. Every method has the meaning of upstream's strategy of the
/// same name; the defaults suit a type with nothing particular.
///
/// All objects are complete JSON objects with `apiVersion`, `kind` and `metadata`.
pub trait Strategy: Send + Sync + 'static {
    /// Which names are valid.
    fn name_rule(&self) -> NameRule {
        NameRule::DnsSubdomain
    }

    /// When `metadata.generation` grows.
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::None
    }

    /// Defaults that the schema's static ones do not cover. Must be idempotent. Runs on create,
    /// update and patch, and again after mutating admission.
    fn default(&self, _object: &mut Value) {}

    /// Clears what a creator may not set (status) and sets what the server sets. Runs once, when admission plugins have
    /// had their say: what follows from the spec follows from the one that is stored.
    fn prepare_for_create(&self, _cx: &Context<'_>, _object: &mut Value) {}

    /// Takes from `old` what this endpoint may not change (the status). Runs again after admission plugins changed the
    /// object, so it must be idempotent.
    fn prepare_for_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        copy_field(new, old, "status");
    }

    /// Takes from `old` what `/status` may not change: by default all but status and metadata. See
    /// [`keep_all_but_status`].
    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        keep_only_status(new, old);
    }

    /// Faults of a new object. Metadata is checked by the machine.
    fn validate(&self, _cx: &Context<'_>, _object: &Value) -> Vec<Cause> {
        Vec::new()
    }

    /// Faults of a changed object, immutable fields included. By default those of [`Self::validate`].
    fn validate_update(&self, cx: &Context<'_>, new: &Value, _old: &Value) -> Vec<Cause> {
        self.validate(cx, new)
    }

    /// Faults of a write to `/status`.
    fn validate_status_update(&self, _cx: &Context<'_>, _new: &Value, _old: &Value) -> Vec<Cause> {
        Vec::new()
    }

    /// Sent as `Warning` headers; `old` is `None` for a create.
    fn warnings(&self, _cx: &Context<'_>, _new: &Value, _old: Option<&Value>) -> Vec<String> {
        Vec::new()
    }

    /// PUT (and apply) of a missing object creates it. Apply creates in any case.
    fn allow_create_on_update(&self) -> bool {
        false
    }

    /// PUT without a resourceVersion overwrites. Where not, it is refused with
    /// `metadata.resourceVersion: Invalid value: 0: must be specified for an update`.
    fn allow_unconditional_update(&self) -> bool {
        true
    }

    /// Whether objects of equal bodies differ in generated name, uid and time alone: what is done here with a new one
    /// depends on nothing but its body.
    fn is_cast(&self) -> bool {
        false
    }

    /// Annotations that do not count towards what all of an object's may have together: a request bounds them.
    fn large_annotations(&self) -> &'static [&'static str] {
        &[]
    }

    /// What a writer must hold himself beyond the right to write.
    fn guard(&self) -> Guard {
        Guard::None
    }

    /// Beyond `metadata.name` and `metadata.namespace`.
    fn selectable_fields(&self) -> &[SelectableField] {
        &[]
    }

    /// The name that a selectable field has in the stored form, where it differs. See
    /// [`crate::Resource::storage`].
    fn stored_field<'n>(&self, name: &'n str) -> std::borrow::Cow<'n, str> {
        name.into()
    }

    /// Heads of the Table.
    fn columns(&self) -> &[Column] {
        const { &[NAME_COLUMN, AGE_COLUMN] }
    }

    /// One cell per column.
    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        vec![name_cell(object), age_cell(cx, object)]
    }

    /// How long a deletion takes; `requested` is `gracePeriodSeconds` (of a first or a shortening
    /// request, never negative).
    fn grace(&self, _object: &Value, _requested: Option<i64>) -> Grace {
        Grace::Immediate
    }

    /// Whether something other than `metadata.finalizers` keeps a deleted object: the
    /// `spec.finalizers` of a namespace.
    fn holds(&self, _object: &Value) -> bool {
        false
    }

    /// Called when `deletionTimestamp` is set on an object that stays for now: a namespace's
    /// phase becomes Terminating.
    fn begin_deletion(&self, _cx: &Context<'_>, _object: &mut Value) {}

    /// DELETE answers with the object instead of a `Status` when it is gone at once.
    fn return_deleted_object(&self) -> bool {
        false
    }

    /// What becomes of the dependents where a delete names no `propagationPolicy`.
    fn default_garbage_collection_policy(&self) -> GarbageCollectionPolicy {
        GarbageCollectionPolicy::DeleteDependents
    }

    /// For types served in a version or group other than the stored one: turns a stored object
    /// into this row's form. See [`crate::Resource::storage`].
    #[expect(clippy::wrong_self_convention, reason = "the object converts, not the strategy")]
    fn from_storage(&self, _object: &mut Value) {}

    /// The opposite, before storing.
    fn to_storage(&self, _object: &mut Value) {}

    /// Whether a cluster lives by these objects, so that they are written while the disk has little
    /// room left.
    fn is_vital(&self) -> bool {
        false
    }

    /// Seconds after which an object vanishes by itself.
    fn ttl(&self) -> Option<u64> {
        None
    }
}

impl std::fmt::Debug for dyn Strategy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Strategy")
    }
}

/// A type with nothing particular.
#[derive(Clone, Copy, Debug)]
pub struct Generic;

impl Strategy for Generic {}

/// A type with nothing particular but a spec and a status.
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
