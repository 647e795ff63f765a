//! The way to the cluster, and to the fields of its objects.

use super::Connection;
use anyhow::{Context, Result, anyhow};
use kube::api::Api;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use orlop_plugin_manager::object::PLUGINS;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub(super) const POLL: Duration = Duration::from_millis(150);
/// How often an object that others change at the same time is written anew.
pub(super) const TRIES: usize = 20;
pub(super) const FIELD_MANAGER: &str = "orlop-plugin";

pub(super) async fn client(connection: &Connection) -> Result<kube::Client> {
    let config = match &connection.kubeconfig {
        None => {
            let file = std::env::var_os("KUBECONFIG").filter(|file| !file.is_empty());
            let home = || std::env::var_os("HOME").map(|home| Path::new(&home).join(".kube/config"));
            let file = file.map(PathBuf::from).or_else(home).unwrap_or_default();
            kube::Config::infer().await.map_err(|error| match file.exists() {
                true => anyhow::Error::new(error).context("no cluster is configured"),
                false => anyhow!(
                    "no cluster is configured: there is no {}; run `orlop kubeconfig` on a master, or name a kubeconfig by --kubeconfig or KUBECONFIG",
                    file.display()
                ),
            })?
        }
        Some(file) => {
            let kubeconfig =
                Kubeconfig::read_from(file).with_context(|| format!("cannot read {}", file.display()))?;
            kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?
        }
    };
    Ok(kube::Client::try_from(config)?)
}

pub(super) fn api(client: kube::Client, kind: &str, resource: &str) -> Api<DynamicObject> {
    let kind = GroupVersionKind::gvk(&PLUGINS.group, &PLUGINS.version, kind);
    Api::all_with(client, &ApiResource::from_gvk_with_plural(&kind, resource))
}

pub(super) async fn plugins(connection: &Connection) -> Result<Api<DynamicObject>> {
    Ok(api(client(connection).await?, "Plugin", &PLUGINS.resource))
}

/// A field of an object as text; empty where it is absent.
pub(super) fn field(object: &DynamicObject, pointer: &str) -> String {
    match object.data.pointer(pointer) {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Null) | None => String::new(),
        Some(other) => other.to_string(),
    }
}

pub(super) fn number(object: &DynamicObject, pointer: &str) -> i64 {
    object.data.pointer(pointer).and_then(Value::as_i64).unwrap_or(0)
}

pub(super) async fn get(plugins: &Api<DynamicObject>, name: &str) -> Result<DynamicObject> {
    let found =
        plugins.get_opt(name).await.with_context(|| format!("plugin.orlop.dev/{name} cannot be read"))?;
    found.with_context(|| {
        format!("plugin.orlop.dev/{name} does not exist; `orlop plugin list` shows what does")
    })
}

/// The items of a list; none where it is absent.
pub(super) fn items<'o>(object: &'o DynamicObject, pointer: &str) -> &'o [Value] {
    object.data.pointer(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// The object as soon as it is as wanted; `None` where it was not in time.
pub(super) async fn until(
    api: &Api<DynamicObject>,
    name: &str,
    patience: Duration,
    is_it: impl Fn(&DynamicObject) -> bool,
) -> Result<Option<DynamicObject>> {
    let begin = Instant::now();
    while begin.elapsed() < patience {
        let object = api.get(name).await?;
        if is_it(&object) {
            return Ok(Some(object));
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(None)
}

/// What went wrong with a request, and what to do.
pub(super) fn sentence(error: &kube::Error) -> String {
    match error {
kube::Error::Api(status) if status.code == 401 => "the cluster does not take the credentials of the kubeconfig; `orlop kubeconfig` on a master renews them".to_owned(),
kube::Error::Api(status) => status.message.clone(),
kube::Error::Service(_) => {
let first: &dyn std::error::Error = error;
let cause = std::iter::successors(Some(first), |error| error.source()).last().unwrap_or(first);
format!("the cluster cannot be reached: {cause}; check that it runs, and the address in the kubeconfig") }
other => other.to_string(), }
}
