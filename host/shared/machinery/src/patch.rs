//! JSON patch, JSON merge patch and strategic merge patch. Server-side apply is in `apply`.

use crate::extent::Extent;
use crate::schema::{SchemaSet, TypeId};
use serde_json::{Map, Value};

mod strategic;

/// The reason a patch cannot be applied. Messages that reach clients are upstream's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatchError {
    /// The patch is malformed. Returned as 400; the client must fix it.
    #[error("{0}")]
    Malformed(String),
    /// The patch is valid but does not apply to the object. Returned as 422; a retry may succeed after the object
    /// changes.
    #[error("{0}")]
    DoesNotApply(String),
    /// The patch exceeds a size or work limit. Returned as 413; the client must send a smaller one.
    #[error("{0}")]
    TooLarge(String),
}

/// Maximum number of operations in a JSON patch, as upstream.
const MAX_OPERATIONS: usize = 10_000;
/// Approximate maximum number of bytes that the `copy` operations of one JSON patch may add, as upstream.
const MAX_COPIED: usize = 3 << 20;
/// Maximum nesting depth that a JSON patch may produce. Request bodies have the same limit.
const MAX_DEPTH: usize = 128;
/// Maximum number of values and list items that one patch may move or merge. Many operations on one long list add up.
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

/// Returns the merge patch that turns `from` into `to`, which is an empty object if they are equal. Nulls in `to`
/// cannot be expressed.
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

/// Applies an RFC 6902 patch atomically: after an error, `target` is unchanged.
///
/// # Errors
/// [`PatchError::Malformed`] if the patch is not a list of operations; otherwise see [`apply_operations`].
pub fn json_patch(target: &mut Value, patch: &Value) -> Result<(), PatchError> {
    let operations: json_patch::Patch = serde_json::from_value(patch.clone())
        .map_err(|error| PatchError::Malformed(format!("error decoding patch: {error}")))?;
    let mut patched = target.clone();
    apply_operations(&mut patched, &operations)?;
    *target = patched;
    Ok(())
}

/// Applies an RFC 6902 patch in place. After an error, `target` may be partly modified and must be discarded.
///
/// The work is bounded for any patch. Otherwise, a short patch that repeatedly copies an object into itself could
/// exhaust memory, or nest the object so deeply that dropping it overflows the stack.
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
        // Kubernetes treats a missing field as null, and clients rely on that.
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
        // The rollback in `json_patch::patch` loses the value that a failed `move` removed, and may panic.
        json_patch::patch_unsafe(target, std::slice::from_ref(operation))
            .map_err(|error| does_not_apply(operation, &error))?;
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

fn does_not_apply(operation: &json_patch::PatchOperation, error: &json_patch::PatchError) -> PatchError {
    PatchError::DoesNotApply(match error.kind {
        json_patch::PatchErrorKind::TestFailed => {
            format!("testing value {} failed: test failed", error.path)
        }
        _ => format!(
            "{} operation does not apply: doc is missing path: {}: missing value",
            operation_name(operation),
            error.path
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
    *target = strategic_merge(set, id, target.clone(), patch)?;
    Ok(())
}

/// Like [`strategic_merge_patch`], but consumes the object, which saves a copy.
///
/// # Errors
/// See [`strategic_merge_patch`].
pub fn strategic_merge(
    set: &SchemaSet,
    id: TypeId,
    target: Value,
    patch: &Value,
) -> Result<Value, PatchError> {
    let Some(changes) = patch.as_object() else {
        return Err(PatchError::Malformed("invalid JSON document".to_owned()));
    };
    strategic::merge_root(set, id, target, changes)
}

#[cfg(test)]
mod tests;
