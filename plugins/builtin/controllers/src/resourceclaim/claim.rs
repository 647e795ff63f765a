//! Releases the reservations and the allocation of a ResourceClaim whose pods are done.

use crate::resourceclaim::{CLAIMS, Object, VERSION, is_done, patch_status};
use orlop_sdk::apimachinery::json::list;
use orlop_sdk::controller::Write;
use orlop_sdk::serde_json::{Value, json};

/// The finalizer that schedulers add to the claims that they allocate.
const FINALIZER: &str = "resource.kubernetes.io/delete-protection";

pub(crate) fn sync(claim: &Object, consumers: &[Object], owner: Option<&Object>) -> Option<Write> {
    let meta = &claim.metadata;
    let reserved = list(&claim.status["reservedFor"]);
    let stays = |entry: &&Value| {
        let is_pod = entry["resource"] == "pods" && entry["apiGroup"].as_str().is_none_or(str::is_empty);
        !is_pod || consumers.iter().any(|pod| entry["uid"] == pod.metadata.uid && !is_done(pod))
    };
    let left: Vec<&Value> = reserved.iter().filter(stays).collect();
    let (shrinks, is_protected) = (left.len() < reserved.len(), meta.has_finalizer(FINALIZER));
    if !left.is_empty() || shrinks && !is_protected {
        return shrinks.then(|| patch_status(claim, json!({"reservedFor": left})));
    }
    // A scheduler adds the finalizer before it allocates, so one that is not deleted keeps it.
    let is_leaving = is_protected && meta.is_being_deleted();
    if shrinks || is_leaving && !claim.status["allocation"].is_null() {
        return Some(patch_status(claim, json!({"reservedFor": null, "allocation": null, "devices": null})));
    }
    if is_leaving {
        return Some(Write::finalizer(VERSION, CLAIMS, meta, FINALIZER, false));
    }
    (!meta.is_being_deleted() && owner.is_some_and(is_done)).then(|| Write::delete(VERSION, CLAIMS, meta))
}
