//! `spec.strandedFinalizers`: what becomes of the finalizers that no revision handles.

use crate::cluster::{self, state_name};
use crate::draft::{Draft, DraftSpec};
use crate::lookup::get;
use crate::waiting::until;
use crate::{Session, Verdict};
use anyhow::{Result, ensure};
use orlop_plugin::Manifest;
use orlop_plugin_api::{ConditionType, Namespaces, Plugin, Unchecked};
use orlop_plugin_manager::finalizers;
use orlop_plugin_set::object::FinalizerPolicy;
use orlop_types::ConditionStatus;
use serde_json::{Map, json};
use std::time::Duration;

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
        plugin.status.active_revision.is_some_and(|number| number > 0) && plugin.spec.is_enabled(),
        "plugin.orlop.dev/{name} has no active revision; activate it, or run `orlop plugin delete {name} \
         --finalizers=remove`"
    );

    let known = plugin.recorded_finalizers();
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

    let generation = cluster::patch(session, name, json!({ "strandedFinalizers": policies })).await?;
    let plugin = cluster::settle(session, name, generation, timeout, |_| true).await?;
    let message = progress.printable(&plugin.status.message);
    progress.result(&format!(
        "plugin.orlop.dev/{name} configured; its state is {}: {message}",
        state_name(&plugin)
    ));

    Ok(if warn(session, name).await? { Verdict::Failure } else { Verdict::Success })
}

/// Returns the namespaces in which a plugin can add finalizers.
pub(crate) fn namespaces(spec: &DraftSpec) -> Namespaces {
    let confined = spec.namespaces.as_ref().and_then(Unchecked::valid);
    Namespaces::new(confined.map(|names| names.iter().cloned().collect()))
}

/// Sets the policies of the finalizers that the Plugin's new module and namespaces do not handle. Any other policy is
/// dropped, so that it does not apply to a later rollback.
pub(crate) fn revise(
    draft: &mut Draft,
    manifest: &Manifest,
    action: Option<FinalizerPolicy>,
    previous_namespaces: &Namespaces,
) {
    let declared = finalizers::declared(manifest, &namespaces(&draft.spec));
    let existing = draft.spec.stranded_finalizers.as_ref().and_then(Unchecked::valid);
    let requested = action.map(|policy| json!(policy));

    let mut policies = Map::new();
    for finalizer in draft.status.recorded_finalizers(previous_namespaces) {
        let policy = existing.and_then(|all| all.get(&finalizer.name)).or(requested.as_ref());
        if let Some(policy) = policy.filter(|_| !finalizer.is_handled(&declared)) {
            policies.insert(finalizer.name, policy.clone());
        }
    }
    draft.spec.stranded_finalizers = (!policies.is_empty()).then_some(Unchecked::Valid(policies));
}

/// Returns what the status reports about stranded finalizers.
pub fn describe(plugin: &Plugin) -> Option<&str> {
    let handled = plugin.status.find(&ConditionType::FinalizersHandled)?;
    (handled.status == ConditionStatus::False).then_some(&handled.message)
}

/// Waits until the objects with stranded finalizers are counted, and warns of them. Returns whether it has.
pub(crate) async fn warn(session: &Session, name: &str) -> Result<bool> {
    let progress = session.progress();
    let is_counted = |plugin: &Plugin| {
        plugin
            .status
            .find(&ConditionType::FinalizersHandled)
            .is_none_or(|it| it.status != ConditionStatus::Unknown)
    };
    let Some(plugin) = until(session.plugins(), name, COUNT_TIMEOUT, is_counted).await? else {
        progress.warning(&format!(
            "the plugin's finalizers are still being checked; see `orlop plugin status {name}`"
        ));
        return Ok(true);
    };

    let Some(message) = describe(&plugin) else { return Ok(false) };
    progress.warning(&progress.printable(message));
    Ok(true)
}
