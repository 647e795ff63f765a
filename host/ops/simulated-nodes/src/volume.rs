//! Confirms the requests of the `local-path` provisioner to create and remove directories, without doing either.

use crate::controller::{Context, Synced};
use orlop_apimachinery::Object;
use orlop_apimachinery::local_path::{CREATE_ON, REMOVE_ON, REMOVED};
use orlop_client::Patch;
use orlop_types::core::v1::PersistentVolume;
use orlop_types::prelude::*;
use serde_json::json;

pub(crate) async fn sync(context: &Context, object: &Object) -> Synced {
    let is_requested = |label| object.label(label).and_then(|node| context.working_node(node)).is_some();
    let api = context.api::<PersistentVolume>("");
    let patch = |body| Patch::merge(body).if_unchanged(object.meta().resource_version);

    if is_requested(CREATE_ON) {
        api.patch(object.name(), patch(json!({"metadata": {"labels": {CREATE_ON: ""}}}))).await?;
    } else if is_requested(REMOVE_ON)
        && PersistentVolume::decode(object)?.status().reason.as_deref() != Some(REMOVED)
    {
        api.patch_status(object.name(), patch(json!({"status": {"reason": REMOVED}}))).await?;
    }
    Ok(None)
}
