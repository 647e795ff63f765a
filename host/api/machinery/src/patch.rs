//! The three patches that carry a difference: JSON patch, JSON merge patch, strategic merge patch.
//! Server-side apply is `apply`.

use crate::extent::Extent;
use crate::schema::{SchemaSet, TypeId};
use serde_json::{Map, Value};

mod strategic;

/// Why a patch cannot be applied. The words are upstream's where a client sees them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatchError {
    /// The patch itself is malformed. Answered 400; the client must fix it.
    #[error("{0}")]
    Malformed(String),
    /// The patch is fine but does not fit the object. Answered 422; a retry on another state of
    /// the object may succeed.
    #[error("{0}")]
    DoesNotApply(String),
    /// The patch asks for more work than one may. Answered 413; the client must ask for less.
    #[error("{0}")]
    TooLarge(String),
}

/// Most operations of a JSON patch; upstream's number.
const MAX_OPERATIONS: usize = 10_000;
/// Most bytes, roughly, that the `copy` operations of one JSON patch may add; upstream's number.
const MAX_COPIED: usize = 3 << 20;
/// How deep a JSON patch may make objects; what can be read from a body is not deeper either.
const MAX_DEPTH: usize = 128;
/// Values and list items that the steps of one patch may move or merge. Many steps on one long list add up.
const MAX_WORK: usize = 5_000_000;
/// Shifting this many list items by one position counts as one unit of work.
const SHIFTS_PER_UNIT: usize = 16;

/// The work that a patch has taken so far.
#[derive(Default)]
struct Work(std::cell::Cell<usize>);

impl Work {
    fn add(&self, units: usize) -> Result<(), PatchError> {
        self.0.set(self.0.get() + units);
        if self.0.get() <= MAX_WORK {
            return Ok(());
        }
        Err(PatchError::TooLarge(format!(
            "the patch moves or merges more than {MAX_WORK} values; split it, or replace the list as a whole"
        )))
    }
}

/// RFC 7386: objects merge, null deletes, everything else replaces.
pub fn merge_patch(target: &mut Value, patch: &Value) {
    let Some(changes) = patch.as_object() else {
        *target = patch.clone();
        return;
    };
    if !target.is_object() {
        *target = Value::Object(Map::new());
    }
    let Some(object) = target.as_object_mut() else { return };
    for (key, change) in changes {
        if change.is_null() {
            object.remove(key);
        } else {
            merge_patch(object.entry(key.clone()).or_insert(Value::Null), change);
        }
    }
}

/// The merge patch that turns `from` into `to`; an empty object where they are equal. Nulls in
/// `to` cannot be expressed.
#[must_use]
pub fn merge_diff(from: &Value, to: &Value) -> Value {
    let (Some(old), Some(new)) = (from.as_object(), to.as_object()) else { return to.clone() };
    let mut patch = Map::new();
    for key in old.keys().filter(|k| !new.contains_key(*k)) {
        patch.insert(key.clone(), Value::Null);
    }
    for (key, value) in new {
        match old.get(key) {
            Some(before) if before == value => {}
            Some(before) if before.is_object() && value.is_object() => {
                patch.insert(key.clone(), merge_diff(before, value));
            }
            _ => {
                patch.insert(key.clone(), value.clone());
            }
        }
    }
    patch.into()
}

/// RFC 6902. Atomic: on an error `target` is unchanged.
///
/// # Errors
/// [`PatchError::Malformed`] where the patch is no list of operations, else as [`apply_operations`].
pub fn json_patch(target: &mut Value, patch: &Value) -> Result<(), PatchError> {
    let operations: json_patch::Patch = serde_json::from_value(patch.clone())
        .map_err(|fault| PatchError::Malformed(format!("error decoding patch: {fault}")))?;
    let mut patched = target.clone();
    apply_operations(&mut patched, &operations)?;
    *target = patched;
    Ok(())
}

