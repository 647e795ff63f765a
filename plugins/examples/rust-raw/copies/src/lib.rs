//! Copies the ConfigMaps of the namespace `shared` into each namespace with the label `copies=wanted`.

use orlop_sdk::controller::{Controller, Item, Meta, Plan, Write};
use orlop_sdk::serde_json::{Value, json};
use std::collections::BTreeSet;

const CONTENT: [&str; 2] = ["data", "binaryData"];

/// The plugin; it has no configuration.
pub struct Copies;

impl Controller for Copies {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, _now: i64) -> Plan {
        writes(item).map_or_else(Plan::error, Plan::writes)
    }
}

fn writes(item: &Item<'_>) -> Result<Vec<Write>, String> {
    let (name, metas) = (&item.key.name, item.metas("copies"));
    // Every namespace already has its own.
    if name == "kube-root-ca.crt" {
        return Ok(Vec::new());
    }
    let delete = |copy: &Meta| Write::delete("v1", "configmaps", copy);
    let Some(original) = item.first::<Value>("original")? else {
        return Ok(metas.iter().map(delete).collect());
    };
    let filled = |mut copy: Value| {
        for field in CONTENT {
            copy[field] = original[field].clone();
        }
        copy
    };
    let mut lacking: BTreeSet<String> = item.metas("takers").into_iter().map(|meta| meta.name).collect();
    let mut writes = Vec::new();
    for (meta, copy) in metas.iter().zip(item.input::<Value>("copies")?) {
        if !lacking.remove(&meta.namespace) {
            writes.push(delete(meta));
        } else if CONTENT.iter().any(|field| copy[field] != original[field]) {
            writes.push(Write::update("v1", "configmaps", meta, filled(copy)).ignoring("NotFound"));
        }
    }
    for namespace in lacking {
        let copy = filled(json!({"metadata": {"name": name, "labels": {"copy-of": name}}}));
        // A ConfigMap with that name but without the label is not a copy, and is left unchanged.
        writes.push(
            Write::create("v1", "configmaps", &namespace, copy)
                .ignoring("AlreadyExists")
                .ignoring("NamespaceTerminating"),
        );
    }
    Ok(writes)
}

orlop_sdk::export_controller!(Copies);
