//! Rewrites stored objects in place, for migrations that the API would refuse or would count as an edit.

use orlop_apimachinery::{Gvr, Object, Status};
use orlop_cacher::cache::{Scope, WatchCache};
use orlop_cacher::{status, storage};
use orlop_registry::{Resource, find};
use orlop_store::{Compare, Op, Store, Txn};
use serde_json::Value;

/// Changes an object, which has no resourceVersion, and returns whether to store it.
pub type Rewrite = fn(&Resource, &mut Value) -> bool;

pub(crate) async fn all(
    cache: &WatchCache,
    store: &dyn Store,
    resource: &Gvr,
    change: Rewrite,
) -> Result<(), Status> {
    let row =
        find(&resource.group, &resource.version, &resource.resource).ok_or_else(status::no_such_path)?;
    let cacher = cache.require(row)?;

    loop {
        let scanned = cacher.clone();
        let writes = tokio::task::spawn_blocking(move || {
            scanned.all().iter().filter_map(|entry| write(row, entry.object(), change)).collect()
        });
        let writes: Vec<Txn> = writes.await.map_err(|error| Status::internal(error.to_string()))?;

        let mut has_conflict = false;
        for txn in writes {
            has_conflict |= !store.txn(txn).await.map_err(|error| status::from_store(&error))?.succeeded;
        }

        cache.wait_current().await.map_err(|error| status::from_store(&error))?;
        if !has_conflict {
            return cacher.ensure_readable(&Scope::All);
        }
    }
}

fn write(row: &Resource, object: &Object, change: Rewrite) -> Option<Txn> {
    let mut value = object.to_value();
    value["metadata"].as_object_mut()?.remove("resourceVersion");
    if !change(row, &mut value) {
        return None;
    }

    let key = storage::key(row.storage()?, object.namespace(), object.name());
    let compares = vec![Compare::ModRevision { key: key.clone(), revision: object.meta().resource_version }];
    Some(Txn { compares, ..Txn::of([Op::Put { key, value: storage::encode(&value).ok()? }]) })
}
