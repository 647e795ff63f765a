//! The owner reference from a child to its primary, which is the only one that the host writes.
//!
//! Another one would either keep a child after its primary's deletion, or have a child deleted that the host keeps.
//!
//! With the admission plugin `OwnerReferencesPermissionEnforcement`, `blockOwnerDeletion` needs the permission to update the
//! primary's `finalizers`. No `Status` tells that from another denial, so a forbidden write is repeated without the field.

use super::children::{self, Desired};
use super::kinds::Subject;
use super::writer::Writer;
use crate::header::{Metadata, Reference};
use crate::plan::Failure;
use orlop_apimachinery::Reason;
use serde_json::Value;

const BLOCK: &str = "blockOwnerDeletion";

fn find<'m, 'v>(object: &'m Metadata<'v>, wanted: &Reference<'_>) -> Option<&'m Reference<'v>> {
    object.owner_references().find(|reference| reference.uid.get() == wanted.uid.get())
}

/// The host writes at most one reference.
fn own_reference(body: &mut Value) -> Option<&mut Value> {
    body.pointer_mut("/metadata/ownerReferences/0")
}

/// Makes a new reference block a foreground deletion. An existing one keeps its value: the field may have been denied, or
/// the garbage collector may have cleared it to break a cycle.
pub(super) fn block(body: &mut Value, live: &Value) {
    let Some(reference) = own_reference(body) else { return };
    let live = Metadata::of(live);
    let existing = find(&live, &Reference::of(reference));
    let value = existing.map_or(Some(true), |existing| existing.block_owner_deletion.valid().copied());
    if let Some(value) = value {
        reference[BLOCK] = value.into();
    }
}

/// Undoes [`block`].
pub(super) fn unblocked(mut body: Value) -> Value {
    if let Some(Value::Object(reference)) = own_reference(&mut body) {
        reference.remove(BLOCK);
    }
    body
}

/// Returns what to write instead of `body`, if its new reference may have caused the failure.
pub(super) fn fallback<T>(result: &Result<T, Failure>, body: &Value, live: &Value) -> Option<Value> {
    let is_forbidden = result.as_ref().is_err_and(|failure| failure.reason == Reason::Forbidden.as_str());
    let is_new = || {
        let live = Metadata::of(live);
        Metadata::of(body).owner_references().any(|reference| find(&live, reference).is_none())
    };
    (is_forbidden && is_new()).then(|| unblocked(body.clone()))
}

/// Reports the first reference that the handler has set. One that it has only read is not its own.
pub(super) fn report_dropped(writer: &Writer<'_>, subject: &Subject, desired: &[Desired]) {
    let existing = children::by_id(subject);
    for Desired { id, body } in desired {
        let live = existing.get(id);
        let metadata = Metadata::of(body);
        let is_copy_of_another =
            metadata.uid.get().is_some_and(|uid| live.is_none_or(|live| live.uid() != uid));
        let is_dropped = |reference: &&Reference<'_>| {
            let uid = reference.uid.text();
            uid != subject.object.uid()
                && live.is_none_or(|live| live.meta().owner_references.iter().all(|it| *it.uid != *uid))
        };
        let Some(reference) = metadata.owner_references().find(is_dropped).filter(|_| !is_copy_of_another)
        else {
            continue;
        };

        let message = format!(
            "the owner reference of the child {id} to the {} {} is dropped, because a child is deleted only with its \
             primary; remove it, or write the object with `apply` instead of returning it",
            reference.kind.text(),
            reference.name.text()
        );
        writer.controller.applier.warn(Some(&subject.object), "OwnerReferenceDropped", message);
        return;
    }
}
