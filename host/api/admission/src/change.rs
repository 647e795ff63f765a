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
    /// All but the status.
    Main,
    /// `/status`, or what else has a strategy of its own.
    Status,
    /// A subresource that rewrites some field itself: scale, binding, finalize. Neither
    /// `prepare_*` of the strategy nor the client's metadata count.
    Field,
}

/// A wished object.
pub struct DesiredObject {
    pub object: Value,
    /// How the change is recorded in `managedFields`.
    pub kind: WriteKind,
}

/// What is done to an object that is to be stored.
#[derive(Clone, Copy)]
pub enum Change<'a> {
    /// It is new.
    Create,
    /// A part of it becomes another one.
    Update(Part, &'a Value),
    /// A pod gets its node. Nobody comes to own a field by it.
    Bind,
}

/// The state that a change replaces, and how it was asked for.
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

    /// Whether the change may give away more than its author has.
    pub(crate) const fn is_guarded(self) -> bool {
        matches!(self, Self::Create | Self::Update(Part::Main | Part::Status, _))
    }

    /// Takes from the old state what the endpoint may not change, and derives what the server keeps. Doing it twice
    /// changes nothing.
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
                .or_else(|exceeded| refuse(row, new, exceeded).map(|()| 0)),
        }
    }

    /// Says what follows from the object, which is as it will be stored, and checks it.
    pub fn settle(self, cx: &Context<'_>, target: &Target<'_>, new: &mut Value) -> Result<(), Status> {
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
                        // Custom types say themselves what a change may leave as it is.
                        if !found.is_empty() && row.custom.is_none() {
                            // What was stored under milder rules can still be changed elsewhere.
                            let before: HashSet<Cause> = strategy.validate(cx, old).into_iter().collect();
                            found.retain(|fault| !before.contains(fault));
                        }
                        errors.extend(found);
                    }
                    Part::Status => {
                        errors.extend(target.part_strategy().validate_status_update(cx, new, old))
                    }
                    // What a scale writes must fit the schema too.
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
        refuse(row, new, errors)
    }
}

/// 422 with all faults, where there are any.
fn refuse(row: &Resource, object: &Value, errors: Vec<Cause>) -> Result<(), Status> {
    if errors.is_empty() {
        return Ok(());
    }
    let name = match metadata::text(object, "name") {
        "" => metadata::text(object, "generateName"),
        name => name,
    };
    Err(Status::invalid(&row.gvr.group, &row.kind, name, errors))
}

fn spec_changed(new: &Value, old: &Value) -> bool {
    let (Value::Object(new), Value::Object(old)) = (new, old) else { return true };
    let counts = |key: &String| !matches!(key.as_str(), "metadata" | "status" | "apiVersion" | "kind");
    new.iter().any(|(k, v)| counts(k) && old.get(k) != Some(v))
        || old.keys().any(|k| counts(k) && !new.contains_key(k))
}
