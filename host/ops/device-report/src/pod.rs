//! The claims of one pod, and what keeps it from using devices.

use crate::cluster::{Claim, Cluster, device_id, field};
use crate::problem::{Diagnosis, Kind, Problem};
use crate::search::Search;
use crate::{extended, message};
use orlop_apimachinery::Object;
use orlop_apimachinery::json::pointer::{items, list, text};
use orlop_devices::api::{DeviceRequest, ResourceClaimSpec};
use orlop_responses::devices::PodClaim;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The fields that tell whether a pod requests devices. Most pods request none, and are not parsed any further.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    resource_claims: Vec<IgnoredAny>,
    init_containers: Vec<Container>,
    containers: Vec<Container>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Container {
    resources: Resources,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Resources {
    requests: BTreeMap<String, IgnoredAny>,
}

impl Spec {
    fn requests_devices(&self) -> bool {
        let mut names =
            self.containers.iter().chain(&self.init_containers).flat_map(|it| it.resources.requests.keys());
        !self.resource_claims.is_empty() || names.any(|name| extended::is_device(name))
    }
}

/// Whether a pod has claims or requests extended resources, and has not finished.
#[must_use]
pub fn uses_devices(pod: &Value) -> bool {
    !matches!(text(pod, "/status/phase"), "Succeeded" | "Failed")
        && Spec::deserialize(&pod["spec"]).is_ok_and(|spec| spec.requests_devices())
}

/// Returns a pod if it uses devices.
pub(crate) fn parse(pod: &Object) -> Option<Value> {
    field::<Spec>(pod, "spec")?.requests_devices().then(|| pod.to_unmanaged_value()).filter(uses_devices)
}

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
    pub(crate) fn new(
        cluster: &Cluster<'_>,
        search: &mut Search,
        pod: &Value,
        message: Option<&str>,
    ) -> Self {
        let [namespace, name] = ["/metadata/namespace", "/metadata/name"].map(|at| text(pod, at).to_owned());
        let claims = claims(cluster, pod);
        let diagnosis = match text(pod, "/spec/nodeName") {
            _ if !text(pod, "/metadata/deletionTimestamp").is_empty() => None,
            "" => absent_claim(cluster, pod).or_else(|| unplaced(cluster, search, pod, &claims, message)),
            _ => absent_claim(cluster, pod).or_else(|| broken_device(cluster, pod, &claims)),
        };
        // Waiting for devices is what a queue is for.
        let is_queued = pod["metadata"]["labels"][orlop_batch::JOB_LABEL].is_string();
        let diagnosis = diagnosis.filter(|(kind, _)| {
            !(is_queued && matches!(kind, Kind::InUse | Kind::Constraint | Kind::OtherNodes))
        });
        let describe = |claim: &&Claim<'_>| {
            let spec: ResourceClaimSpec = field(claim.object, "spec").unwrap_or_default();
            let requests = spec.devices.requests.iter().flat_map(DeviceRequest::alternatives);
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

/// Returns the name of the ResourceClaim for an entry of `spec.resourceClaims`.
fn claim_name<'p>(pod: &'p Value, entry: &str) -> Option<&'p str> {
    let all = items(pod, "/spec/resourceClaims").chain(items(pod, "/status/resourceClaimStatuses"));
    all.filter(|it| it["name"] == entry).find_map(|it| it["resourceClaimName"].as_str())
}

fn extended_claim_name(pod: &Value) -> Option<&str> {
    pod["status"]["extendedResourceClaimStatus"]["resourceClaimName"].as_str()
}

fn claims<'c>(cluster: &'c Cluster<'_>, pod: &Value) -> Vec<&'c Claim<'c>> {
    let names = items(pod, "/spec/resourceClaims").filter_map(|entry| claim_name(pod, text(entry, "/name")));
    let names: BTreeSet<&str> = names.chain(extended_claim_name(pod)).collect();
    names.into_iter().filter_map(|name| cluster.claim(pod, name)).collect()
}

