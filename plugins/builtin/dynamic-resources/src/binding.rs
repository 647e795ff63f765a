//! Stores the allocations and reservations of a pod, and waits until its devices are ready.
//!
//! Every pod writes the whole allocation together with its own reservation, as a strategic merge patch. Pods that share a
//! claim can thus write in any order, and the API server rejects a pod whose view of the allocation is outdated.

use orlop_claims::{Assigned, PodClaims, Tracker};
use orlop_devices::extended::ANNOTATION;
use orlop_devices::{API_VERSION, FINALIZER};
use orlop_sdk::controller::Meta;
use orlop_sdk::scheduler::{Placement, Verdict, Write};
use orlop_sdk::serde_json::{self, Value, json};
use std::time::Duration;

const CLAIMS: &str = "resourceclaims";
/// How long a pod waits for the controller to deallocate the claims of pods that have ended.
const DEALLOCATION_TIMEOUT: Duration = Duration::from_secs(15);

/// A pod between `reserve` and the end of its binding.
pub(crate) struct Reserved {
    pub(crate) pod: PodClaims,
    pub(crate) claims: Vec<Assigned>,
    pub(crate) is_written: bool,
}

fn meta(key: &str, uid: &str) -> Meta {
    let (namespace, name) = key.split_once('/').unwrap_or_default();
    Meta { namespace: namespace.to_owned(), name: name.to_owned(), uid: uid.to_owned(), ..Meta::default() }
}

impl Reserved {
    pub(crate) fn pre_bind(
        &mut self,
        at: &Placement,
        tracker: &Tracker,
        timeout: Duration,
    ) -> (Verdict, Vec<Write>) {
        if let Err(message) = tracker.check(&self.pod) {
            return (Verdict::reject(message), Vec::new());
        }
        let mut writes = Vec::new();
        if !self.is_written {
            // The other claim is not named, because it may belong to another tenant.
            let leaving =
                self.claims.iter().flat_map(|it| tracker.predecessors(&it.key)).map(|it| it.1).min();
            match leaving {
                Some(true) => {
                    return (
                        Verdict::wait(DEALLOCATION_TIMEOUT, "another claim still holds the devices"),
                        writes,
                    );
                }
                Some(false) => return (Verdict::reject("another claim keeps the devices"), writes),
                None => {}
            }
            if let Some(obsolete) = self.obsolete_claim(tracker) {
                let writes =
                    vec![pod_status(at, &Value::Null), Write::delete(API_VERSION, CLAIMS, &obsolete)];
                return (
                    Verdict::reject("the claim for extended resources of an earlier attempt was deleted"),
                    writes,
                );
            }
            self.is_written = true;
            self.claims.iter().for_each(|claim| store(claim, at, tracker, &mut writes));
        }
        let verdict = match self.claims.iter().try_fold(None, |first, it| Ok(first.or(pending(it, tracker)?)))
        {
            Ok(None) => Verdict::Allow,
            Ok(Some(message)) => Verdict::wait(timeout, message),
            Err(message) => Verdict::Reject { message },
        };
        (verdict, writes)
    }

    /// Returns the pod's claim for extended resources if it was created for a node with other resources.
    fn obsolete_claim(&self, tracker: &Tracker) -> Option<Meta> {
        let (key, _) = self.pod.extended.as_ref()?;
        let claim = tracker.claim(key)?;
        let wanted = self.claims.iter().find_map(|it| it.extended.as_ref()).map(|(spec, _)| spec);
        (serde_json::from_str(&claim.spec).ok().as_ref() != wanted)
            .then(|| meta(key, &claim.object.metadata.uid))
    }
}

fn pod_status(at: &Placement, status: &Value) -> Write {
    let pod = meta(&format!("{}/{}", at.namespace, at.name), &at.uid);
    Write::patch("v1", "pods", &pod, json!({"status": {"extendedResourceClaimStatus": status}}))
        .subresource("status")
}

fn store(assigned: &Assigned, at: &Placement, tracker: &Tracker, writes: &mut Vec<Write>) {
    let meta = meta(&assigned.key, &assigned.uid);
    let patch = |body| Write::patch(API_VERSION, CLAIMS, &meta, body).strategic();
    match (tracker.claim(&assigned.key), &assigned.extended) {
        (None, Some((spec, _))) => {
            let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": at.name, "uid": at.uid, "controller": true});
            let metadata = json!({
                "name": meta.name, "annotations": {ANNOTATION: "true"}, "finalizers": [FINALIZER],
                "ownerReferences": [owner],
            });
            let claim = json!({"apiVersion": API_VERSION, "kind": "ResourceClaim", "metadata": metadata, "spec": spec});
            writes.push(Write::create(API_VERSION, CLAIMS, &at.namespace, claim));
        }
        (Some(claim), _) if assigned.is_new && !claim.object.is_protected() => {
            writes.push(patch(json!({"metadata": {"finalizers": [FINALIZER]}})));
        }
        _ => {}
    }
    let consumer = json!({"resource": "pods", "name": at.name, "uid": at.uid});
    let status = json!({"allocation": *assigned.allocation, "reservedFor": [consumer]});
    writes.push(patch(json!({"status": status})).subresource("status"));
    writes.extend(assigned.extended.iter().map(|(_, status)| pod_status(at, status)));
}

/// Returns a binding condition that a claim's devices do not meet yet, or as an error, a failure condition that they meet.
fn pending(assigned: &Assigned, tracker: &Tracker) -> Result<Option<String>, String> {
    let name = meta(&assigned.key, "").name;
    let statuses = tracker.claim(&assigned.key).map_or(&[][..], |claim| &claim.object.status.devices);
    let mut unmet = None;
    for result in &assigned.allocation.devices.results {
        let (driver, pool, device) = (&result.driver, &result.pool, &result.device);
        let own = statuses.iter().filter(|it| (&it.driver, &it.pool, &it.device) == (driver, pool, device));
        let met: Vec<_> = own.flat_map(|it| &it.conditions).filter(|it| it.status == "True").collect();
        if let Some(failed) = met.iter().find(|it| result.binding_failure_conditions.contains(&it.name)) {
            let (reason, message) = (&failed.reason, &failed.message);
            return Err(format!("device binding failed: claim={name}, reason={reason}, message={message:?}"));
        }
        if let Some(condition) =
            result.binding_conditions.iter().find(|name| met.iter().all(|it| it.name != **name))
        {
            unmet = Some(format!(
                "claim {name}: device {driver}/{pool}/{device} lacks the binding condition {condition}"
            ));
        }
    }
    Ok(unmet)
}
