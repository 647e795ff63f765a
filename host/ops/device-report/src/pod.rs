//! The claims of one pod, and what keeps it from using devices.

use crate::cluster::{Claim, Cluster, device_id};
use crate::message;
use crate::problem::{Diagnosis, Kind, Problem};
use crate::search::Search;
use orlop_devices::api::{DeviceRequest, ResourceClaimSpec};
use orlop_responses::devices::PodClaim;
use orlop_types::core::v1::{Pod, PodResourceClaim, ResourceHealth};
use orlop_types::prelude::*;
use std::collections::BTreeSet;

/// See the module.
#[derive(Debug)]
pub struct PodReport {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub name: String,
    /// Those of its claims that exist and are visible.
    pub claims: Vec<PodClaim>,
    /// `None` if nothing is known to be wrong with its devices.
    pub problem: Option<Problem>,
}

impl PodReport {
    pub(crate) fn new(cluster: &Cluster<'_>, search: &mut Search, pod: &Pod, message: Option<&str>) -> Self {
        let namespace = pod.namespace().to_owned();
        let name = pod.name().to_owned();
        let claims = claims(cluster, pod);
        let diagnosis = match pod.node_name() {
            _ if pod.is_being_deleted() => None,
            None => absent_claim(cluster, pod).or_else(|| unplaced(cluster, search, pod, &claims, message)),
            Some(_) => absent_claim(cluster, pod).or_else(|| broken_device(cluster, pod, &claims)),
        };

        // Waiting for devices is what a queue is for.
        let is_queued = pod.label(orlop_batch::JOB_LABEL).is_some();
        let diagnosis = diagnosis.filter(|(kind, _)| {
            !(is_queued && matches!(kind, Kind::InUse | Kind::Constraint | Kind::OtherNodes))
        });

        let describe = |claim: &&Claim<'_>| {
            // An unreadable spec names no classes. The search reports it if the pod waits for the claim.
            let spec =
                claim.object.part("spec").map(|json| serde_json::from_slice::<ResourceClaimSpec>(&json));
            let requests = spec
                .iter()
                .flatten()
                .flat_map(|spec| &spec.devices.requests)
                .flat_map(DeviceRequest::alternatives);
            PodClaim {
                name: claim.object.name().to_owned(),
                classes: requests.map(|request| request.device_class_name.clone()).collect(),
                allocated: claim.parsed.status.allocation.is_some(),
            }
        };
        let problem = diagnosis.map(|diagnosis| Problem::new(format!("pod {namespace}/{name}"), diagnosis));
        Self { namespace, name, claims: claims.iter().map(describe).collect(), problem }
    }
}

fn claim_entries(pod: &Pod) -> impl Iterator<Item = &PodResourceClaim> {
    pod.spec().resource_claims.iter().flatten()
}

/// Returns the name of the ResourceClaim for an entry of `spec.resourceClaims`.
fn claim_name<'p>(pod: &'p Pod, entry: &str) -> Option<&'p str> {
    let named = claim_entries(pod).map(|it| (&it.name, &it.resource_claim_name));
    let generated =
        pod.status().resource_claim_statuses.iter().flatten().map(|it| (&it.name, &it.resource_claim_name));
    named.chain(generated).filter(|(name, _)| *name == entry).find_map(|(_, claim)| claim.as_deref())
}

fn extended_claim_name(pod: &Pod) -> Option<&str> {
    Some(&pod.status().extended_resource_claim_status.as_ref()?.resource_claim_name)
}

fn claims<'c>(cluster: &'c Cluster<'_>, pod: &Pod) -> Vec<&'c Claim<'c>> {
    let names = claim_entries(pod).filter_map(|entry| claim_name(pod, &entry.name));
    let names: BTreeSet<&str> = names.chain(extended_claim_name(pod)).collect();
    names.into_iter().filter_map(|name| cluster.claim(pod, name)).collect()
}

