//! Publishes the cluster's CAs in ConfigMaps, and updates them when the keys change.

use super::{ensure, row};
use crate::config::Config;
use orlop_admission::context::RequestCx;
use orlop_apimachinery::{Status, UserInfo};
use orlop_auth::authn::Authenticator;
use orlop_rest::controller::ControllerContext;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const RETRY: Duration = Duration::from_secs(2);

/// Writes the ConfigMaps.
pub(super) async fn publish(
    ctx: &ControllerContext,
    config: &Config,
    authenticator: &Authenticator,
    cx: &RequestCx,
) -> Result<(), Status> {
    let (maps, clients) = (row("", "v1", "configmaps")?, &authenticator.clients);
    let (generation, ca) = (*clients.generation().borrow(), clients.ca());
    let map = |namespace: &str, name: &str, data| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": namespace}, "data": data});

    // Aggregated API servers need this to authenticate their clients. Source:
    // `pkg/controlplane/controller/clusterauthenticationtrust`.
    let (name, mut data) = ("extension-apiserver-authentication", authenticator.front_proxies());
    data["client-ca-file"] = ca.as_str().into();
    ensure(ctx, cx, maps, "kube-system", name, map("kube-system", name, data), true).await?;

    let server = std::net::SocketAddr::new(config.advertise_address, config.secure_port);
    let mut data = json!({"kubeconfig": orlop_pki::cluster_info(&format!("https://{server}"), &ca)});
    for (key, value) in &config.cluster_info {
        data[key] = value.as_str().into();
    }
    if generation > 0 {
        data[orlop_pki::GENERATION] = generation.to_string().into();
    }
    ensure(ctx, cx, maps, "kube-public", "cluster-info", map("kube-public", "cluster-info", data), true).await
}

/// Rewrites the ConfigMaps after each key change.
pub(super) fn follow(
    ctx: ControllerContext,
    config: Arc<Config>,
    authenticator: Arc<Authenticator>,
) -> impl Future<Output = Option<()>> {
    let mut generations = authenticator.clients.generation();
    ctx.cancel.clone().run_until_cancelled_owned(async move {
        while generations.changed().await.is_ok() {
            let cx = RequestCx::new(Arc::new(UserInfo::master("system:apiserver")), "kube-apiserver");
            if let Err(status) = publish(&ctx, &config, &authenticator, &cx).await {
                tracing::warn!(error = status.message, "failed to publish the CAs, retrying");
                tokio::time::sleep(RETRY).await;
                generations.mark_changed();
            }
        }
    })
}
