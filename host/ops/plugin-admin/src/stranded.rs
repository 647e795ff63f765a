//! `spec.strandedFinalizers`: what becomes of the finalizers that no revision handles.

use crate::api::{condition, field, get, number, until};
use crate::finalizers::recorded;
use crate::{Session, Verdict, cluster};
use anyhow::{Result, ensure};
use kube::api::DynamicObject;
use orlop_plugin::Manifest;
use orlop_plugin_manager::finalizers::{self, Namespaces};
use orlop_plugin_set::object::{FINALIZERS_HANDLED, FinalizerPolicy};
use serde_json::{Map, Value, json};
use std::time::Duration;

const FIELD: &str = "strandedFinalizers";

/// How long a command waits for the cluster to count or release the objects.
const COUNT_TIMEOUT: Duration = Duration::from_secs(30);

/// Sets the policies of finalizers, and waits for their effect. The result is negative if objects are still stranded.
pub async fn decide(
    session: &Session,
    name: &str,
    remove: Vec<String>,
    keep: Vec<String>,
    timeout: Duration,
) -> Result<Verdict> {
    let progress = session.progress();
    let plugin = get(session, name).await?;
    ensure!(
        number(&plugin, "/status/activeRevision") > 0 && plugin.data["spec"]["enabled"] != false,
        "plugin.orlop.dev/{name} has no active revision; activate it, or run `orlop plugin delete {name} \
         --finalizers=remove`"
    );

    let known = recorded(&plugin);
    let mut policies = Map::new();
    for (names, policy) in [(remove, FinalizerPolicy::Remove), (keep, FinalizerPolicy::Keep)] {
        for finalizer in names {
            ensure!(
                known.iter().any(|known| known.name == finalizer),
                "plugin.orlop.dev/{name} has no finalizer {finalizer}; its status.finalizers lists them"
            );
            ensure!(
                policies.insert(finalizer.clone(), json!(policy)).is_none(),
                "{finalizer} is named twice"
            );
        }
    }

    let generation = cluster::patch(session, name, json!({ FIELD: policies })).await?;
    let plugin = cluster::settle(session, name, generation, timeout, |_| true).await?;
    let message = progress.printable(&field(&plugin, "/status/message"));
    progress.result(&format!(
        "plugin.orlop.dev/{name} configured; its state is {}: {message}",
        field(&plugin, "/status/state")
    ));

    Ok(if warn(session, name).await? { Verdict::Failure } else { Verdict::Success })
}

/// Sets the policies of the finalizers that the Plugin's new module and namespaces do not handle. Any other policy is
/// dropped, so that it does not apply to a later rollback.
pub(crate) fn revise(
    plugin: &mut Value,
    manifest: &Manifest,
    action: Option<FinalizerPolicy>,
    previous_namespaces: &Value,
) {
    let declared = finalizers::declared(manifest, &Namespaces::from_spec(&plugin["spec"]["namespaces"]));
    let requested = action.map(|policy| json!(policy));

    let mut policies = Map::new();
    for finalizer in finalizers::recorded(&plugin["status"], previous_namespaces) {
        let policy = plugin["spec"][FIELD].get(&finalizer.name).or(requested.as_ref());
        if let Some(policy) = policy.filter(|_| !finalizer.is_handled(&declared)) {
            policies.insert(finalizer.name, policy.clone());
        }
    }

    if let Some(spec) = plugin["spec"].as_object_mut() {
        spec.remove(FIELD);
        spec.extend((!policies.is_empty()).then(|| (FIELD.to_owned(), policies.into())));
    }
}

/// Returns what the status reports about stranded finalizers.
pub fn describe(plugin: &DynamicObject) -> Option<&str> {
    condition(plugin, FINALIZERS_HANDLED).filter(|it| it["status"] == "False")?["message"].as_str()
}

/// Waits until the objects with stranded finalizers are counted, and warns of them. Returns whether it has.
pub(crate) async fn warn(session: &Session, name: &str) -> Result<bool> {
    let progress = session.progress();
    let is_counted = |plugin: &DynamicObject| {
        condition(plugin, FINALIZERS_HANDLED).is_none_or(|it| it["status"] != "Unknown")
    };
    let Some(plugin) = until(&session.plugins, name, COUNT_TIMEOUT, is_counted).await? else {
        progress.warning(&format!(
            "the plugin's finalizers are still being checked; see `orlop plugin status {name}`"
        ));
        return Ok(true);
    };

    let Some(message) = describe(&plugin) else { return Ok(false) };
    progress.warning(&progress.printable(message));
    Ok(true)
}
