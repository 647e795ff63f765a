//! Creates and reserves the ResourceClaims that a pod needs.

use crate::resourceclaim::{CLAIMS, Object, VERSION, patch_status};
use orlop_sdk::apimachinery::json::list;
use orlop_sdk::controller::{Event, Item, Meta, OwnerReference, Write};
use orlop_sdk::serde_json::{Value, json};

/// The annotation that names the pod's entry for which a claim was created.
const POD_CLAIM_NAME: &str = "resource.kubernetes.io/pod-claim-name";
/// The maximum length of a generated name before its random suffix.
const STEM: usize = 57;

pub(crate) fn sync(pod: &Object, item: &Item<'_>) -> Result<Vec<Write>, String> {
    let meta = &pod.metadata;
    let (owned, templates): (Vec<Object>, Vec<Object>) = (item.input("owned")?, item.input("templates")?);
    let told = list(&pod.status["resourceClaimStatuses"]);
    let (mut writes, mut statuses) = (Vec::new(), told.to_vec());
    for entry in list(&pod.spec["resourceClaims"]) {
        let (Some(name), Some(template)) =
            (entry["name"].as_str(), entry["resourceClaimTemplateName"].as_str())
        else {
            continue;
        };
        // A status entry without a claim name means that no claim is needed.
        let known =
            told.iter().find(|status| status["name"] == name).map(|status| &status["resourceClaimName"]);
        if known
            .is_some_and(|known| known.is_null() || owned.iter().any(|claim| *known == claim.metadata.name))
        {
            continue;
        }
        if let Some(claim) =
            owned.iter().find(|claim| claim.metadata.annotation(POD_CLAIM_NAME) == Some(name))
        {
            statuses.retain(|status| status["name"] != name);
            statuses.push(json!({"name": name, "resourceClaimName": claim.metadata.name}));
            continue;
        }
        let failed = |why: &str| {
            Event::warning("FailedResourceClaimCreation", format!("PodResourceClaim {name}: {why}"))
        };
        writes.push(match templates.iter().find(|known| known.metadata.name == template) {
            Some(template) => create(meta, name, &template.spec).or_else(failed("create ResourceClaim: {error}")),
            None => Write::event(failed(&format!(
                "resource claim template {template:?}: resourceclaimtemplate.resource.k8s.io {template:?} not found"
            ))),
        });
    }
    if statuses != told {
        let body = json!({"status": {"resourceClaimStatuses": statuses}});
        writes.insert(0, Write::patch("v1", "pods", meta, body).subresource("status").ignoring("NotFound"));
    }
    // A pod that was created with `nodeName` has bypassed the scheduler.
    if !pod.spec["nodeName"].is_null() {
        writes.extend(owned.iter().chain(&item.input("named")?).filter_map(|claim| reserve(claim, meta)));
    }
    Ok(writes)
}

fn create(pod: &Meta, entry: &str, template: &Value) -> Write {
    let whole = (pod.name.len() + entry.len() + 2).max(STEM);
    let share = |name: &str| {
        let part: String = name.chars().take((name.len() * STEM / whole).max(1)).collect();
        part.trim_end_matches('.').to_owned()
    };
    let mut annotations = template["metadata"]["annotations"].clone();
    annotations[POD_CLAIM_NAME] = entry.into();
    let claim = json!({
        "apiVersion": VERSION, "kind": "ResourceClaim", "spec": template["spec"],
        "metadata": {
            "generateName": format!("{}-{}-", share(&pod.name), share(entry)),
            "annotations": annotations, "labels": template["metadata"]["labels"],
            "ownerReferences": [OwnerReference::controller_of("v1", "Pod", pod)],
        },
    });
    Write::create(VERSION, CLAIMS, &pod.namespace, claim)
}

fn reserve(claim: &Object, pod: &Meta) -> Option<Write> {
    let mut reserved = list(&claim.status["reservedFor"]).to_vec();
    let is_usable = !claim.status["allocation"].is_null() && !claim.metadata.is_being_deleted();
    if !is_usable || reserved.iter().any(|entry| entry["uid"] == pod.uid) {
        return None;
    }
    reserved.push(json!({"resource": "pods", "name": pod.name, "uid": pod.uid}));
    Some(patch_status(claim, json!({"reservedFor": reserved})))
}