fn absent_claim(cluster: &Cluster<'_>, pod: &Value) -> Option<Diagnosis> {
    let namespace = text(pod, "/metadata/namespace");
    let cause = items(pod, "/spec/resourceClaims").find_map(|entry| {
        let Some(name) = claim_name(pod, text(entry, "/name")) else {
            let name = text(entry, "/resourceClaimTemplateName");
            let is_absent = cluster.snapshot.templates.includes(namespace)
                && !cluster.templates.contains(&(namespace, name));
            return is_absent.then(|| format!("the ResourceClaimTemplate {name} does not exist"));
        };
        match cluster.claim(pod, name) {
            None if cluster.snapshot.claims.includes(namespace) => {
                Some(format!("the ResourceClaim {name} does not exist"))
            }
            Some(claim) if claim.object.is_being_deleted() && text(pod, "/spec/nodeName").is_empty() => {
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
    pod: &Value,
    claims: &[&Claim<'_>],
    message: Option<&str>,
) -> Option<Diagnosis> {
    // A reserved pod is being bound, and would compete with its own allocation.
    let is_reserved = |claim: &&Claim<'_>| claim.parsed.is_reserved_for(text(pod, "/metadata/uid"));
    if !list(pod, "/spec/schedulingGates").is_empty() || claims.iter().any(is_reserved) {
        return None;
    }
    let open = claims.iter().filter(|claim| {
        claim.parsed.status.allocation.is_none() && Some(claim.object.name()) != extended_claim_name(pod)
    });
    let specs = open.filter_map(|claim| String::from_utf8(claim.object.part("spec")?.to_vec()).ok());
    search.diagnose(cluster, pod, specs.collect()).or_else(|| {
        let scheduled = items(pod, "/status/conditions").find(|it| it["type"] == "PodScheduled");
        message::diagnose(message.or_else(|| scheduled?["message"].as_str())?)
    })
}

fn broken_device(cluster: &Cluster<'_>, pod: &Value, claims: &[&Claim<'_>]) -> Option<Diagnosis> {
    let mut ids = claims.iter().flat_map(|claim| claim.results()).map(device_id);
    if let Some(id) = ids.find(|id| cluster.missing.contains(id)) {
        return Some((Kind::Missing, format!("its device {id} is no longer published")));
    }
    let (_, device) = health_entries(pod).find(|(_, device)| device["health"] == "Unhealthy")?;
    let detail = device["message"].as_str().map(|message| format!(": {message}")).unwrap_or_default();
    Some((Kind::Unhealthy, format!("its device {} is unhealthy{detail}", text(device, "/resourceID"))))
}

/// Returns the devices in `allocatedResourcesStatus`, each with the name of its resource or `claim:ENTRY[/REQUEST]`.
fn health_entries(pod: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let containers =
        items(pod, "/status/initContainerStatuses").chain(items(pod, "/status/containerStatuses"));
    let resources = containers.flat_map(|container| items(container, "/allocatedResourcesStatus"));
    resources
        .flat_map(|resource| items(resource, "/resources").map(|device| (text(resource, "/name"), device)))
}

/// Returns the health of a pod's DRA devices by their IDs. The node may report a CDI name, whose form is up to the
/// driver, so an entry is left out unless it fits only one device.
pub(crate) fn health<'p>(cluster: &Cluster<'_>, pod: &'p Value) -> Vec<(String, &'p Value)> {
    let identify = |(resource, entry): (&str, &'p Value)| {
        let mut mappings = items(pod, "/status/extendedResourceClaimStatus/requestMappings");
        let (name, request) = match resource.strip_prefix("claim:").map(|names| names.split('/')) {
            Some(mut names) => (claim_name(pod, names.next()?), names.next()),
            None if mappings.any(|it| it["resourceName"] == resource) => (extended_claim_name(pod), None),
            None => return None,
        };
        let (claim, reported) = (cluster.claim(pod, name?)?, text(entry, "/resourceID"));
        let mut results: Vec<_> = claim
            .results()
            .filter(|it| request.is_none() || it.request.split('/').next() == request)
            .collect();
        if results.len() > 1 {
            results.retain(|it| {
                reported.strip_suffix(&it.device).is_some_and(|rest| rest.ends_with(['/', '=', '-']))
            });
        }
        let [result] = results.as_slice() else { return None };
        Some((device_id(result), entry))
    };
    health_entries(pod).filter_map(identify).collect()
}
