//! The node's heartbeat Lease. It is renewed in a loop of its own, so that a slow status update cannot delay it.
//!
//! Source: `k8s.io/component-helpers/apimachinery/lease`.

use super::report::Reporter;
use jiff::Timestamp;
use orlop_client::{Api, ApiError, Patch};
use orlop_polling::Backoff;
use orlop_types::coordination::v1::Lease;
use serde_json::json;
use std::time::Duration;

const NAMESPACE: &str = "kube-node-lease";
const FIRST_BACKOFF: Duration = Duration::from_millis(400);
const MAX_BACKOFF: Duration = Duration::from_millis(6400);

impl Reporter {
    /// Renews the Lease periodically while the node is registered.
    pub(super) async fn run_lease_loop(&self) {
        let mut uid = self.uid.subscribe();
        let period = self.config.lease_duration / 4;
        let mut backoff = Backoff::jittered(FIRST_BACKOFF, MAX_BACKOFF.min(period));
        while uid.wait_for(|uid| !uid.is_empty()).await.is_ok() {
            let pause = match tokio::time::timeout(period, self.renew_lease()).await {
                Ok(Ok(())) => {
                    backoff.reset();
                    // Add jitter, so that nodes that started together drift apart.
                    period.mul_f64(rand::random_range(1.0..1.04))
                }
                failed => {
                    if let Ok(Err(error)) = failed {
                        tracing::debug!(node = self.config.node_name, %error, "the lease could not be renewed");
                    }
                    backoff.next_delay()
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    async fn renew_lease(&self) -> Result<(), ApiError> {
        let name = &self.config.node_name;
        let leases = Api::<Lease>::namespaced(&*self.client, NAMESPACE);
        let now = Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string();
        let seconds = self.config.lease_duration.as_secs();
        let spec = json!({"holderIdentity": name, "leaseDurationSeconds": seconds, "renewTime": now});
        match leases.patch(name, Patch::merge(json!({"spec": spec}))).await {
            Err(e) if e.is_not_found() => {}
            other => return other.map(drop),
        }
        let owner = json!({"apiVersion": "v1", "kind": "Node", "name": name, "uid": *self.uid.borrow()});
        let body = json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": name, "namespace": NAMESPACE, "ownerReferences": [owner]}, "spec": spec
        });
        leases.create(&body).await.map(drop)
    }
}
