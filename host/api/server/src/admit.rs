//! The one gate of all writes: ownership, defaults, plugins and webhooks that change the object, what follows from it,
//! checks, and plugins and webhooks that check.
//!
//! An object that is to be stored passes by [`Core::admit`], whatever writes it: create, update, patch, apply, a
//! subresource or a binding. What stores no object of its own (a delete, an eviction, a token, a connection) passes by
//! [`Core::admit_request`]. Webhooks are asked after the plugins, in both phases. A plugin that has to see each of many equal
//! objects gives no [`grounds`](Admission::grounds), and then none passes by as a copy (`moulds`); nor does any that a
//! webhook wants to see.

mod phases;

use crate::core::{Core, RequestCx, Target, new_uid};
use crate::decode::in_turn;
use crate::managed::{self, WriteKind};
use crate::metadata;
use crate::query::WriteQuery;
use crate::schema;
use crate::webhooks::Hooks;
use crate::write::{Part, Wish};
use arc_swap::ArcSwap;
use orlop_apimachinery::status::Cause;
use orlop_apimachinery::{Object, Status};
use orlop_client::admission::{Admission, AdmissionRequest, Operation};
use orlop_registry::{Context, GenerationRule, Resource};
use serde_json::{Value, json};
use std::collections::HashSet;
use std::sync::Arc;

/// The admission plugins in force.
pub(crate) struct AdmissionDoor(ArcSwap<Arc<dyn Admission>>);

impl AdmissionDoor {
    pub(crate) fn new(admission: Arc<dyn Admission>) -> Self {
        Self(ArcSwap::from_pointee(admission))
    }

    pub(crate) fn set(&self, admission: Arc<dyn Admission>) {
        self.0.store(Arc::new(admission));
    }

    pub(crate) fn get(&self) -> Arc<dyn Admission> {
        (**self.0.load()).clone()
    }
}

/// What is done to an object that is to be stored.
#[derive(Clone, Copy)]
pub(crate) enum Change<'a> {
    /// It is new.
    Create,
    /// A part of it becomes another one.
    Update(Part, &'a Value),
    /// A pod gets its node. Nobody comes to own a field by it.
    Bind,
}

/// The state that a change replaces, and how it was asked for.
pub(crate) struct Asked<'a> {
    pub(crate) change: Change<'a>,
    pub(crate) before: Option<&'a Arc<Object>>,
    pub(crate) query: &'a WriteQuery,
}

impl<'a> Change<'a> {
    const fn operation(self) -> Operation {
        match self {
            Self::Create => Operation::Create,
            Self::Update(..) | Self::Bind => Operation::Update,
        }
    }

