//! Changes the conditions, nominations and evictions of pods, and requests the writes and Events that report them.

use super::{Events, Placer, PodClass, Pods, State};
use crate::action::Action;
use crate::decisions::{AttemptFailure, Decisions};
use crate::devices::Devices;
use crate::framework::EventSet;
use crate::pod::{ScheduledCondition, Uid};
use std::sync::Arc;

/// See the module.
pub(crate) struct StatusWriter<'a> {
    pods: &'a mut Pods,
    actions: &'a mut Vec<Action>,
    events: &'a mut Events,
    decisions: &'a Decisions,
    devices: &'a Devices,
}

impl Placer {
    pub(crate) const fn status(&mut self) -> StatusWriter<'_> {
        StatusWriter {
            pods: &mut self.pods,
            actions: &mut self.actions,
            events: &mut self.events,
            decisions: &self.decisions,
            devices: &self.devices,
        }
    }
}

impl StatusWriter<'_> {
    /// Reports a failed attempt to schedule a pod.
    pub(crate) fn failed(
        &mut self,
        uid: &Uid,
        reason: &'static str,
        message: Arc<str>,
        failure: Option<AttemptFailure>,
    ) {
        let Some(pod) = self.pods.by_uid.get_mut(uid) else { return };
        pod.last_failure = failure.map(Box::new);
        pod.tries.failed(&pod.scheduler, reason);
        self.decisions.failed(uid, &message);
        self.actions.push(Action::Event {
            pod: pod.reference(uid),
            normal: false,
            reason: "FailedScheduling",
            action: "Scheduling",
            message: message.clone(),
        });
        self.condition(uid, reason, message);
        self.release_claims(uid);
    }

    /// Requests the condition PodScheduled=False unless the API server already has it, along with any nomination that
    /// has not been written yet.
    pub(crate) fn condition(&mut self, uid: &Uid, reason: &'static str, message: Arc<str>) {
        let Some(pod) = self.pods.by_uid.get_mut(uid) else { return };
        // As upstream, the transition time changes only with the status, not with the reason or message.
        let since = pod.condition.as_ref().filter(|c| c.status == "False").map(|c| c.since.clone());
        let wanted = ScheduledCondition {
            status: "False".to_owned(),
            reason: reason.to_owned(),
            message: message.to_string(),
            since: since.unwrap_or_default(),
        };

        let nominated =
            self.pods.nominated.node_of(uid).filter(|node| pod.nominated.as_ref() != Some(*node)).cloned();
        if pod.condition.as_ref() == Some(&wanted) && nominated.is_none() {
            return;
        }

        let since = Some(wanted.since.as_str()).filter(|since| !since.is_empty()).map(Into::into);
        pod.condition = Some(wanted);
        if nominated.is_some() {
            pod.nominated.clone_from(&nominated);
            pod.unconfirmed = true;
        }
        let pod = pod.reference(uid);
        self.actions.push(Action::Condition { pod, reason, message, since, nominated });
    }

    /// Reports once why a pod without scheduling gates is kept out of the queue. As upstream, no condition is set for
    /// this.
    pub(crate) fn gated(&mut self, uid: &Uid, message: Option<Arc<str>>) {
        let Some(pod) = self.pods.get_mut(uid) else { return };
        if pod.gated == message {
            return;
        }

        pod.gated.clone_from(&message);
        let Some(message) = message else { return };
        self.actions.push(Action::Event {
            pod: pod.reference(uid),
            normal: false,
            reason: "FailedScheduling",
            action: "Scheduling",
            message,
        });
    }

    /// Like [`Self::gated`], but without an Event.
    pub(crate) fn gated_silently(&mut self, uid: &Uid, message: Arc<str>) {
        if let Some(pod) = self.pods.get_mut(uid) {
            pod.gated = Some(message);
        }
    }

    pub(crate) fn set_evicting(&mut self, uid: &Uid, is_evicting: bool) {
        if let Some(pod) = self.pods.get_mut(uid) {
            pod.evicting = is_evicting;
        }
    }

    /// Holds capacity on a node for this pod. The next condition publishes that.
    pub(crate) fn nominate(&mut self, uid: &Uid, node: &Arc<str>, priority: i32) {
        self.pods.nominated.put(uid, node, priority);
    }

    /// Releases the capacity that was held for this pod.
    pub(crate) fn remove_nomination(&mut self, uid: &Uid) {
        if self.pods.nominated.node_of(uid).is_some() {
            self.pods.nominated.remove(uid);
            self.events.note(EventSet::POD_DELETE);
        }
    }

    /// Removes the pod's nomination and clears it on the API server.
    pub(crate) fn withdraw(&mut self, uid: &Uid) {
        self.remove_nomination(uid);
        if let Some(pod) = self.pods.get_mut(uid) {
            pod.nominated = None;
            self.actions.push(Action::Withdraw { pod: pod.reference(uid) });
        }
    }

    /// Publishes the pod's expected node, for example for an autoscaler, because its binding may take a while.
    pub(super) fn expect_node(&mut self, uid: &Uid, node: Arc<str>) {
        let Some(pod) = self.pods.get_mut(uid) else { return };
        if pod.nominated.as_ref() == Some(&node) {
            return;
        }
        pod.nominated = Some(node.clone());
        pod.unconfirmed = true;
        self.actions.push(Action::Nominate { pod: pod.reference(uid), node });
    }

    /// Withdraws the expected node that was published for the pod.
    pub(crate) fn withdraw_expected_node(&mut self, uid: &Uid) {
        let Some(pod) = self.pods.get_mut(uid).filter(|pod| pod.nominated.is_some()) else { return };
        pod.nominated = None;
        pod.unconfirmed = false;
        self.actions.push(Action::Withdraw { pod: pod.reference(uid) });
        // It occupied the node like a placed pod, so other pods are notified as if it were deleted.
        self.pods.nominated.remove(uid);
    }

    /// Releases the claims that are reserved for a pod that has no node, because its placement failed here or under the
    /// previous leader. They would keep devices from other pods, and tie this pod to one node.
    pub(crate) fn release_claims(&mut self, uid: &Uid) {
        for claim in self.devices.reserved_for(uid) {
            let Some(pod) = self.pods.get(uid).filter(|pod| pod.state == State::Waiting && !pod.has_gates)
            else {
                return;
            };
            if pod.class.as_ref().is_some_and(PodClass::claims_devices) {
                self.actions.push(Action::ReleaseClaim { pod: pod.reference(uid), claim: claim.clone() });
            }
        }
    }
}
