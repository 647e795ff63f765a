//! Decides which requests a plugin receives. A master that runs the plugin and one that has only its recorded scope use
//! the same functions, so that they agree.

use super::chain::{NODES, is_namespace};
use orlop_client::admission::AdmissionRequest;
use orlop_plugin::manifest::admission::{Filter, Rule};
use orlop_plugin_set::selection::{Selection, selects};

/// Returns the rules that match a request, including their filters.
pub(super) fn rules<'r>(rules: &'r [Rule], request: &AdmissionRequest) -> impl Iterator<Item = &'r Rule> {
    let AdmissionRequest { operation, gvr, subresource, namespace, .. } = request;
    rules.iter().filter(move |rule| {
        rule.matches(operation.as_str(), &gvr.group, &gvr.resource, subresource)
            && rule.matches_scope(!namespace.is_empty() && !is_namespace(request))
            && passes(&rule.filter, request)
    })
}

/// Whether a plugin with these rules and settings receives a request, apart from its `namespaceSelector`.
pub(super) fn receives(
    declared: &[Rule],
    nodes_only: bool,
    selection: &Selection,
    request: &AdmissionRequest,
) -> bool {
    (!nodes_only || request.user.in_group(NODES))
        && rules(declared, request).next().is_some()
        && selection.takes_request(request)
}

fn passes(filter: &Filter, request: &AdmissionRequest) -> bool {
    let namespace = if is_namespace(request) { &request.name } else { &request.namespace };
    if filter.is_empty() || namespace.is_empty() {
        return true;
    }

    let selector = filter.selector().filter(|_| request.subresource.is_empty());
    filter.matches_namespace(namespace)
        && selector.is_none_or(|it| selects(&it, request.object.as_ref(), request.old_object.as_deref()))
}
