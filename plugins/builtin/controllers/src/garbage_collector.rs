//! The `garbage-collector-controller`, which deletes objects whose owners are gone and performs foreground and orphan
//! deletion.
//!
//! The host reads the object, and every owner that is missing from its cache, directly from the API, so a stale cache
//! never causes a deletion. Every write has the observed `resourceVersion` as a precondition.
//!
//! Source of the behavior: `k8s.io/kubernetes/pkg/controller/garbagecollector`.

use orlop_sdk::controller::{Controller, Event, Item, Meta, OwnerReference, Plan, Write};
use orlop_sdk::serde_json::{Value, json};
use serde::Deserialize;

const FOREGROUND: &str = "foregroundDeletion";
const ORPHAN: &str = "orphan";

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct GarbageCollector;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Object {
    metadata: Meta,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Owner {
    reference: OwnerReference,
    state: String,
    /// The owner is in another namespace, which is invalid.
    elsewhere: bool,
    metadata: Meta,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Dependent {
    api_version: String,
    resource: String,
    metadata: Meta,
}

fn has(meta: &Meta, finalizer: &str) -> bool {
    meta.finalizers.iter().any(|f| f == finalizer)
}

fn waits_for_dependents(meta: &Meta) -> bool {
    meta.is_being_deleted() && has(meta, FOREGROUND)
}

impl Controller for GarbageCollector {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, _now: i64) -> Plan {
        plan(item).unwrap_or_else(Plan::error)
    }
}

fn plan(item: &Item<'_>) -> Result<Plan, String> {
    let Some(Object { metadata: meta }) = item.object()? else { return Ok(Plan::default()) };
    let dependents: Vec<Dependent> = item.input("dependents")?;
    if meta.is_being_deleted() {
        return Ok(if has(&meta, ORPHAN) {
            orphan(item, &meta, &dependents)
        } else if has(&meta, FOREGROUND) {
            foreground(item, &meta, &dependents)
        } else {
            Plan::default()
        });
    }
    let owners: Vec<Owner> = item.input("owners")?;
    let dangling = |o: &Owner| o.state == "Absent";
    let waiting = |o: &Owner| o.state == "Present" && waits_for_dependents(&o.metadata);
    let solid: Vec<&Owner> = owners.iter().filter(|o| !dangling(o) && !waiting(o)).collect();
    let mut plan = Plan::default();
    plan.writes.extend(owners.iter().filter(|o| o.elsewhere).map(|o| invalid_namespace(&o.reference, &meta)));
    if owners.is_empty() || solid.len() == owners.len() {
        return Ok(plan);
    }
    if !solid.is_empty() {
        // The object still has an owner, so only remove the other references.
        let rest: Vec<&OwnerReference> = solid.iter().map(|o| &o.reference).collect();
        plan.writes.push(own(item, &meta, references(&rest)));
        return Ok(plan);
    }
    let policy = if owners.iter().any(waiting) && !dependents.is_empty() {
        // A cycle of objects that wait for each other would never be deleted.
        if dependents.iter().any(|d| waits_for_dependents(&d.metadata)) {
            let unblocked: Vec<OwnerReference> = meta
                .owner_references
                .iter()
                .map(|r| OwnerReference { block_owner_deletion: Some(false), ..r.clone() })
                .collect();
            if unblocked != meta.owner_references {
                let body = references(&unblocked.iter().collect::<Vec<_>>());
                return Ok(Plan::write(own(item, &meta, body)));
            }
        }
        "Foreground"
    } else if has(&meta, ORPHAN) {
        "Orphan"
    } else if has(&meta, FOREGROUND) {
        "Foreground"
    } else {
        "Background"
    };
    let mut delete = Write::delete(&item.key.api_version, &item.key.resource, &meta).at_revision(&meta);
    delete.propagation = policy;
    plan.writes.push(delete);
    Ok(plan)
}

/// Builds the event that explains why an object is deleted, or is never collected, although its owner appears to exist.
fn invalid_namespace(owner: &OwnerReference, dependent: &Meta) -> Write {
    let OwnerReference { api_version, kind, name, uid, .. } = owner;
    let namespace = &dependent.namespace;
    let message = format!(
        "ownerRef [{api_version}/{kind}, namespace: {namespace}, name: {name}, uid: {uid}] does not exist in namespace {namespace:?}"
    );
    Write::event(Event::warning("OwnerRefInvalidNamespace", message))
}

fn references(rest: &[&OwnerReference]) -> Value {
    json!({"metadata": {"ownerReferences": if rest.is_empty() { Value::Null } else { json!(rest) }}})
}

/// Patches the key's object, at the observed `resourceVersion`.
fn own(item: &Item<'_>, meta: &Meta, body: Value) -> Write {
    Write::patch(&item.key.api_version, &item.key.resource, meta, body).at_revision(meta).ignoring("NotFound")
}

fn without_finalizer(item: &Item<'_>, meta: &Meta, finalizer: &str) -> Write {
    let rest: Vec<&String> = meta.finalizers.iter().filter(|f| *f != finalizer).collect();
    own(
        item,
        meta,
        json!({"metadata": {"finalizers": if rest.is_empty() { Value::Null } else { json!(rest) }}}),
    )
}

/// Orphans the dependents, then removes the owner's finalizer.
fn orphan(item: &Item<'_>, meta: &Meta, dependents: &[Dependent]) -> Plan {
    let free = |d: &Dependent| {
        let rest: Vec<&OwnerReference> =
            d.metadata.owner_references.iter().filter(|r| r.uid != meta.uid).collect();
        Write::patch(&d.api_version, &d.resource, &d.metadata, references(&rest))
            .at_revision(&d.metadata)
            .ignoring("NotFound")
            .in_parallel()
    };
    let mut writes: Vec<Write> = dependents.iter().map(free).collect();
    writes.push(without_finalizer(item, meta, ORPHAN));
    Plan::writes(writes)
}

/// Removes the owner's finalizer once no dependent blocks it. The dependents are deleted under their own keys.
fn foreground(item: &Item<'_>, meta: &Meta, dependents: &[Dependent]) -> Plan {
    let blocks = |d: &&Dependent| {
        d.metadata.owner_references.iter().any(|r| r.uid == meta.uid && r.block_owner_deletion == Some(true))
    };
    if dependents.iter().any(|d| blocks(&d)) {
        return Plan::default();
    }
    Plan::write(without_finalizer(item, meta, FOREGROUND))
}

/// The manifest.
pub const MANIFEST: &str = include_str!("garbage_collector/manifest.json");
