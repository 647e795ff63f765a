//! Creates the objects of a new cluster: the system namespaces, roles and priority classes, `default/kubernetes`,
//! `kube-system/kube-dns`, and the information that joining nodes need.

mod dns;
mod rbac;
mod trust;

use crate::config::Config;
use orlop_admission::change::{DesiredObject, Part};
use orlop_admission::context::RequestCx;
use orlop_admission::managed::WriteKind;
use orlop_admission::query::WriteQuery;
use orlop_admission::target::Target;
use orlop_apimachinery::{Reason, Status, UserInfo};
use orlop_auth::authn::Authenticator;
use orlop_client::ApiClient;
use orlop_registry::{Row, find, system_classes};
use orlop_rest::builtin::secrets;
use orlop_rest::controller::ControllerContext;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio_util::task::TaskTracker;

const NAMESPACES: [&str; 4] = ["default", "kube-system", "kube-public", "kube-node-lease"];

/// Creates the missing objects and updates the published CAs.
///
/// # Errors
/// The error of a failed write, usually because the store is unavailable.
pub(crate) async fn run(
    ctx: &ControllerContext,
    config: &Arc<Config>,
    authenticator: &Arc<Authenticator>,
    client: Arc<dyn ApiClient>,
    tracker: &TaskTracker,
) -> Result<(), Status> {
    let cx = RequestCx::new(Arc::new(UserInfo::master("system:apiserver")), "kube-apiserver");
    for name in NAMESPACES {
        let mut body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        if name == "kube-system" && !config.system_annotations.is_empty() {
            body["metadata"]["annotations"] = json!(config.system_annotations);
        }
        ensure(ctx, &cx, row("", "v1", "namespaces")?, "", name, body, false).await?;
    }
    rbac::run(ctx, &cx).await?;
    let maps = row("", "v1", "configmaps")?;
    let tracking = secrets::tracking(cx.now);
    ensure(ctx, &cx, maps, "kube-system", secrets::TRACKING, tracking, false).await?;
    let classes = row("scheduling.k8s.io", "v1", "priorityclasses")?;
    for (name, class) in system_classes() {
        ensure(ctx, &cx, classes, "", name, class, false).await?;
    }

    let port = config.secure_port;
    let ip = config.service_network.first().to_string();
    let service = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {
            "name": "kubernetes", "namespace": "default",
            "labels": {"component": "apiserver", "provider": "kubernetes"},
        },
        "spec": {
            "type": "ClusterIP", "clusterIP": ip, "clusterIPs": [ip], "sessionAffinity": "None",
            "ports": [{"name": "https", "port": 443, "protocol": "TCP", "targetPort": port}],
        },
    });
    ensure(ctx, &cx, row("", "v1", "services")?, "default", "kubernetes", service, false).await?;
    for (name, network) in
        [("kubernetes", Some(config.service_network)), ("kubernetes-ipv6", config.service_network_ipv6)]
    {
        let Some(network) = network else { continue };
        let range = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR", "metadata": {"name": name},
            "spec": {"cidrs": [network.to_string()]},
        });
        ensure(ctx, &cx, row("networking.k8s.io", "v1", "servicecidrs")?, "", name, range, false).await?;
    }
    tracker.spawn(trust::follow(ctx.clone(), config.clone(), authenticator.clone()));
    trust::publish(ctx, config, authenticator, &cx).await?;
    tracker.spawn(dns::run(client, config.cluster_dns, ctx.cancel.clone()));
    Ok(())
}

fn row(group: &str, version: &str, resource: &str) -> Result<&'static Row, Status> {
    find(group, version, resource).ok_or_else(|| Status::internal(format!("{resource} is not served")))
}

async fn ensure(
    ctx: &ControllerContext,
    cx: &RequestCx,
    row: &'static Row,
    namespace: &str,
    name: &str,
    body: Value,
    correct: bool,
) -> Result<(), Status> {
    let target = Target { row, namespace, name, subresource: None };
    let query = WriteQuery::default();
    if let Some(entry) = ctx.cache.require(row)?.get(&target.key()) {
        if !correct || covers(&entry.object().to_value(), &body) {
            return Ok(());
        }
        let transform = |old: Option<&Value>| {
            let mut object = old.cloned().unwrap_or_default();
            if let (Value::Object(object), Value::Object(body)) = (&mut object, &body) {
                for (key, value) in body.iter().filter(|(k, _)| *k != "metadata") {
                    object.insert(key.clone(), value.clone());
                }
            }
            orlop_admission::metadata::of(&mut object)?.remove("resourceVersion");
            Ok(DesiredObject { object, kind: WriteKind::Update })
        };
        return ctx.writer.update(cx, &target, Part::Main, false, &query, &transform).await.map(|_| ());
    }
    match ctx.writer.create(cx, &Target { name: "", ..target }, body, &query).await {
        Err(status) if !status.is(Reason::AlreadyExists) => Err(status),
        _ => Ok(()),
    }
}

/// Whether everything except the metadata matches `desired`.
fn covers(object: &Value, desired: &Value) -> bool {
    let parts = desired.as_object().into_iter().flatten().filter(|(k, _)| *k != "metadata");
    parts.into_iter().all(|(k, v)| object.get(k) == Some(v))
}
