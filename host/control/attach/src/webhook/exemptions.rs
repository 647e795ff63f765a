//! The requests that kube-apiserver never sends to plugins, so that Orlop can always start and be repaired.
//!
//! Invariant: none of these exemptions depends on a label or on anything else that a tenant can set.

use crate::Installation;
use orlop_admission_adapter::hooks::Hook;
use serde_json::{Value, json};

const IS_NODE: &str = "has(request.userInfo.groups) && 'system:nodes' in request.userInfo.groups";
const IS_JOINING: &str = "has(request.userInfo.groups) && 'system:bootstrappers' in request.userInfo.groups";
const IS_CONTROL_PLANE: &str = "request.userInfo.username.startsWith('system:kube-') \
    || request.userInfo.username.startsWith('system:serviceaccount:kube-system:')";
/// kubeadm's administrators are not in `system:masters`.
const IS_ADMINISTRATOR: &str = "authorizer.group('*').resource('*').check('*').allowed()";
/// The request's `GROUP/RESOURCE`, and the same with its subresource.
const RESOURCE: &str = "(request.resource.group + '/' + request.resource.resource)";
const PATH: &str = "(request.resource.group + '/' + request.resource.resource \
    + (has(request.subResource) ? '/' + request.subResource : ''))";

/// They are exempt in every installation.
pub(super) const SYSTEM_NAMESPACES: [&str; 2] = ["kube-system", "kube-node-lease"];

fn namespaces(installation: &Installation) -> [&str; 3] {
    let [system, leases] = SYSTEM_NAMESPACES;
    [&installation.namespace, system, leases]
}

/// Returns the `matchConditions` of a webhook.
pub(super) fn conditions(installation: &Installation, hook: &Hook) -> Vec<Value> {
    let namespaces =
        format!("has(request.namespace) && request.namespace in {}", json!(namespaces(installation)));

    // On Orlop, a plugin receives the bound pod. It could not decide the same about a Binding.
    let resources = format!(
        "request.resource.group in ['orlop.dev', 'authentication.k8s.io', 'authorization.k8s.io'] \
         || {PATH} in ['/pods/binding', '/bindings']"
    );
    let control_plane = format!(
        "request.userInfo.username == 'system:apiserver' \
         || ({IS_NODE} || {IS_JOINING} || {IS_CONTROL_PLANE}) && ({PATH} == '/serviceaccounts/token' \
         || {RESOURCE} in ['/nodes', 'storage.k8s.io/csinodes', 'coordination.k8s.io/leases', \
         'certificates.k8s.io/certificatesigningrequests'])"
    );
    let own_objects = format!(
        "request.resource.group in ['rbac.authorization.k8s.io', 'apiextensions.k8s.io'] \
         && has(request.name) && request.name.contains('orlop') && ({IS_CONTROL_PLANE} || {IS_ADMINISTRATOR})"
    );

    let exemptions = [
        ("system-namespaces", namespaces),
        ("resources", resources),
        ("control-plane", control_plane),
        ("orlop-objects", own_objects),
        ("orlop-user", own_requests(installation)),
    ];
    let network = matches_all_groups(hook).then(|| ("network-plugins", network_plugins()));
    let conditions = exemptions
        .into_iter()
        .chain(network)
        .map(|(name, cel)| json!({ "name": format!("exclude-{name}"), "expression": format!("!({cel})") }));
    let nodes = hook.nodes_only.then(|| json!({ "name": "nodes-only", "expression": IS_NODE }));
    let filters =
        super::filters::condition(&hook.rules).map(|cel| json!({ "name": "filters", "expression": cel }));
    conditions.chain(nodes).chain(filters).collect()
}

pub(super) fn matches_all_groups(hook: &Hook) -> bool {
    hook.rules.iter().flat_map(|rule| &rule.api_groups).any(|group| group == "*")
}

/// Network plugins write Nodes and cluster-scoped custom resources, such as IP address blocks, before Orlop's pods can
/// start. No namespace selector excludes those. A policy that names their API group still receives them.
fn network_plugins() -> String {
    format!(
        "!has(request.namespace) && request.operation in ['CREATE', 'UPDATE'] \
         && ({RESOURCE} == '/nodes' || request.resource.group.contains('.') && !request.resource.group.endsWith('.k8s.io')) \
         && request.userInfo.username.startsWith('system:serviceaccount:') \
         && ({IS_CONTROL_PLANE} || authorizer.group('').resource('nodes').subresource('status').check('patch').allowed()) \
         && !{IS_ADMINISTRATOR}"
    )
}

fn own_requests(installation: &Installation) -> String {
    let is_own = format!("request.userInfo.username == {}", json!(installation.user));
    if installation.user.starts_with(&format!("system:serviceaccount:{}:", installation.namespace)) {
        return is_own;
    }

    // A person may use the same kubeconfig, and expects policies to apply to their workloads.
    format!(
        "{is_own} && ({PATH} in ['/events', '/pods/status'] || request.resource.group in \
         ['rbac.authorization.k8s.io', 'apiextensions.k8s.io', 'events.k8s.io', 'wgpolicyk8s.io'])"
    )
}

/// Returns a message for the Plugin's status if it asks by name for requests that it never receives.
pub(super) fn conflict(installation: &Installation, hook: &Hook) -> Option<String> {
    let exempt = namespaces(installation);
    if let Some(namespace) = hook.namespaces.iter().flatten().find(|name| exempt.contains(&name.as_str())) {
        return Some(format!(
            "plugins receive no requests in the namespace {namespace}; remove it from spec.namespaces"
        ));
    }

    // A Rego policy for all kinds names `pods/binding` beside its wildcard.
    let mut resources = hook.rules.iter().flat_map(|rule| &rule.resources);
    if resources.clone().any(|name| name == "*") {
        return None;
    }

    let resource = resources
        .find(|name| *name == "pods/binding" || hook.nodes_only && name.split('/').next() == Some("nodes"))?;
    Some(format!("its rule for {resource} has no effect, because this cluster exempts those requests"))
}
