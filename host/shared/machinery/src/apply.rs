//! Server-side apply: merges a manager's configuration, removes the fields that the manager no longer applies, and
//! rejects changes to fields that other managers own.

use crate::gvk::{Gvr, split_api_version};
use crate::managed_fields::field_set::{FieldSet, PathElement, render};
use crate::managed_fields::typed::{self, Emptied, View};
use crate::managed_fields::{
    Entry, Managed, ManagedFieldsError, STRIPPED, Writer, associative, compare, without_managed,
};
use crate::schema::decode::parse_json;
use crate::schema::{SchemaSet, TypeId};
use crate::status::{Cause, Details, Reason, Status};
use serde_json::{Map, Value};

/// Maximum number of conflicts in one response.
const MAX_CONFLICTS: usize = 1000;
/// The manager that owns the existing fields when an object without managers is first applied.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";
/// Maximum total size of an object's annotations.
const MAX_ANNOTATION_BYTES: usize = 256 << 10;

/// A field that the applying manager would change but another manager owns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// `"kubectl" using apps/v1`
    pub manager: String,
    /// `.spec.replicas`
    pub path: String,
}

/// The reason an apply request is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// Other managers own some of the fields, with different values. Returned as 409; `force` takes ownership.
    #[error("{}", message(.0))]
    Conflicts(Vec<Conflict>),
    /// The configuration is invalid. Returned as 400.
    #[error("{0}")]
    BadRequest(String),
    /// The stored `managedFields` cannot be decoded. Returned as 500.
    #[error("the stored managed fields cannot be read")]
    Stored(#[source] ManagedFieldsError),
}

impl ApplyError {
    /// Converts the error to the `Status` for the client. `gvr` and `name` identify the object.
    #[must_use]
    pub fn to_status(&self, gvr: &Gvr, name: &str) -> Status {
        match self {
            Self::BadRequest(message) => Status::bad_request(message.clone()),
            Self::Stored(source) => Status::internal(format!("{self}: {source}")),
            Self::Conflicts(conflicts) => {
                let cause = |c: &Conflict| Cause {
                    reason: "FieldManagerConflict".to_owned(),
                    message: format!("conflict with {}", c.manager),
                    field: c.path.clone(),
                };
                let details = Details {
                    name: name.to_owned(),
                    group: gvr.group.to_string(),
                    kind: gvr.resource.to_string(),
                    causes: conflicts.iter().take(MAX_CONFLICTS).map(cause).collect(),
                    ..Details::default()
                };
                Status {
                    details: Some(Box::new(details)),
                    ..Status::failure(Reason::Conflict, self.to_string())
                }
            }
        }
    }
}

fn message(conflicts: &[Conflict]) -> String {
    if let [one] = conflicts {
        return format!("Apply failed with 1 conflict: conflict with {}: {}", one.manager, one.path);
    }
    let (count, mut lines) = (conflicts.len(), Vec::new());
    let conflicts = conflicts.get(..MAX_CONFLICTS).unwrap_or(conflicts);
    let mut managers: Vec<&str> = conflicts.iter().map(|c| c.manager.as_str()).collect();
    managers.sort_unstable();
    managers.dedup();
    for manager in managers {
        lines.push(format!("conflicts with {manager}:"));
        lines.extend(conflicts.iter().filter(|c| c.manager == manager).map(|c| format!("- {}", c.path)));
    }
    format!("Apply failed with {count} conflicts: {}", lines.join("\n"))
}

fn describe(entry: &Entry) -> String {
    let mut text = format!("{:?}", entry.manager);
    if !entry.subresource.is_empty() {
        text.push_str(&format!(" with subresource {:?}", entry.subresource));
    }
    if !entry.applies {
        text.push_str(&format!(" using {}", entry.api_version));
    }
    text
}

