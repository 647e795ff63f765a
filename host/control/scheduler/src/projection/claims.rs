//! The claims of a pod, as `computed.requestedClaims` and `computed.resourceClaims`.
//!
//! The pod's name and UID are included only if a claim is generated for this pod, so pods that share claims or have
//! none stay in one class.

use crate::pod_view::{PodView, ResourceClaim, Volume};
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// An entry of `computed.resourceClaims`.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ResourceClaimRef {
    namespace: String,
    /// Its name within the pod.
    request: String,
    /// It is missing if the claim has not been created yet, and null if a template needed no claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<Option<String>>,
    /// The owner of a claim that is generated from a template.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) pod: Option<Owner>,
}

/// The pod for which a claim is generated.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Owner {
    name: String,
    uid: String,
}

impl Owner {
    fn of(pod: &PodView<'_>) -> Self {
        Self { name: pod.metadata.name.to_owned(), uid: pod.metadata.uid.to_owned() }
    }
}

/// Adds the claims of `pod`, if any, to its `computed` fields.
pub(crate) fn add_claims(
    computed: &mut Map<String, Value>,
    pod: &PodView<'_>,
    resource_claims: &[ResourceClaimRef],
) {
    let requested = requested_claims(pod);
    if !requested.is_empty() {
        computed.insert("requestedClaims".to_owned(), requested.into());
    }
    if !resource_claims.is_empty() {
        computed.insert("resourceClaims".to_owned(), json!(resource_claims));
    }
}

/// The PersistentVolumeClaims of a pod's volumes, in order.
///
/// A generic ephemeral volume has a claim of its own, named after pod and volume, which must belong to
/// the pod.
fn requested_claims(pod: &PodView<'_>) -> Vec<Value> {
    let namespace = pod.metadata.namespace;
    let claim_of = |volume: &Volume<'_>| {
        if let Some(source) = &volume.persistent_volume_claim {
            return Some(json!({"namespace": namespace, "name": source.claim_name}));
        }
        volume.ephemeral?;
        let name = format!("{}-{}", pod.metadata.name, volume.name);
        Some(json!({"namespace": namespace, "name": name, "pod": Owner::of(pod)}))
    };
    pod.spec.volumes.iter().filter_map(claim_of).collect()
}

/// The ResourceClaims of a pod, in order: those that it names, and those generated from a template.
pub(crate) fn resource_claims(pod: &PodView<'_>) -> Vec<ResourceClaimRef> {
    let generated: BTreeMap<_, _> =
        pod.status.resource_claim_statuses.iter().map(|it| (it.name, it.resource_claim_name)).collect();

    let claim_of = |wanted: &ResourceClaim<'_>| {
        let (name, owner) = match (wanted.resource_claim_name, wanted.resource_claim_template_name) {
            (Some(name), _) => (Some(Some(name)), None),
            (None, Some(_)) => (generated.get(wanted.name).copied(), Some(Owner::of(pod))),
            (None, None) => (None, None),
        };
        ResourceClaimRef {
            namespace: pod.metadata.namespace.to_owned(),
            request: wanted.name.to_owned(),
            name: name.map(|name| name.map(str::to_owned)),
            pod: owner,
        }
    };
    pod.spec.resource_claims.iter().map(claim_of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;

    fn view(pod: &Value) -> PodView<'_> {
        PodView::deserialize(pod).unwrap()
    }

    #[test]
    fn volume_claims_name_the_pod_only_if_they_are_ephemeral() {
        let pod = json!({
            "metadata": {"namespace": "shop", "name": "web-0", "uid": "u"},
            "spec": {"volumes": [
                {"name": "a", "emptyDir": {}},
                {"name": "b", "persistentVolumeClaim": {"claimName": "data"}},
                {"name": "c", "ephemeral": {"volumeClaimTemplate": {}}},
            ]},
        });
        let expected = json!([
            {"namespace": "shop", "name": "data"},
            {"namespace": "shop", "name": "web-0-c", "pod": {"name": "web-0", "uid": "u"}},
        ]);
        assert_eq!(Value::Array(requested_claims(&view(&pod))), expected);
        let mut computed = Map::new();
        add_claims(
            &mut computed,
            &view(&json!({"metadata": {"name": "a"}, "spec": {"volumes": [{"emptyDir": {}}]}})),
            &[],
        );
        assert!(computed.is_empty());
        add_claims(&mut computed, &view(&pod), &[]);
        assert_eq!(computed.get("requestedClaims"), Some(&expected));
        assert!(!computed.contains_key("resourceClaims"));
    }

    #[test]
    fn resource_claims_by_name_and_by_template() {
        let pod = json!({
            "metadata": {"namespace": "shop", "name": "web-0", "uid": "u"},
            "spec": {"resourceClaims": [
                {"name": "a", "resourceClaimName": "shared"},
                {"name": "b", "resourceClaimTemplateName": "t"},
                {"name": "c", "resourceClaimTemplateName": "t"},
                {"name": "d", "resourceClaimTemplateName": "t"},
            ]},
            "status": {"resourceClaimStatuses": [{"name": "b", "resourceClaimName": "web-0-b-x"}, {"name": "c"}]},
        });
        let owner = json!({"name": "web-0", "uid": "u"});
        let expected = json!([
            {"namespace": "shop", "request": "a", "name": "shared"},
            {"namespace": "shop", "request": "b", "name": "web-0-b-x", "pod": owner},
            {"namespace": "shop", "request": "c", "name": null, "pod": owner},
            {"namespace": "shop", "request": "d", "pod": owner},
        ]);
        assert_eq!(json!(resource_claims(&view(&pod))), expected);
    }
}
