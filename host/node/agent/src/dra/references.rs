//! Finds the ResourceClaims that a pod and its containers refer to.

use super::error::DraError;
use crate::pod::model::spec_of;
use orlop_types::core::v1::{
    Container, Pod, PodExtendedResourceClaimStatus, PodResourceClaim, PodSpec, PodStatus,
};
use std::borrow::Cow;

/// A ResourceClaim of a pod.
#[derive(Clone, Copy)]
pub(super) struct ClaimReference<'a> {
    pub(super) name: &'a str,
    /// It was created from a template, so the pod must own it.
    pub(super) is_generated: bool,
}

/// A container's use of a ResourceClaim.
pub(crate) struct ClaimUse<'a> {
    pub(crate) claim: &'a str,
    /// `None` selects all of its devices.
    pub(crate) request: Option<&'a str>,
    /// The name in `allocatedResourcesStatus`.
    pub(crate) resource: String,
}

/// Returns the part of a status that names claims, which is an input of the node, like the spec.
pub(crate) fn in_status(status: &PodStatus) -> Option<PodStatus> {
    let is_set = status.resource_claim_statuses.is_some() || status.extended_resource_claim_status.is_some();
    is_set.then(|| PodStatus {
        resource_claim_statuses: status.resource_claim_statuses.clone(),
        extended_resource_claim_status: status.extended_resource_claim_status.clone(),
        ..PodStatus::default()
    })
}

fn extended(pod: &Pod) -> Option<&PodExtendedResourceClaimStatus> {
    pod.status.as_ref()?.extended_resource_claim_status.as_ref()
}

fn declared(pod: &Pod) -> &[PodResourceClaim] {
    spec_of(pod).resource_claims.as_deref().unwrap_or_default()
}

pub(crate) fn has_claims(pod: &Pod) -> bool {
    !declared(pod).is_empty() || extended(pod).is_some()
}

/// Returns `None` if the pod's status reports that no claim is needed.
fn resolve<'a>(pod: &'a Pod, entry: &'a PodResourceClaim) -> Result<Option<ClaimReference<'a>>, DraError> {
    if let Some(name) = &entry.resource_claim_name {
        return Ok(Some(ClaimReference { name, is_generated: false }));
    }
    let mut statuses = pod.status.iter().flat_map(|status| &status.resource_claim_statuses).flatten();
    let status = statuses.find(|status| status.name == entry.name);
    let status = status.ok_or_else(|| DraError::NotCreated { name: entry.name.clone() })?;
    Ok(status.resource_claim_name.as_deref().map(|name| ClaimReference { name, is_generated: true }))
}

pub(super) fn of_pod(pod: &Pod) -> Result<Vec<ClaimReference<'_>>, DraError> {
    let extended = extended(pod)
        .map(|status| Ok(ClaimReference { name: &status.resource_claim_name, is_generated: false }));
    declared(pod).iter().filter_map(|entry| resolve(pod, entry).transpose()).chain(extended).collect()
}

pub(super) fn of_container<'a>(
    pod: &'a Pod,
    container: &'a Container,
) -> Result<Vec<ClaimUse<'a>>, DraError> {
    let mut uses = Vec::new();
    for used in container.resources.iter().flat_map(|resources| &resources.claims).flatten() {
        if let Some(entry) = declared(pod).iter().find(|entry| entry.name == used.name)
            && let Some(claim) = resolve(pod, entry)?
        {
            let request = used.request.as_deref().filter(|request| !request.is_empty());
            let suffix = request.map(|request| format!("/{request}")).unwrap_or_default();
            uses.push(ClaimUse {
                claim: claim.name,
                request,
                resource: format!("claim:{}{suffix}", used.name),
            });
        }
    }
    if let Some(status) = extended(pod) {
        let own = status.request_mappings.iter().filter(|mapping| mapping.container_name == container.name);
        uses.extend(own.map(|mapping| ClaimUse {
            claim: &status.resource_claim_name,
            request: Some(&mapping.request_name),
            resource: mapping.resource_name.clone(),
        }));
    }
    Ok(uses)
}

/// Returns a pod's spec without the extended resources that a claim provides.
pub(crate) fn spec_without_dra_resources(pod: &Pod) -> Cow<'_, PodSpec> {
    let Some(status) = extended(pod) else { return Cow::Borrowed(spec_of(pod)) };
    let mut spec = spec_of(pod).clone();
    for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
        let Some(resources) = &mut container.resources else { continue };
        for mapping in
            status.request_mappings.iter().filter(|mapping| mapping.container_name == container.name)
        {
            for list in resources.requests.iter_mut().chain(&mut resources.limits) {
                list.remove(&mapping.resource_name);
            }
        }
    }
    Cow::Owned(spec)
}