    const fn old(self) -> Option<&'a Value> {
        match self {
            Self::Update(_, old) => Some(old),
            Self::Create | Self::Bind => None,
        }
    }

    /// Whether the change may give away more than its author has.
    const fn is_guarded(self) -> bool {
        matches!(self, Self::Create | Self::Update(Part::Main | Part::Status, _))
    }

    /// Takes from the old state what the endpoint may not change, and derives what the server keeps. Doing it twice
    /// changes nothing.
    fn keep(self, cx: &Context<'_>, target: &Target<'_>, new: &mut Value) {
        match self {
            Self::Update(Part::Main, old) => target.row.strategy.prepare_for_update(cx, new, old),
            Self::Update(Part::Status, old) => target.part_strategy().prepare_for_status_update(cx, new, old),
            Self::Update(Part::Field, _) | Self::Create | Self::Bind => {}
        }
    }

    /// Checks the limits on the size and shape of the object, and returns its size in bytes.
    fn check_limits(self, row: &Resource, new: &Value) -> Result<usize, Status> {
        match self {
            Self::Bind => Ok(0),
            Self::Create | Self::Update(..) => orlop_registry::limits::check(row, new, self.old())
                .or_else(|exceeded| refuse(row, new, exceeded).map(|()| 0)),
        }
    }

    /// Says what follows from the object, which is as it will be stored, and checks it.
    fn settle(self, cx: &Context<'_>, target: &Target<'_>, new: &mut Value) -> Result<(), Status> {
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

impl Core {
    /// Makes of a wished object the one that is stored.
    ///
    /// # Errors
    /// Who refuses it, and why.
    pub(crate) async fn admit(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        asked: &Asked<'_>,
        wish: Wish,
    ) -> Result<Value, Status> {
        let (row, Asked { change, before, query }) = (target.row, asked);
        let Wish { mut object, kind } = wish;
        let context = cx.context();
        self.ensure_policies_readable(cx, target)?;
        let size = change.check_limits(row, &object)?;
        in_turn(size, || self.begin(cx, &context, target, asked, kind, &mut object)).await?;
        let size = change.check_limits(row, &object)?;
        if change.is_guarded() {
            self.guard(cx, target, &object, change.old()).await?;
        }
        let operation = change.operation();
        // Of a binding they have seen the Binding.
        let hooks = match change {
            Change::Bind => Hooks::default(),
            Change::Create | Change::Update(..) => self.hooks(cx, target, operation),
        };
        if hooks.is_empty() && !self.admits(target, operation) {
            in_turn(size, || change.settle(&context, target, &mut object)).await?;
        } else {
            let options = options(operation, query);
            let mut request = AdmissionRequest {
                old_object: before.cloned(),
                object: Some(object),
                ..admission_request(cx, target, operation, options, query.dry_run)
            };
            let mend = |object: &mut Value| {
                change.check_limits(row, object)?;
                schema::after_admission(row, object)?;
                row.strategy.default(object);
                // Admission changes no more than the endpoint does.
                change.keep(&context, target, object);
                Ok::<_, Status>(())
            };
            let changed = self.mutate(cx, target, &hooks, &mut request, &mend).await?;
            object = request.object.take().unwrap_or_default();
            // It gives nobody more than he holds.
            if changed && change.is_guarded() {
                self.guard(cx, target, &object, change.old()).await?;
            }
            // Only here the spec is what will be stored, and all that follows from it is right.
            in_turn(size, || change.settle(&context, target, &mut object)).await?;
            request.object = Some(object);
            self.validate(cx, target, &hooks, &request).await?;
            object = request.object.take().unwrap_or_default();
        }
        if matches!(change, Change::Create | Change::Update(Part::Main, _)) {
            for warning in row.strategy.warnings(&context, &object, change.old()) {
                cx.warn(warning);
            }
        }
        Ok(object)
    }

    /// Defaults, and who owns what. Nobody owns what the server fills in later: what plugins add, status, addresses.
    fn begin(
        &self,
        cx: &RequestCx,
        context: &Context<'_>,
        target: &Target<'_>,
        asked: &Asked<'_>,
        kind: WriteKind,
        object: &mut Value,
    ) -> Result<(), Status> {
        let (row, change, query) = (target.row, asked.change, asked.query);
        let old = change.old();
        match change {
            Change::Bind => return Ok(()),
            Change::Update(Part::Field, _) => {}
            Change::Create | Change::Update(..) => {
                schema::defaults(row, object)?;
                row.strategy.default(object);
            }
        }
        if let Change::Update(Part::Status | Part::Field, _) = change {
            change.keep(context, target, object);
            return managed::record(cx, row, object, old, kind, query, target.subresource_name());
        }
        if let Some((id, old)) = old.and_then(|old| Some((schema::of_kind(&row.gvk())?, old))) {
            orlop_registry::schemas().align_unset(id, object, old);
        }
        managed::record(cx, row, object, old, kind, query, "")?;
        if let Change::Create = change {
            self.label_with_topology(row, object)?;
        }
        change.keep(context, target, object);
        Ok(())
    }

    /// Has the plugins judge a request that stores no object of its own. Returns the object that came with it, as they
    /// left it.
    ///
    /// # Errors
    /// Who refuses it, and why.
    pub(crate) async fn admit_request(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        operation: Operation,
        object: Option<Value>,
        before: Option<&Arc<Object>>,
        options: impl FnOnce() -> (Value, bool),
    ) -> Result<Option<Value>, Status> {
        self.ensure_policies_readable(cx, target)?;
        let hooks = self.hooks(cx, target, operation);
        if hooks.is_empty() && !self.admits(target, operation) {
            return Ok(object);
        }
        let (options, dry_run) = options();
        let mut request = AdmissionRequest {
            object,
            old_object: before.cloned(),
            ..admission_request(cx, target, operation, options, dry_run)
        };
        self.mutate(cx, target, &hooks, &mut request, &|_| Ok(())).await?;
        self.validate(cx, target, &hooks, &request).await?;
        Ok(request.object)
    }
}

/// A request for plugins and webhooks, still without objects.
fn admission_request(
    cx: &RequestCx,
    target: &Target<'_>,
    operation: Operation,
    options: Value,
    dry_run: bool,
) -> AdmissionRequest {
    AdmissionRequest {
        uid: new_uid(),
        operation,
        gvr: target.row.gvr.clone(),
        gvk: target.subresource.map_or_else(|| target.row.gvk(), |s| target.row.body_of(s)),
        subresource: target.subresource_name().to_owned(),
        namespace: target.namespace.to_owned(),
        name: target.name.to_owned(),
        object: None,
        old_object: None,
        user: (*cx.user).clone(),
        options,
        dry_run,
    }
}

/// `CreateOptions`, `UpdateOptions`
pub(crate) fn options(operation: Operation, query: &WriteQuery) -> Value {
    let kind = if operation == Operation::Create { "CreateOptions" } else { "UpdateOptions" };
    let mut out = json!({"apiVersion": "meta.k8s.io/v1", "kind": kind});
    if let Value::Object(map) = &mut out {
        if query.dry_run {
            map.insert("dryRun".to_owned(), json!(["All"]));
        }
        if !query.field_manager.is_empty() {
            map.insert("fieldManager".to_owned(), query.field_manager.clone().into());
        }
    }
    out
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
