//! Handles changes of DeviceClasses and ResourceClaims.

use super::{Engine, State};
use crate::action::Action;
use crate::pod::Uid;
use orlop_apimachinery::Object;
use std::collections::BTreeSet;
use std::time::Instant;

impl Engine {
    pub(super) fn device_class(&mut self, name: &str, object: Option<&Object>, now: Instant) {
        if !self.devices.set_class(name, object) {
            return;
        }
        self.siblings.forget();
        self.reaccount(|pod| !pod.footprint.extended.is_empty());
        let affected = self
            .pods
            .iter()
            .filter(|(uid, it)| !it.footprint.extended.is_empty() || self.devices.has_claims(uid));
        let affected: BTreeSet<_> =
            affected.map(|(uid, pod)| (uid.clone(), pod.state == State::Waiting)).collect();
        for (uid, is_waiting) in affected {
            if is_waiting { self.reclassify(&uid, now) } else { self.track_member(&uid, now) }
        }
    }

    pub(super) fn resource_claim(
        &mut self,
        namespace: &str,
        name: &str,
        object: Option<&Object>,
        now: Instant,
    ) {
        for uid in self.devices.set_claim((namespace.into(), name.into()), object) {
            self.release_claims(&uid);
            self.track_member(&uid, now);
        }
    }

    /// Releases the claims that are reserved for a pod that has no node, because its placement failed here or under the
    /// previous leader. They would keep devices from other pods, and tie this pod to one node.
    pub(super) fn release_claims(&mut self, uid: &Uid) {
        for claim in self.devices.reserved_for(uid) {
            let Some(pod) = self.pods.get(uid).filter(|pod| pod.state == State::Waiting && !pod.has_gates)
            else {
                return;
            };
            if pod.class.as_ref().is_some_and(|(_, def)| def.pod()["computed"].get("claimant").is_some()) {
                self.actions.push(Action::ReleaseClaim { pod: pod.reference(uid), claim: claim.clone() });
            }
        }
    }
}
