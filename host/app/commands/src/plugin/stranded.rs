//! `orlop plugin finalizers`, and `spec.strandedFinalizers`: what becomes of the finalizers that no revision handles.

use super::api::{condition, field, get, number, plugins, until};
use super::finalizers::{FinalizerAction, recorded};
use super::{NameArgs, Verdict, WaitArgs, cluster, show};
use anyhow::{Result, ensure};
use kube::api::{Api, DynamicObject};
use orlop_plugin::Manifest;
use orlop_plugin_manager::finalizers::{self, Namespaces};
use orlop_plugin_set::object::{FINALIZERS_HANDLED, FinalizerPolicy};
use serde_json::{Map, Value, json};
use std::time::Duration;

const FIELD: &str = "strandedFinalizers";

/// How long a command waits for the cluster to count or release the objects.
const COUNT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(clap::Args, Debug)]
#[command(group(clap::ArgGroup::new("action").args(["remove", "keep"]).required(true).multiple(true)))]
pub(crate) struct FinalizersArgs {
    #[command(flatten)]
    pub(super) plugin: NameArgs,
    /// Remove this finalizer without the plugin's cleanup
    #[arg(long, value_name = "FINALIZER")]
    remove: Vec<String>,
    /// Leave this finalizer to another controller
    #[arg(long, value_name = "FINALIZER")]
    keep: Vec<String>,
    #[command(flatten)]
    wait: WaitArgs,
}

pub(super) async fn decide(args: FinalizersArgs) -> Result<Verdict> {
    let NameArgs { name, connection } = args.plugin;
    let plugins = plugins(&connection).await?;
    let plugin = get(&plugins, &name).await?;
    ensure!(
        number(&plugin, "/status/activeRevision") > 0 && plugin.data["spec"]["enabled"] != false,
        "plugin.orlop.dev/{name} has no active revision; activate it, or run `orlop plugin delete {name} \
         --finalizers=remove`"
    );

    let known = recorded(&plugin);
    let mut policies = Map::new();
    for (names, policy) in [(args.remove, FinalizerPolicy::Remove), (args.keep, FinalizerPolicy::Keep)] {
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

    let generation = cluster::patch(&plugins, &name, json!({ FIELD: policies })).await?;
    let plugin = cluster::settle(&plugins, &name, generation, args.wait.timeout, |_| true).await?;
    let message = show::printable(&field(&plugin, "/status/message"));
    println!(
        "plugin.orlop.dev/{name} configured; its state is {}: {message}",
        field(&plugin, "/status/state")
    );

    Ok(if warn(&plugins, &name).await? { Verdict::Failure } else { Verdict::Success })
}

/// Sets the policies of the finalizers that the Plugin's new module and namespaces do not handle. Any other policy is
/// dropped, so that it does not apply to a later rollback.
pub(super) fn revise(
    plugin: &mut Value,
    manifest: &Manifest,
    action: Option<FinalizerAction>,
    previous_namespaces: &Value,
) {
    let declared = finalizers::declared(manifest, &Namespaces::from_spec(&plugin["spec"]["namespaces"]));
    let requested = action.map(|action| match action {
        FinalizerAction::Remove => json!(FinalizerPolicy::Remove),
        FinalizerAction::Keep => json!(FinalizerPolicy::Keep),
    });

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
pub(super) fn describe(plugin: &DynamicObject) -> Option<&str> {
    condition(plugin, FINALIZERS_HANDLED).filter(|it| it["status"] == "False")?["message"].as_str()
}

/// Waits until the objects with stranded finalizers are counted, and warns of them. Returns whether it has.
pub(super) async fn warn(plugins: &Api<DynamicObject>, name: &str) -> Result<bool> {
    let is_counted = |plugin: &DynamicObject| {
        condition(plugin, FINALIZERS_HANDLED).is_none_or(|it| it["status"] != "Unknown")
    };
    let Some(plugin) = until(plugins, name, COUNT_TIMEOUT, is_counted).await? else {
        eprintln!(
            "warning: the plugin's finalizers are still being checked; see `orlop plugin status {name}`"
        );
        return Ok(true);
    };

    let Some(message) = describe(&plugin) else { return Ok(false) };
    eprintln!("warning: {}", show::printable(message));
    Ok(true)
}
