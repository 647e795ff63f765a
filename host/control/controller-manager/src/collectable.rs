//! Selects the served resources whose objects the garbage collector and the namespace controller delete.

use orlop_client::{ApiResource, Served};
use orlop_types::resources::{EVENTS, PLUGIN_CHUNKS};

/// Whether a resource can be collected and emptied. Its objects are the same in all versions, so only one counts.
pub(crate) fn is_deletable(resource: &ApiResource) -> bool {
    let can = |verb: &str| resource.verbs.iter().any(|v| v == verb);
    resource.preferred && ["list", "watch", "delete"].into_iter().all(can)
}

/// Whether a resource takes part in garbage collection: as upstream, all deletable ones except events.
pub(crate) fn is_collectable(resource: &ApiResource) -> bool {
    let gvr = &resource.gvr;
    // The plugin manager collects its chunks itself, and they are too large to cache.
    let is_chunk = gvr.group == PLUGIN_CHUNKS.group && gvr.resource == PLUGIN_CHUNKS.resource;
    is_deletable(resource) && gvr.resource != EVENTS.resource && !is_chunk
}

/// Returns the resources that are [collectable](is_collectable).
pub(crate) fn collectable(served: &Served) -> impl Iterator<Item = &ApiResource> {
    served.all().iter().filter(|resource| is_collectable(resource))
}
