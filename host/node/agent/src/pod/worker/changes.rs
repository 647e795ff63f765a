//! Delivers changes of a pod, its ConfigMaps and its Secrets to the volumes and the container starts that read them.
//!
//! Invariant: an operation in progress has read the old state, so a change stays pending until that operation has ended.

use crate::pod::model::{Op, PodModel, Volumes};
use jiff::Timestamp;
use std::collections::BTreeSet;

/// The readers that have not seen the latest change.
#[derive(Default)]
pub(super) struct PendingChanges {
    volumes: bool,
    /// Indexes into [`PodModel::containers`].
    containers: BTreeSet<usize>,
}

impl PendingChanges {
    pub(super) fn record(&mut self, model: &PodModel) {
        self.volumes = true;
        self.containers.extend(0..model.containers.len());
    }

    /// Ends the back-off of failed mounts and starts, which the change may have fixed. Returns whether the volumes are
    /// mounted and need a refresh.
    pub(super) fn deliver(&mut self, model: &mut PodModel, is_refreshing: bool, now: Timestamp) -> bool {
        self.containers.retain(|at| {
            let Some(container) = model.containers.get_mut(*at) else { return false };
            if let Some(failure) = &mut container.start_failure {
                failure.retry_at = failure.retry_at.min(now);
            }
            container.op == Some(Op::Starting)
        });

        let is_mounting = is_refreshing || model.volumes == Volumes::Busy;
        if is_mounting || !std::mem::take(&mut self.volumes) {
            return false;
        }
        if let Volumes::Failed { retry_at } = &mut model.volumes {
            *retry_at = now;
        }
        model.volumes == Volumes::Ready
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::model::StartFailure;
    use serde_json::json;
    use std::sync::Arc;

    #[test]
    fn an_operation_that_fails_after_a_change_is_retried_at_once_and_only_once() {
        let now = Timestamp::UNIX_EPOCH;
        let pod = serde_json::from_value(json!({"spec": {"containers": [{"name": "c"}]}})).unwrap();
        let mut model = PodModel::new("uid", Arc::new(pod));
        model.volumes = Volumes::Busy;
        model.containers[0].op = Some(Op::Starting);

        let mut changes = PendingChanges::default();
        changes.record(&model);
        assert!(!changes.deliver(&mut model, false, now));

        for expected in [now, Timestamp::MAX] {
            let retry_at = Timestamp::MAX;
            model.volumes = Volumes::Failed { retry_at };
            model.containers[0].op = None;
            model.containers[0].start_failure =
                Some(StartFailure { reason: "", message: "".into(), retry_at, tries: 1 });

            assert!(!changes.deliver(&mut model, false, now));
            assert_eq!(model.volumes, Volumes::Failed { retry_at: expected });
            assert_eq!(model.containers[0].start_failure.as_ref().unwrap().retry_at, expected);
        }
    }
}
