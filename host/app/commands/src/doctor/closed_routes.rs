//! Finds the Ingresses and HTTPRoutes whose pods do not admit the ingress controller.
//!
//! It only reads the API, and sends no request to the pods.

use anyhow::{Context, Result};
use orlop_client::ApiClient;
use orlop_doctor::{Report, Severity};
use orlop_ingress::{RouteBackend, Survey};
use orlop_network_policy::{INGRESS_PEER, IngressHost, Snapshot, Target};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(20);
/// How many nodes or policies a message names.
const MAX_NAMES: usize = 5;

/// A route that cannot reach some of its pods through some nodes.
#[derive(Default)]
pub(crate) struct ClosedRoute {
    policies: BTreeSet<String>,
    nodes: BTreeSet<String>,
    ports: BTreeSet<String>,
}

fn names(all: &BTreeSet<impl ToString>) -> String {
    let shown = all.iter().take(MAX_NAMES).map(ToString::to_string).collect::<Vec<_>>().join(", ");
    match all.len().saturating_sub(MAX_NAMES) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

impl ClosedRoute {
    pub(crate) fn cause(&self) -> String {
        format!(
            "the NetworkPolicy {} closes its pods to the ingress on {}, so requests get status 503, \
             also on the pod's own node",
            names(&self.policies),
            names(&self.nodes)
        )
    }

    pub(crate) fn remedy(&self) -> String {
        let ports: Vec<String> = self.ports.iter().map(|port| format!("{{port: {port}}}")).collect();
        format!("add to the policy's spec.ingress: {{from: [{INGRESS_PEER}], ports: [{}]}}", ports.join(", "))
    }
}

/// Returns the endpoints of a backend or, without any, the pods that it waits for, each with its port.
fn targets(backend: &RouteBackend) -> Vec<(Target<'_>, String)> {
    if backend.endpoints.is_empty() && !backend.selector.is_empty() {
        let port = &backend.target_port;
        let number = port.as_u64().and_then(|number| number.try_into().ok());
        let name = port.as_str().map_or_else(|| port.to_string(), str::to_owned);
        return vec![(Target::Labels(&backend.selector, number), name)];
    }

    backend.endpoints.iter().map(|at| (Target::Endpoint(*at), at.port().to_string())).collect()
}

/// Returns the closed routes by kind, namespace and name.
pub(crate) async fn find(client: Arc<dyn ApiClient>) -> Result<BTreeMap<String, ClosedRoute>> {
    let mut closed = BTreeMap::<String, ClosedRoute>::new();
    let policies = tokio::time::timeout(TIMEOUT, Snapshot::read(client.as_ref())).await;
    let Some(policies) = policies.context("timed out reading the NetworkPolicies and their pods")?? else {
        return Ok(closed);
    };
    let survey =
        tokio::time::timeout(TIMEOUT, Survey::read(client)).await.context("timed out reading the routes")?;

    let hosts: Vec<_> =
        survey.nodes.iter().filter_map(|node| Some((node.name(), IngressHost::of(node)?))).collect();
    for backend in &survey.backends {
        for (target, port) in targets(backend) {
            let isolating = policies.policies_of(&backend.namespace, target);
            if isolating.is_empty() {
                continue;
            }

            let kept_out =
                hosts.iter().filter(|(_, host)| policies.is_closed(*host, &backend.namespace, target));
            let nodes: Vec<String> = kept_out.map(|(name, _)| (*name).to_owned()).collect();
            if !nodes.is_empty() {
                let route = closed.entry(backend.route.clone()).or_default();
                route.nodes.extend(nodes);
                route.policies.extend(isolating);
                route.ports.insert(port);
            }
        }
    }
    Ok(closed)
}

/// Adds a warning for each closed route.
pub(super) async fn examine(client: Arc<dyn ApiClient>, report: &mut Report) {
    match find(client).await {
        Ok(closed) => {
            for (name, route) in closed {
                report.add(Severity::Warning, "route-closed", &name, &route.cause(), &route.remedy());
            }
        }
        Err(error) => report.not_examined.push(format!("routes that NetworkPolicies close: {error:#}")),
    }
}