/// Applies `config` to `live` (`None` if the object does not exist yet) and returns the new object with its
/// `managedFields`, before defaulting.
///
/// `config` must match the schema's types. Its nulls and empty lists are owned and merged like other values, so the
/// caller must normalize the result. If nothing changes, the result equals `live`. `reset` holds the fields that
/// callers of this endpoint cannot own.
///
/// # Errors
/// Returns [`ApplyError`] for conflicts, an invalid configuration or undecodable `managedFields`.
pub fn apply(
    set: &SchemaSet,
    id: TypeId,
    live: Option<&Value>,
    config: &Value,
    writer: &Writer<'_>,
    force: bool,
    reset: Option<&FieldSet>,
) -> Result<Value, ApplyError> {
    if config.get("metadata").and_then(|m| m.get("managedFields")).is_some_and(|list| !list.is_null()) {
        return Err(ApplyError::BadRequest("metadata.managedFields must be nil".to_owned()));
    }
    let faults = associative::faults(set, id, config);
    if !faults.is_empty() {
        return Err(untypable(config, &faults));
    }
    let mut managed =
        live.map_or_else(|| Ok(Managed::default()), Managed::decode).map_err(ApplyError::Stored)?;
    let old = live.map_or_else(|| Value::Object(Map::new()), without_managed);
    if live.is_some() && managed.entries.is_empty() {
        let added = compare(set, id, &Value::Null, &old).without(&STRIPPED, reset);
        managed.entries.push(Entry {
            manager: BEFORE_FIRST_APPLY.to_owned(),
            applies: false,
            api_version: writer.api_version.to_owned(),
            subresource: writer.subresource.to_owned(),
            time: writer.now.to_owned(),
            fields: added.modified.join(added.added),
        });
    }
    let root = typed::root(set, id);
    let mut wanted = typed::field_set(set, id, config);
    wanted.subtract(&STRIPPED, false);
    if let Some(reset) = reset {
        wanted.subtract(reset, true);
    }
    let own = managed.position(writer, true);
    let last = own.and_then(|at| managed.entries.get(at)).map(|entry| &entry.fields);
    let merged = typed::merge(set, root, &old, config);
    let object = match last.and_then(|last| prune(set, root, id, &merged, &managed, own, last, &wanted)) {
        // A section that is applied empty stays, even if its last field has just been removed.
        Some(pruned) => typed::merge(set, root, &pruned, config),
        None => merged,
    };

    // The difference matters only to other managers, which conflict with it or lose its fields.
    if managed.entries.len() > usize::from(own.is_some()) {
        let comparison = compare(set, id, &old, &object).without(&STRIPPED, reset);
        if !force {
            let mut changed = comparison.modified.union(&comparison.added);
            // kubectl may take over the fields that it previously set with client-side apply.
            if let Some(live) = live.filter(|_| writer.manager == "kubectl") {
                changed.subtract(&client_side_applied(set, id, live), false);
            }

            let conflicts = find_conflicts(&managed, own, &changed);
            if !conflicts.is_empty() {
                return Err(ApplyError::Conflicts(conflicts));
            }
        }
        managed.release(&comparison, own);
    }

    let unchanged = live.is_some() && object == old;
    match own.and_then(|at| managed.entries.get_mut(at)) {
        Some(entry) => {
            if !unchanged || entry.fields != wanted || entry.api_version != writer.api_version {
                writer.now.clone_into(&mut entry.time);
            }
            entry.fields = wanted;
            writer.api_version.clone_into(&mut entry.api_version);
        }
        None => managed.entries.push(Entry {
            manager: writer.manager.to_owned(),
            applies: true,
            api_version: writer.api_version.to_owned(),
            subresource: writer.subresource.to_owned(),
            time: writer.now.to_owned(),
            fields: wanted,
        }),
    }
    let mut object = object;
    if writer.manager == "kubectl" {
        keep_annotation(&mut object, config);
    }
    managed.encode(&mut object);
    Ok(object)
}

/// Builds upstream's error for a configuration that does not match its schema. An example of `errors` is `.spec.foo:
/// field not declared in schema`.
#[must_use]
pub fn untypable(config: &Value, errors: &[String]) -> ApplyError {
    let text = |path: &str| config.pointer(path).and_then(Value::as_str).unwrap_or_default();
    let (group, version) = split_api_version(text("/apiVersion"));
    let separator = if group.is_empty() { "" } else { "/" };
    let errors = match errors {
        [one] => one.clone(),
        several => format!("errors:\n  {}", several.join("\n  ")),
    };
    ApplyError::BadRequest(format!(
        "failed to create typed patch object ({}/{}; {group}{separator}{version}, Kind={}): {errors}",
        text("/metadata/namespace"),
        text("/metadata/name"),
        text("/kind")
    ))
}

