//! Once a stricter policy is reported active, no write that it would deny is stored through any master.
//!
//! The master with the fault receives pods that only the old policy allows, during the fault and after its end.

use super::Cluster;
use super::events::retry;
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, PostParams};
use orlop_apimachinery::json::{items, text};
use orlop_tests::eventually;
use serde_json::{Value, from_value, json};

pub(super) const NAMESPACE: &str = "tightening";

/// The object whose change forbids more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layer {
    Plugin,
    PluginPolicy,
}

impl Layer {
    /// Creates a pod that only this layer's change forbids.
    pub(super) async fn try_pod(self, api: &kube::Client) -> Result<Pod> {
        let mut pod = json!({
            "metadata": {"generateName": "try-", "labels": {"layer": format!("{self:?}")}},
            "spec": {"schedulerName": "nobody", "containers": [{"name": "c", "image": "none"}]},
        });
        match self {
            Self::Plugin => pod["metadata"]["labels"]["forbidden"] = "later".into(),
            Self::PluginPolicy => pod["spec"]["hostPID"] = true.into(),
        }

        let pods = Api::namespaced(api.clone(), NAMESPACE);
        Ok(pods.create(&PostParams::default(), &from_value(pod)?).await?)
    }

    /// Whether this error is the denial by the stricter policy.
    pub(super) fn is_denial(self, error: &anyhow::Error) -> bool {
        error.to_string().contains(match self {
            Self::Plugin => "denied by an admission plugin",
            Self::PluginPolicy => "violates PodSecurity",
        })
    }
}

impl Cluster {
    /// Returns a revision of the store at which the change was reported active.
    pub(super) fn tighten(&self, layer: Layer, via: u8) -> Result<u64> {
        let reported = match layer {
            Layer::Plugin => self.tighten_plugin(via)?,
            Layer::PluginPolicy => self.tighten_policy(via)?,
        };
        Ok(text(&reported["metadata"]["resourceVersion"]).parse()?)
    }

    fn tighten_plugin(&self, via: u8) -> Result<Value> {
        let before = self.read(via, &["plugin/door"])?["status"]["activeRevision"].clone();
        let expression = json!({"key": "forbidden", "operator": "Exists"});
        let patch =
            json!({"spec": {"objectSelector": {"matchLabels": null, "matchExpressions": [expression]}}});
        self.kubectl(via, &["patch", "plugin/door", "--type=merge", "--patch", &patch.to_string()])?;

        eventually("the new revision to be active", || {
            let plugin = self.read(via, &["plugin/door"])?;
            Ok((plugin["status"]["activeRevision"] != before).then_some(plugin))
        })
    }

    fn tighten_policy(&self, via: u8) -> Result<Value> {
        let spec = json!({"plugins": {"PodSecurity": {"config": {"defaults": {"enforce": "baseline"}}}}});
        let policy = json!({"apiVersion": "orlop.dev/v1", "kind": "PluginPolicy", "metadata": {"name": "default"}, "spec": spec});
        retry(|| self.machines.apply(via, &policy.to_string()))?;

        eventually("the new policy to be in force", || {
            let policy = self.read(via, &["pluginpolicy/default"])?;
            Ok((policy["status"]["accepted"] == spec).then_some(policy))
        })
    }

    /// Checks the pods that were tried, once the master that had the fault denies them.
    pub(super) fn nothing_is_stored_since(&self, revision: u64, layer: Layer, via: u8) -> Result<()> {
        eventually("the master to enforce the change", || Ok(self.clients.is_denied().then_some(())))?;

        let pods = self.read(via, &["pods", "-n", NAMESPACE, "-l", &format!("layer={layer:?}")])?;
        for pod in items(&pods["items"]).map(|pod| &pod["metadata"]) {
            let stored: u64 = text(&pod["resourceVersion"]).parse()?;
            ensure!(
                stored < revision,
                "{} was stored at {stored}, after the report at {revision}",
                pod["name"]
            );
        }
        Ok(())
    }

    fn read(&self, via: u8, what: &[&str]) -> Result<Value> {
        let json = retry(|| self.machines.kubectl(via, &[&["get", "-o=json"], what].concat()))?;
        serde_json::from_str(&json).context("invalid JSON from kubectl")
    }
}
