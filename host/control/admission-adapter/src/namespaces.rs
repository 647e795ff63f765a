//! Checks whether a request is in a namespace that a plugin selects. The Namespace is looked up like a context object.

use super::chain::{Link, is_namespace};
use super::context::{self, ContextError, ContextSource, Place, Prefetched};
use orlop_client::admission::AdmissionRequest;
use orlop_plugin::manifest::admission::ContextObject;
use std::sync::LazyLock;

/// The context index of the Namespace, which no manifest entry can have.
pub(super) const NUMBER: usize = usize::MAX;

pub(super) static NAMESPACE: LazyLock<ContextObject> = LazyLock::new(|| ContextObject {
    name: "namespaceSelector".to_owned(),
    api_version: "v1".to_owned(),
    resource: "namespaces".to_owned(),
    object_name: Some("{namespace}".to_owned()),
    cluster_scoped: true,
    live: true,
    required: false,
    wait_for: Vec::new(),
    only_for: Vec::new(),
    most: None,
});

/// Returns the Namespace lookup if this plugin needs one.
pub(super) fn wanted(link: &Link) -> Option<&'static ContextObject> {
    link.selection.has_namespaces().then(|| &*NAMESPACE)
}

/// Whether the prefetched Namespace shows that the plugin is skipped.
pub(super) fn is_left_out(
    link: &Link,
    place: Place,
    request: &AdmissionRequest,
    prefetched: &Prefetched,
) -> bool {
    let stored =
        wanted(link).and_then(|wanted| context::prefetched(prefetched, place, NUMBER, wanted, request));
    stored.is_some_and(|stored| !takes(link, request, &stored))
}

/// Whether [`is_left_out`] has all that it needs.
pub(super) fn is_known(
    link: &Link,
    place: Place,
    request: &AdmissionRequest,
    prefetched: &Prefetched,
) -> bool {
    wanted(link)
        .is_none_or(|wanted| context::prefetched(prefetched, place, NUMBER, wanted, request).is_some())
}

/// Whether the request's namespace is selected. For worker threads.
pub(super) fn is_selected(
    source: &ContextSource,
    link: &Link,
    place: Place,
    request: &AdmissionRequest,
    prefetched: &mut Prefetched,
) -> Result<bool, ContextError> {
    let Some(wanted) = wanted(link) else { return Ok(true) };
    Ok(takes(link, request, &source.get(prefetched, place, NUMBER, wanted, request, link)?))
}

fn takes(link: &Link, request: &AdmissionRequest, stored: &[u8]) -> bool {
    match &request.object {
        Some(itself) if is_namespace(request) && request.subresource.is_empty() => {
            link.selection.takes_namespace(itself)
        }
        _ => request.namespace.is_empty() || link.selection.takes_stored_namespace(stored),
    }
}
