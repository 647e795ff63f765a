//! `status` of a StatefulSet.

use crate::statefulset::model::{Pod, StatefulSet, Status};
use crate::statefulset::replicas::State;
use orlop_sdk::controller::Write;
use serde_json::{Value, json};

impl State<'_> {
    pub(crate) fn status(&self) -> Status {
        let count =
            |f: &dyn Fn(&Pod) -> bool| i64::try_from(self.pods.iter().filter(|p| f(p)).count()).unwrap_or(0);
        let at = |revision: &str| count(&|p| !p.metadata.is_being_deleted() && self.is_at(p, revision));
        let mut status = Status {
            observed_generation: self.set.metadata.generation,
            replicas: count(&|_| true),
            ready_replicas: count(&|p| self.is_ready(p)),
            current_replicas: at(&self.revisions.current),
            updated_replicas: at(&self.revisions.update),
            available_replicas: count(&|p| self.is_available(p)),
            current_revision: self.revisions.current.clone(),
            update_revision: self.revisions.update.clone(),
            collision_count: Some(self.set.status.collision_count.unwrap_or(0)),
        };
        let is_rolled_out = self.set.spec.update_strategy.kind == "RollingUpdate"
            && self.replicas.iter().all(|r| r.pod.is_some())
            && status.updated_replicas == status.replicas
            && status.ready_replicas == status.replicas;
        if is_rolled_out {
            status.current_replicas = status.updated_replicas;
            status.current_revision.clone_from(&status.update_revision);
        }
        status
    }

    /// Milliseconds until the next pod that is ready becomes available.
    pub(crate) fn next_available(&self) -> Option<i64> {
        let seconds = self.set.spec.min_ready_seconds;
        self.pods
            .iter()
            .filter_map(|p| p.available_at(seconds))
            .map(|at| at - self.now)
            .filter(|left| *left > 0)
            .min()
    }
}

pub(crate) fn report(set: &StatefulSet, status: &Status) -> Write {
    let mut body = json!(status);
    for (field, count) in [
        ("readyReplicas", status.ready_replicas),
        ("currentReplicas", status.current_replicas),
        ("updatedReplicas", status.updated_replicas),
    ] {
        if count == 0 {
            body[field] = Value::Null;
        }
    }
    Write::patch("apps/v1", "statefulsets", &set.metadata, json!({"status": body}))
        .subresource("status")
        .at_revision(&set.metadata)
}
