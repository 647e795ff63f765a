//! The AdmissionReviews that `orlop attach` receives, and the patches with which it responds.

use anyhow::{Result, ensure};
use orlop_apimachinery::patch::json_patch;
use orlop_attach::webhook::review;
use serde_json::json;

pub(crate) fn seeds() -> Result<Vec<Vec<u8>>> {
    let review = json!({ "apiVersion": "admission.k8s.io/v1", "request": {
        "uid": "1", "operation": "UPDATE", "namespace": "shop", "name": "web", "dryRun": false,
        "kind": { "group": "", "version": "v1", "kind": "Pod" },
        "resource": { "group": "", "version": "v1", "resource": "pods" },
        "userInfo": { "username": "ann", "groups": ["shop"], "extra": { "scopes": ["a"] } },
        "object": { "metadata": { "name": "web", "labels": { "a/b": "c" } }, "spec": [{ "a": 1 }, 2] },
        "oldObject": { "metadata": { "name": "web", "labels": { "~": "d" } }, "spec": [{}, null] },
    }});
    Ok(vec![serde_json::to_vec(&review)?])
}

/// The patch between the two objects of a review turns the old one into the new one.
pub(crate) fn run(input: &[u8]) -> Result<()> {
    let Ok(request) = review::parse(input) else { return Ok(()) };
    let Some((old, new)) = request.old_object.zip(request.object) else { return Ok(()) };

    let mut object = old.to_value();
    let patch = review::patch(&object, &new).into();
    // A patch can exceed the limits of the function that applies it.
    ensure!(json_patch(&mut object, &patch).is_err() || object == new, "the patch gives another object");
    Ok(())
}