/// RFC 6902, in place: after an error `target` may have been changed in part, and must be dropped.
///
/// Whoever wrote the patch, the work is bounded: a patch of a few lines that copies an object into itself again and
/// again would otherwise fill the memory, or nest it so deep that no stack is enough to drop it.
///
/// # Errors
/// [`PatchError::TooLarge`] or [`PatchError::DoesNotApply`].
pub fn apply_operations(target: &mut Value, operations: &json_patch::Patch) -> Result<(), PatchError> {
    use json_patch::PatchOperation as P;
    if operations.len() > MAX_OPERATIONS {
        let count = operations.len();
        return Err(PatchError::TooLarge(format!(
            "The allowed maximum operations in a JSON patch is {MAX_OPERATIONS}, got {count}"
        )));
    }
    let (mut copied, work) = (0, Work::default());
    for operation in operations.iter() {
        let moved = |from: &str| target.pointer(from).map(Extent::of);
        let Extent { bytes: size, depth, values, .. } = match operation {
            P::Add(op) => Extent::of(&op.value),
            P::Replace(op) => Extent::of(&op.value),
            P::Copy(op) => moved(op.from.as_str()).unwrap_or_default(),
            P::Move(op) => moved(op.from.as_str()).unwrap_or_default(),
            P::Remove(_) | P::Test(_) => Extent::default(),
        };
        let shifts = match operation {
            P::Replace(_) | P::Test(_) => 0,
            P::Move(op) => items_from(target, op.from.as_str()) + items_from(target, op.path.as_str()),
            P::Add(_) | P::Copy(_) | P::Remove(_) => items_from(target, operation.path().as_str()),
        };
        work.add(values + shifts / SHIFTS_PER_UNIT)?;
        if values > 0 && operation.path().as_str().matches('/').count() + depth >= MAX_DEPTH {
            let name = operation_name(operation);
            return Err(PatchError::DoesNotApply(format!(
                "{name} operation does not apply: the object would be nested more than {MAX_DEPTH} deep"
            )));
        }
        if matches!(operation, P::Copy(_)) {
            copied += size;
            if copied > MAX_COPIED {
                return Err(PatchError::DoesNotApply(format!(
                    "Unable to complete the copy, the accumulated size increase of copy is {copied}, exceeding the limit {MAX_COPIED}"
                )));
            }
        }
        // To Kubernetes a field that an object lacks is null, and clients rely on that.
        if let Some((parent, key)) = operation.path().split_back()
            && let Some(Value::Object(fields)) = target.pointer_mut(parent.as_str())
            && !fields.contains_key(&*key.decoded())
        {
            match operation {
                P::Replace(_) => drop(fields.insert(key.decoded().into_owned(), Value::Null)),
                P::Test(op) if op.value.is_null() => continue,
                _ => {}
            }
        }
        // The crate's own way back loses what a failed `move` took away, and may panic over it.
        json_patch::patch_unsafe(target, std::slice::from_ref(operation))
            .map_err(|fault| does_not_apply(operation, &fault))?;
    }
    Ok(())
}

/// How many items of a list are at or after the position that `pointer` names.
fn items_from(target: &Value, pointer: &str) -> usize {
    let count = || {
        let (list, index) = pointer.rsplit_once('/')?;
        target.pointer(list)?.as_array()?.len().checked_sub(index.parse().ok()?)
    };
    count().unwrap_or(0)
}

fn does_not_apply(operation: &json_patch::PatchOperation, fault: &json_patch::PatchError) -> PatchError {
    PatchError::DoesNotApply(match fault.kind {
        json_patch::PatchErrorKind::TestFailed => {
            format!("testing value {} failed: test failed", fault.path)
        }
        _ => format!(
            "{} operation does not apply: doc is missing path: {}: missing value",
            operation_name(operation),
            fault.path
        ),
    })
}

fn operation_name(operation: &json_patch::PatchOperation) -> &'static str {
    match operation {
        json_patch::PatchOperation::Add(_) => "add",
        json_patch::PatchOperation::Remove(_) => "remove",
        json_patch::PatchOperation::Replace(_) => "replace",
        json_patch::PatchOperation::Move(_) => "move",
        json_patch::PatchOperation::Copy(_) => "copy",
        json_patch::PatchOperation::Test(_) => "test",
    }
}

/// `application/strategic-merge-patch+json` on an object of the type.
///
/// # Errors
/// [`PatchError::Malformed`] for unknown directives, items without their merge key and the like.
pub fn strategic_merge_patch(
    set: &SchemaSet,
    id: TypeId,
    target: &mut Value,
    patch: &Value,
) -> Result<(), PatchError> {
    let Some(changes) = patch.as_object() else {
        return Err(PatchError::Malformed("invalid JSON document".to_owned()));
    };
    let merged = strategic::merge_root(set, id, target, changes)?;
    *target = merged;
    Ok(())
}

#[cfg(test)]
mod tests;
