//! The ConfigMaps that tell whom the cluster trusts, kept as its keys change.

use super::{ensure, row};
use crate::core::{Core, RequestCx};
use orlop_apimachinery::{Status, UserInfo};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const RETRY: Duration = Duration::from_secs(2);

/// Writes them.
pub(super) async fn publish(core: &Core, cx: &RequestCx) -> Result<(), Status> {
    let (maps, clients) = (row("", "v1", "configmaps")?, &core.authenticator.clients);
    let (generation, ca) = (*clients.generation().borrow(), clients.ca());
    let map = |namespace: &str, name: &str, data| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": namespace}, "data": data});

    // What servers that extend the API need to know their callers.
    // Source: `pkg/controlplane/controller/clusterauthenticationtrust`.
    let (name, mut data) = ("extension-apiserver-authentication", core.authenticator.front_proxies());
    data["client-ca-file"] = ca.as_str().into();
    ensure(core, cx, maps, "kube-system", name, map("kube-system", name, data), true).await?;

    let server = std::net::SocketAddr::new(core.config.advertise_address, core.config.secure_port);
    let mut data = json!({"kubeconfig": orlop_pki::cluster_info(&format!("https://{server}"), &ca)});
    for (key, value) in &core.config.cluster_info {
        data[key] = value.as_str().into();
    }
    if generation > 0 {
        data[orlop_pki::GENERATION] = generation.to_string().into();
    }
    ensure(core, cx, maps, "kube-public", "cluster-info", map("kube-public", "cluster-info", data), true)
        .await
}

/// Writes them again after each change.
pub(super) fn follow(core: &Arc<Core>) {
    let (own, mut generations) = (core.clone(), core.authenticator.clients.generation());
    core.tracker.spawn(core.cancel.clone().run_until_cancelled_owned(async move {
        while generations.changed().await.is_ok() {
            let cx = RequestCx::new(Arc::new(UserInfo::master("system:apiserver")), "kube-apiserver");
            if let Err(status) = publish(&own, &cx).await {
                tracing::warn!(error = status.message, "the CAs are not published yet");
                tokio::time::sleep(RETRY).await;
                generations.mark_changed();
            }
        }
    }));
}
