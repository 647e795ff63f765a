//! Stops a pod's containers because the host shuts down, without ending the pod.

use super::{Worker, after};
use crate::pod::actions::containers::KillInputs;
use crate::pod::model::{ContainerModel, Op, Role};
use jiff::Timestamp;
use tokio_util::sync::CancellationToken;

impl Worker {
    /// Runs `preStop` hooks, sends stop signals and waits, as for a deleted pod. Then it does nothing until `cancel`, so no
    /// container is restarted. The sandbox, the volumes and the status stay for the next boot.
    pub(super) async fn suspend(mut self, cancel: CancellationToken) {
        self.ops.clear();
        let limit = self.handle.suspend_within.get().copied().unwrap_or(0);
        let deadline = after(Timestamp::now(), self.model.grace().min(limit));
        let deadline = self.model.stop.map_or(deadline, |stop| stop.deadline.min(deadline));
        let kill = |c: &ContainerModel| {
            let inputs = KillInputs {
                role: c.role,
                index: c.index,
                id: c.current.as_ref().filter(|instance| instance.is_live())?.id.clone(),
                deadline,
                ip: self.ip(),
                hook: !matches!(c.op, Some(Op::Killing { .. })),
            };
            let (containers, pod, uid) =
                (self.deps.containers.clone(), self.model.pod.clone(), self.model.uid.clone());
            // A failure is ignored: the host is going down.
            Some(async move { drop(containers.kill(&pod, &uid, &inputs).await) })
        };
        let (sidecars, others): (Vec<_>, Vec<_>) =
            self.model.containers.iter().partition(|c| c.role == Role::Sidecar);
        let others: Vec<_> = others.into_iter().filter_map(kill).collect();
        let sidecars: Vec<_> = sidecars.into_iter().rev().filter_map(kill).collect();
        let suspended = self.handle.suspended.clone();
        let stop = async move {
            futures::future::join_all(others).await;
            for sidecar in sidecars {
                sidecar.await;
            }
            suspended.cancel();
            std::future::pending::<()>().await;
        };
        cancel.run_until_cancelled(stop).await;
    }
}
