//! What a write does to an object, and the defaulting and validation that follow from it.

use crate::managed::WriteKind;
use crate::metadata;
use crate::query::WriteQuery;
use crate::schema;
use crate::target::Target;
use orlop_apimachinery::status::Cause;
use orlop_apimachinery::{Object, Status};
use orlop_client::admission::Operation;
use orlop_registry::{Context, GenerationRule, Resource};
use serde_json::Value;
use std::collections::HashSet;
use std::sync::Arc;

/// Which part of the object an update writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// Everything except the status.
    Main,
    /// `/status`, or another subresource with its own strategy.
    Status,
    /// A subresource that sets a field itself: scale, binding or finalize. The strategy's `prepare_*` and the client's
    /// metadata do not apply.
    Field,
}

/// The object that a client wants to store.
pub struct DesiredObject {
    pub object: Value,
    /// How the change is recorded in `managedFields`.
    pub kind: WriteKind,
}

/// The kind of change to an object.
#[derive(Clone, Copy)]
pub enum Change<'a> {
    /// The object is new.
    Create,
    /// A part of the given old object is replaced.
    Update(Part, &'a Value),
    /// A pod is bound to a node. This gives no manager ownership of a field.
    Bind,
}

/// The old state, and the options of the request.
pub struct WriteRequest<'a> {
    pub change: Change<'a>,
    pub before: Option<&'a Arc<Object>>,
    pub query: &'a WriteQuery,
}

impl<'a> Change<'a> {
    pub const fn operation(self) -> Operation {
        match self {
            Self::Create => Operation::Create,
            Self::Update(..) | Self::Bind => Operation::Update,
        }
    }

    pub const fn old(self) -> Option<&'a Value> {
        match self {
            Self::Update(_, old) => Some(old),
            Self::Create | Self::Bind => None,
        }
    }

    /// Whether the change could grant more permissions than its author has.
    pub(crate) const fn is_guarded(self) -> bool {
        matches!(self, Self::Create | Self::Update(Part::Main | Part::Status, _))
    }

    /// Restores the fields that the endpoint cannot change from the old object, and derives server-managed fields. It
    /// is idempotent.
    pub fn keep(self, cx: &Context<'_>, target: &Target<'_>, new: &mut Value) {
        match self {
            Self::Update(Part::Main, old) => target.row.strategy.prepare_for_update(cx, new, old),
            Self::Update(Part::Status, old) => target.part_strategy().prepare_for_status_update(cx, new, old),
            Self::Update(Part::Field, _) | Self::Create | Self::Bind => {}
        }
    }

    /// Checks the limits on the size and shape of the object, and returns its size in bytes.
    pub fn check_limits(self, row: &Resource, new: &Value) -> Result<usize, Status> {
        match self {
            Self::Bind => Ok(0),
            Self::Create | Self::Update(..) => orlop_registry::limits::check(row, new, self.old())
                .or_else(|exceeded| reject_if_invalid(row, new, exceeded).map(|()| 0)),
        }
    }

    /// Derives the remaining fields of the final object, and validates it.
    pub fn finalize(self, cx: &Context<'_>, target: &Target<'_>, new: &mut Value) -> Result<(), Status> {
        let (row, strategy) = (target.row, &target.row.strategy);
        if matches!(self, Self::Create) {
            strategy.prepare_for_create(cx, new);
        }
        if let Self::Update(part, old) = self
            && part != Part::Status
            && strategy.generation_rule() == GenerationRule::Spec
            && spec_changed(new, old)
        {
            let generation = old.pointer("/metadata/generation").and_then(Value::as_i64).unwrap_or(0);
            metadata::of(new)?.insert("generation".to_owned(), (generation + 1).into());
        }
        let mut errors = metadata::errors(row, new);
        match self {
            Self::Create => errors.extend(strategy.validate(cx, new)),
            Self::Bind => {}
            Self::Update(part, old) => {
                errors.extend(metadata::update_errors(new, old));
                match part {
                    Part::Main => {
                        let mut found = strategy.validate_update(cx, new, old);
                        // Custom resources have their own validation ratcheting.
                        if !found.is_empty() && row.custom.is_none() {
                            // An object that was stored under looser rules can still be changed in other fields.
                            let before: HashSet<Cause> = strategy.validate(cx, old).into_iter().collect();
                            found.retain(|fault| !before.contains(fault));
                        }
                        errors.extend(found);
                    }
                    Part::Status => {
                        errors.extend(target.part_strategy().validate_status_update(cx, new, old))
                    }
                    // The result of a scale update must also match the schema.
                    Part::Field if row.custom.is_some() => {
                        errors.extend(strategy.validate_update(cx, new, old))
                    }
                    Part::Field => {}
                }
            }
        }
        if self.is_guarded()
            && let Some(id) = schema::of_kind(&row.gvk())
        {
            orlop_registry::constraints::check(id, new, self.old(), &mut errors);
        }
        reject_if_invalid(row, new, errors)
    }
}

/// Returns a 422 with all errors, if there are any.
fn reject_if_invalid(row: &Resource, object: &Value, errors: Vec<Cause>) -> Result<(), Status> {
    if errors.is_empty() {
        return Ok(());
    }
    let name = match metadata::text(object, "name") {
        "" => metadata::text(object, "generateName"),
        name => name,
    };
    Err(Status::invalid(&row.gvr.group, &row.kind, name, errors))
}

/// Whether anything but the metadata and the status differs.
pub fn spec_changed(new: &Value, old: &Value) -> bool {
    let (Value::Object(new), Value::Object(old)) = (new, old) else { return true };
    let counts = |key: &String| !matches!(key.as_str(), "metadata" | "status" | "apiVersion" | "kind");
    new.iter().any(|(k, v)| counts(k) && old.get(k) != Some(v))
        || old.keys().any(|k| counts(k) && !new.contains_key(k))
}
