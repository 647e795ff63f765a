//! Stops a pod's containers because the node shuts down, without ending the pod.

use super::{Worker, after};
use crate::pod::actions::containers::KillInputs;
use crate::pod::model::Op;
use crate::shutdown::in_order;
use crate::shutdown::interruption::Interruption;
use futures::future::{OptionFuture, join};
use jiff::Timestamp;
use orlop_apimachinery::ErrorChain;
use orlop_client::{Api, ApiClient, Patch};
use orlop_types::core::v1::Pod;
use serde_json::json;
use tokio_util::sync::CancellationToken;

impl Worker {
    /// Reports the pod as not ready, runs `preStop` hooks, sends stop signals and waits, as for a deleted pod. Then it does
    /// nothing until `cancel`, so no container is restarted.
    ///
    /// The sandbox, the volumes and the rest of the status stay for the next boot.
    pub(super) async fn suspend(mut self, cancel: CancellationToken) {
        self.ops.clear();
        let limit = self.handle.suspend_within.get().copied().unwrap_or(0);
        let deadline = after(Timestamp::now(), self.model.grace().min(limit));
        let deadline = self.model.stop.map_or(deadline, |stop| stop.deadline.min(deadline));
        let live = self.model.containers.iter().filter_map(|c| {
            Some(KillInputs {
                role: c.role,
                index: c.index,
                id: c.current.as_ref().filter(|instance| instance.is_live())?.id.clone(),
                deadline,
                ip: self.ip(),
                hook: !matches!(c.op, Some(Op::Killing { .. })),
            })
        });
        let live: Vec<KillInputs> = live.collect();

        let containers = &self.deps.containers;
        let pod = &self.model.pod;
        let uid = &self.model.uid;
        let kill = |inputs: KillInputs| async move { containers.kill(pod, uid, &inputs).await.map(drop) };

        let suspended = self.handle.suspended.clone();
        let stop = async move {
            let ids = live.iter().map(|container| &*container.id).collect();
            Interruption::record(&*containers.runtime, &containers.config.pod_dir(uid), ids).await;

            // After a failure, the host goes down anyway, or `orlop stop` tries again.
            let _ = in_order(live, kill).await;
            suspended.cancel();
            std::future::pending::<()>().await;
        };

        let api_uid = self.api.as_ref().filter(|api| !api.has_ended()).map(|api| &*api.uid);
        let (client, namespace, name) =
            (self.deps.client.as_ref(), self.model.namespace(), self.model.name());
        let report = OptionFuture::from(api_uid.map(|uid| report_not_ready(client, namespace, name, uid)));
        cancel.run_until_cancelled(join(report, stop)).await;
    }
}

/// Takes a pod out of its Services. After a failure, the masters do that once the node's Lease has expired.
async fn report_not_ready(client: &dyn ApiClient, namespace: &str, name: &str, uid: &str) {
    let ready = json!({
        "type": "Ready",
        "status": "False",
        "reason": "NodeShutdown",
        "message": "the node is shutting down",
        "lastTransitionTime": format!("{:.0}", Timestamp::now()),
    });
    let patch = json!({"metadata": {"uid": uid}, "status": {"conditions": [ready]}});

    if let Err(error) =
        Api::<Pod>::namespaced(client, namespace).patch_status(name, Patch::strategic(patch)).await
    {
        tracing::warn!(namespace, name, error = %ErrorChain(&error), "cannot report that a pod is stopping");
    }
}