fn absent_claim(cluster: &Cluster<'_>, pod: &Pod) -> Option<Diagnosis> {
    let namespace = pod.namespace();
    let cause = claim_entries(pod).find_map(|entry| {
        let Some(name) = claim_name(pod, &entry.name) else {
            let name = entry.resource_claim_template_name.as_deref().unwrap_or_default();
            let is_absent = cluster.snapshot.templates.includes(namespace)
                && !cluster.templates.contains(&(namespace, name));
            return is_absent.then(|| format!("the ResourceClaimTemplate {name} does not exist"));
        };
        match cluster.claim(pod, name) {
            None if cluster.snapshot.claims.includes(namespace) => {
                Some(format!("the ResourceClaim {name} does not exist"))
            }
            Some(claim) if claim.object.is_being_deleted() && pod.node_name().is_none() => {
                Some(format!("the ResourceClaim {name} is being deleted"))
            }
            _ => None,
        }
    });
    Some((Kind::NoClaim, cause?))
}

fn unplaced(
    cluster: &Cluster<'_>,
    search: &mut Search,
    pod: &Pod,
    claims: &[&Claim<'_>],
    message: Option<&str>,
) -> Option<Diagnosis> {
    // A reserved pod is being bound, and would compete with its own allocation.
    let is_reserved = |claim: &&Claim<'_>| claim.parsed.is_reserved_for(pod.uid());
    let is_gated = pod.spec().scheduling_gates.as_ref().is_some_and(|gates| !gates.is_empty());
    if is_gated || claims.iter().any(is_reserved) {
        return None;
    }

    let open = claims.iter().filter(|claim| {
        claim.parsed.status.allocation.is_none() && Some(claim.object.name()) != extended_claim_name(pod)
    });
    let specs = open.filter_map(|claim| String::from_utf8(claim.object.part("spec")?.to_vec()).ok());
    search
        .diagnose(cluster, pod, specs.collect())
        .or_else(|| message::diagnose(message.or_else(|| Some(pod.condition("PodScheduled")?.message))?))
}

fn broken_device(cluster: &Cluster<'_>, pod: &Pod, claims: &[&Claim<'_>]) -> Option<Diagnosis> {
    let mut ids = claims.iter().flat_map(|claim| claim.results()).map(device_id);
    if let Some(id) = ids.find(|id| cluster.missing.contains(id)) {
        return Some((Kind::Missing, format!("its device {id} is no longer published")));
    }

    let (_, device) = health_entries(pod).find(|(_, device)| is_unhealthy(device))?;
    let detail = device.message.as_ref().map(|message| format!(": {message}")).unwrap_or_default();
    Some((Kind::Unhealthy, format!("its device {} is unhealthy{detail}", device.resource_id)))
}

pub(crate) fn is_unhealthy(device: &ResourceHealth) -> bool {
    device.health.as_deref() == Some("Unhealthy")
}

/// Returns the devices in `allocatedResourcesStatus`, each with the name of its resource or `claim:ENTRY[/REQUEST]`.
fn health_entries(pod: &Pod) -> impl Iterator<Item = (&str, &ResourceHealth)> {
    let status = pod.status();
    let containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    let resources = containers.flat_map(|container| container.allocated_resources_status.iter().flatten());
    resources.flat_map(|resource| {
        resource.resources.iter().flatten().map(|device| (resource.name.as_str(), device))
    })
}

/// Returns the health of a pod's DRA devices by their IDs. The node may report a CDI name, whose form is up to the
/// driver, so an entry is left out unless it fits only one device.
pub(crate) fn health<'p>(cluster: &Cluster<'_>, pod: &'p Pod) -> Vec<(String, &'p ResourceHealth)> {
    let identify = |(resource, entry): (&str, &'p ResourceHealth)| {
        let mut mappings =
            pod.status().extended_resource_claim_status.iter().flat_map(|it| &it.request_mappings);
        let (name, request) = match resource.strip_prefix("claim:").map(|names| names.split('/')) {
            Some(mut names) => (claim_name(pod, names.next()?), names.next()),
            None if mappings.any(|it| it.resource_name == resource) => (extended_claim_name(pod), None),
            None => return None,
        };

        let claim = cluster.claim(pod, name?)?;
        let mut results: Vec<_> = claim
            .results()
            .filter(|it| request.is_none() || it.request.split('/').next() == request)
            .collect();
        if results.len() > 1 {
            results.retain(|it| {
                entry.resource_id.strip_suffix(&it.device).is_some_and(|rest| rest.ends_with(['/', '=', '-']))
            });
        }
        let [result] = results.as_slice() else { return None };
        Some((device_id(result), entry))
    };
    health_entries(pod).filter_map(identify).collect()
}