/// The annotation in which client-side `kubectl apply` stores the configuration.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Returns the fields that client-side apply set and that have not changed since.
fn client_side_applied(set: &SchemaSet, id: TypeId, live: &Value) -> FieldSet {
    let annotation =
        live.get("metadata").and_then(|m| m.get("annotations")).and_then(|a| a.get(LAST_APPLIED));
    let last = annotation.and_then(Value::as_str).and_then(|text| parse_json(text.as_bytes()).ok());
    let Some(last) = last.map(|decoded| decoded.value) else { return FieldSet::default() };
    let difference = compare(set, id, &last, live);
    typed::field_set(set, id, &last)
        .difference(&difference.modified)
        .difference(&difference.added)
        .difference(&difference.removed)
}

/// Updates the last-applied annotation, if present, to the new configuration. The text must be exactly what kubectl
/// would write, or `kubectl diff` would report a change.
fn keep_annotation(object: &mut Value, config: &Value) {
    let annotations = object.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut);
    let Some(annotations) = annotations.filter(|all| all.get(LAST_APPLIED).is_some_and(|text| text != ""))
    else {
        return;
    };
    let mut applied = config.clone();
    if let Some(metadata) = applied.get_mut("metadata").and_then(Value::as_object_mut) {
        match metadata.get_mut("annotations") {
            Some(Value::Object(own)) => own.remove(LAST_APPLIED),
            _ => metadata.remove("annotations"),
        };
    }
    // Go escapes these characters, which occur only in strings.
    let mut text = format!("{applied}\n");
    for escaped in ['<', '>', '&', '\u{2028}', '\u{2029}'] {
        text = text.replace(escaped, &format!("\\u{:04x}", u32::from(escaped)));
    }
    annotations.insert(LAST_APPLIED.to_owned(), text.into());
    let bytes: usize =
        annotations.iter().map(|(key, value)| key.len() + value.as_str().map_or(0, str::len)).sum();
    if bytes > MAX_ANNOTATION_BYTES {
        annotations.remove(LAST_APPLIED);
    }
}

fn find_conflicts(managed: &Managed, own: Option<usize>, changed: &FieldSet) -> Vec<Conflict> {
    let mut conflicts = Vec::new();
    for (at, entry) in managed.entries.iter().enumerate() {
        if own == Some(at) {
            continue;
        }
        let manager = describe(entry);
        for path in entry.fields.intersection(changed).paths() {
            conflicts.push(Conflict { manager: manager.clone(), path: render(&path) });
        }
    }
    conflicts.sort_by(|a, b| a.manager.cmp(&b.manager));
    conflicts
}

/// Removes the fields from the manager's previous apply that no manager owns any more. Returns `None` if there are
/// none.
#[expect(clippy::too_many_arguments, reason = "this is one step of apply, extracted for readability")]
fn prune(
    set: &SchemaSet,
    root: View<'_>,
    id: TypeId,
    merged: &Value,
    managed: &Managed,
    own: Option<usize>,
    last: &FieldSet,
    wanted: &FieldSet,
) -> Option<Value> {
    if last == wanted || last.difference(wanted).is_empty() {
        return None;
    }
    let named = |fields: &FieldSet| typed::with_named_fields(set, root, fields);
    let remove = |gone: &FieldSet| {
        typed::remove(set, root, merged, gone, Emptied::Null).unwrap_or_else(|| Value::Object(Map::new()))
    };
    let last = named(last);
    let everything = named(&typed::field_set(set, id, merged));
    let pruned = remove(&last);
    // Restore the fields that other managers own or that this manager still applies. No manager owns the name, but it
    // is always kept: otherwise all metadata would be removed along with the last metadata field that the manager gave
    // up.
    let mut owned = wanted.union(&fields(&[&["metadata", "name"]]));
    for (at, entry) in managed.entries.iter().enumerate() {
        if own != Some(at) {
            owned.extend(&entry.fields);
        }
    }
    let kept = named(&typed::field_set(set, id, &pruned));
    let pruned = remove(&everything.difference(&kept.union(&named(&owned))));
    // Also restore unowned fields that were nested in a removed item.
    let kept = named(&typed::field_set(set, id, &pruned));
    let gone = everything.difference(&kept).intersection(&last);
    Some(
        typed::remove(set, root, merged, &gone, Emptied::Remove).unwrap_or_else(|| Value::Object(Map::new())),
    )
}

/// Builds a field set from paths such as `["status"]`, for tests and for `reset` sets.
#[must_use]
pub fn fields(paths: &[&[&str]]) -> FieldSet {
    let mut set = FieldSet::default();
    for path in paths {
        let path: Vec<PathElement> = path.iter().map(|name| PathElement::field(name)).collect();
        set.insert(&path);
    }
    set
}

#[cfg(test)]
mod tests;
