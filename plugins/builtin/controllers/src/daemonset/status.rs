//! `status` of a DaemonSet.

use crate::daemonset::manage::State;
use crate::daemonset::model::{DaemonSet, Status};
use crate::daemonset::placement::Fit;
use orlop_sdk::controller::Write;
use serde_json::{Value, json};

impl State<'_> {
    pub(crate) fn status(&self) -> Status {
        let mut status = Status {
            observed_generation: self.set.metadata.generation,
            collision_count: self.set.status.collision_count,
            ..Status::default()
        };
        for (node, fit) in &self.nodes {
            let first = self.pods.get(node).and_then(|pods| pods.first());
            if *fit != Fit::Runs {
                status.number_misscheduled += i64::from(first.is_some());
                continue;
            }
            status.desired_number_scheduled += 1;
            let Some(pod) = first else { continue };
            status.current_number_scheduled += 1;
            status.number_ready += i64::from(pod.is_ready());
            status.number_available += i64::from(self.is_available(pod));
            status.updated_number_scheduled += i64::from(self.is_updated(pod));
        }
        status.number_unavailable = status.desired_number_scheduled - status.number_available;
        status
    }

    /// Milliseconds until the next pod that is ready becomes available.
    pub(crate) fn next_available(&self) -> Option<i64> {
        let seconds = self.set.spec.min_ready_seconds;
        let pods = self.pods.values().flatten();
        pods.filter_map(|p| p.available_at(seconds)).map(|at| at - self.now).filter(|left| *left > 0).min()
    }
}

pub(crate) fn report(set: &DaemonSet, status: &Status) -> Write {
    let unless_zero = |n: i64| if n == 0 { Value::Null } else { json!(n) };
    let mut body = json!(status);
    for (field, count) in [
        ("updatedNumberScheduled", status.updated_number_scheduled),
        ("numberAvailable", status.number_available),
        ("numberUnavailable", status.number_unavailable),
    ] {
        body[field] = unless_zero(count);
    }
    Write::patch("apps/v1", "daemonsets", &set.metadata, json!({"status": body}))
        .subresource("status")
        .at_revision(&set.metadata)
}
