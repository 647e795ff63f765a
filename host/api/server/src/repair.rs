//! Rewrites stored objects that releases up to 0.2.1 accepted, and that strict decoders cannot read.

use orlop_admission::schema::of_kind;
use orlop_apimachinery::Object;
use orlop_cacher::cache::WatchCache;
use orlop_cacher::storage;
use orlop_registry::{Resource, schemas};
use orlop_store::{Compare, Op, Store, Txn};
use serde_json::Value;

/// The resources whose validation did not reject unusual base64, each with the name of the field that holds it.
const FIELDS: [(&str, &str); 5] = [
    ("configmaps", "binaryData"),
    ("apiservices", "caBundle"),
    ("customresourcedefinitions", "caBundle"),
    ("mutatingwebhookconfigurations", "caBundle"),
    ("validatingwebhookconfigurations", "caBundle"),
];

/// Makes base64 canonical, which does not change what it encodes. Returns whether every object is done.
pub(crate) async fn base64(cache: &WatchCache, store: &dyn Store) -> bool {
    let mut is_done = true;

    for cacher in cache.cachers() {
        let row = cacher.row();
        let field =
            FIELDS.iter().find(|(resource, _)| row.custom.is_none() && *resource == &*row.gvr.resource);
        let Some(&(_, field)) = field else { continue };

        let writes = tokio::task::spawn_blocking(move || {
            cacher.all().iter().filter_map(|entry| rewrite(cacher.row(), entry.object(), field)).collect()
        });
        let writes: Vec<Txn> = writes.await.unwrap_or_default();

        for txn in writes {
            // A conflict is with a later write, which is canonical.
            is_done &= store.txn(txn).await.is_ok();
        }
    }
    is_done
}

/// Returns `None` if the object is canonical.
fn rewrite(row: &Resource, object: &Object, field: &str) -> Option<Txn> {
    if !std::str::from_utf8(&object.bytes()).ok()?.contains(field) {
        return None;
    }

    let mut stored = object.to_value();
    stored["metadata"].as_object_mut()?.remove("resourceVersion");
    let mut canonical = stored.clone();
    schemas().normalize(of_kind(&row.gvk())?, &mut canonical).ok()?;

    // Normalizing also drops what a later release has added, so only the encoded fields are taken over.
    if !copy_fields(&canonical, &mut stored, field) {
        return None;
    }

    let key = storage::key(row.storage()?, object.namespace(), object.name());
    let compares = vec![Compare::ModRevision { key: key.clone(), revision: object.meta().resource_version }];
    Some(Txn { compares, ..Txn::of([Op::Put { key, value: storage::encode(&stored).ok()? }]) })
}

/// Copies every member with the name `field` to the same place in `to`. Returns whether one differed.
fn copy_fields(from: &Value, to: &mut Value, field: &str) -> bool {
    let mut has_changed = false;
    match (from, to) {
        (Value::Array(from), Value::Array(to)) => {
            from.iter().zip(to).for_each(|(from, to)| has_changed |= copy_fields(from, to, field));
        }
        (Value::Object(from), Value::Object(to)) => {
            for (name, to) in to {
                has_changed |= match from.get(name) {
                    Some(from) if name == field => std::mem::replace(to, from.clone()) != *from,
                    Some(from) => copy_fields(from, to, field),
                    None => false,
                };
            }
        }
        _ => {}
    }
    has_changed
}
