//! Confirms the requests of the `local-path` provisioner to create and remove directories, without doing either.

use crate::controller::{Context, Synced, VOLUMES};
use orlop_apimachinery::Object;
use orlop_apimachinery::local_path::{CREATE_ON, REMOVE_ON, REMOVED};
use orlop_client::ResourceRef;

pub(crate) async fn sync(context: &Context, object: &Object) -> Synced {
    let is_requested = |label| object.label(label).and_then(|node| context.working_node(node)).is_some();
    let at = ResourceRef::new(&VOLUMES, "", object.name());
    let mut volume = object.to_unmanaged_value();

    if is_requested(CREATE_ON) {
        volume["metadata"]["labels"][CREATE_ON] = "".into();
        context.update(at, &volume).await?;
    } else if is_requested(REMOVE_ON) && volume["status"]["reason"] != REMOVED {
        volume["status"]["reason"] = REMOVED.into();
        context.update(at.subresource("status"), &volume).await?;
    }
    Ok(None)
}
