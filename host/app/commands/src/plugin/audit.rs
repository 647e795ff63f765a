//! `orlop plugin audit`: runs an admission plugin against the existing objects of a cluster.
//!
//! The plugin runs in this process, and sees only what the user may list. Nothing is written.

use super::api::{client, get, plugins};
use super::{ClusterFlags, Output, Verdict, author, inspect, registry, show, spec};
use anyhow::{Context, Result, anyhow, bail};
use orlop_admission_adapter::audit::{Auditor, Finding};
use orlop_apimachinery::Object;
use orlop_client::{ApiClient, ListOptions};
use orlop_gateway::Gateway;
use orlop_kubeconfig::api_client;
use orlop_plugin::Kind;
use orlop_plugin_set::object::{MAX_MODULE, PluginSpec, unpack_text};
use orlop_plugin_tools::workbench::Guest;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

#[derive(clap::Args, Debug)]
pub(crate) struct AuditArgs {
    /// Module file, oci://REFERENCE, or the name of a Plugin object, whose configuration and selectors then apply
    plugin: String,
    /// Check only the objects in this namespace
    #[arg(long, short)]
    namespace: Option<String>,
    /// Plugin configuration as a JSON object
    #[arg(long, value_name = "JSON")]
    config: Option<String>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    connection: ClusterFlags,
}

/// The result is negative if the plugin denies an object or fails.
pub(super) async fn audit(args: AuditArgs) -> Result<Verdict> {
    let (wasm, spec) = module(&args).await?;
    let workbench = author::workbench()?;
    let plugin = workbench.load(&wasm)?;

    let config =
        args.config.as_deref().map(spec::config).transpose()?.or(spec.config.clone()).unwrap_or_default();
    let guest =
        (plugin.manifest().kind == Kind::Admission).then(|| workbench.open(&plugin, &config)).transpose();
    let guest = guest.map_err(|failure| anyhow!("the plugin failed to start: {}", failure.message))?;
    let Some(Guest::Admission(slot)) = guest else { bail!("only admission plugins can be audited") };

    let client = Arc::new(args.connection.kubeconfigs().https_client().await?);
    let declared = plugin.manifest().queries.as_ref().filter(|_| !spec.endpoints.is_empty());
    let outbound = declared.map(|declared| {
        let gateway = Arc::new(Gateway::new(client.clone()));
        gateway.set_endpoints(&args.plugin, &spec.endpoints);
        gateway.outbound(&args.plugin, declared)
    });
    let mut auditor = Auditor::new(*slot, spec.selection()?, client.clone(), outbound);

    let namespaces =
        args.namespace.map(|only| [only].into()).or(spec.namespaces).unwrap_or([String::new()].into());
    let mut counts = BTreeMap::<&str, usize>::new();
    let mut findings = Vec::new();
    for resource in auditor.resources().await.context("cannot discover the resources of the API")? {
        let gvr = &resource.api.gvr;
        for namespace in namespaces.iter().filter(|namespace| resource.api.namespaced || namespace.is_empty())
        {
            let options = ListOptions { namespace: namespace.clone(), ..ListOptions::default() };
            let list =
                client.list(gvr, &options).await.with_context(|| format!("cannot list {}", gvr.resource))?;

            for object in list.items {
                let Some(finding) = auditor.check(&resource, &object).await else { continue };
                let (outcome, reason) = describe(finding);
                *counts.entry(outcome).or_default() += 1;

                match reason {
                    Some(reason) if args.output.is_text() => print(&gvr.resource, &object, outcome, &reason)?,
                    Some(reason) => findings.push(json!({
                        "resource": gvr.resource, "namespace": object.namespace(), "name": object.name(),
                        "outcome": outcome, "reason": reason,
                    })),
                    None => {}
                }
            }
        }
    }

    let [refused, changed, warned, failed] =
        ["refused", "changed", "warned", "failed"].map(|o| counts.get(o).copied().unwrap_or(0));
    args.output.print(&json!({"counts": counts, "findings": findings}), || {
        let total: usize = counts.values().sum();
        println!("{total} objects: {refused} refused, {changed} changed, {warned} warned, {failed} failed");
        Ok(())
    })?;
    Ok(if refused + failed == 0 { Verdict::Success } else { Verdict::Failure })
}

/// Loads the module, and the Plugin's spec if the argument names a Plugin object.
async fn module(args: &AuditArgs) -> Result<(Vec<u8>, PluginSpec)> {
    let file = Path::new(&args.plugin);
    if file.is_file() || args.plugin.contains('/') || args.plugin.contains(".wasm") {
        return Ok((registry::load(file).await?.0, PluginSpec::default()));
    }
    let mut name = args.plugin.clone();
    super::api::resolve_name(&mut name, &args.connection).await?;
    let object = get(&plugins(&args.connection).await?, &name).await?;
    let spec = PluginSpec::of(&Object::from_value(&serde_json::to_value(object)?)?)?;
    let Some(wasm) = fetch(&spec, client(&args.connection)).await? else {
        bail!("only the masters have the module of {}; pass a copy of its file instead", args.plugin);
    };
    Ok((wasm, spec))
}

/// Returns the module of a spec, unless it is a file on another host. It connects only to read chunks.
pub(super) async fn fetch(
    spec: &PluginSpec,
    connect: impl Future<Output = Result<kube::Client>>,
) -> Result<Option<Vec<u8>>> {
    let wasm = if let Some(text) = &spec.source.inline {
        unpack_text(text)?
    } else if spec.source.has_chunks() {
        spec.source.assemble(&api_client(&connect.await?)).await?
    } else if let Some(image) = &spec.source.image {
        registry::load(format!("oci://{}", image.trim_start_matches("oci://")).as_ref()).await?.0
    } else if let Some((_, wasm)) = orlop_roles::embedded::get()
        .plugins
        .iter()
        .find(|(name, _)| spec.source.builtin.as_deref() == Some(name))
    {
        wasm.unpack()?
    } else {
        return Ok(local_copy(spec));
    };
    Ok(Some(wasm))
}

/// Returns the module of `source.file` if this host has it too, as with `orlop dev`.
fn local_copy(spec: &PluginSpec) -> Option<Vec<u8>> {
    let file = Path::new(spec.source.file.as_ref()?);
    file.metadata().ok().filter(|it| it.is_file() && (1..=MAX_MODULE).contains(&it.len()))?;

    let (wasm, found) = inspect::load(file).ok()?;
    (found.digest.to_string() == spec.digest).then_some(wasm)
}

/// Returns the word for an outcome, and its reason unless the object is allowed unchanged.
fn describe(finding: Finding) -> (&'static str, Option<String>) {
    match finding {
        Finding { error: Some(error), .. } => ("failed", Some(error)),
        Finding { denial: Some(denial), .. } => ("refused", Some(denial)),
        Finding { changes, .. } if !changes.is_empty() => ("changed", Some(changes.join(", "))),
        Finding { warnings, .. } if !warnings.is_empty() => ("warned", Some(warnings.join("; "))),
        Finding { .. } => ("allowed", None),
    }
}

fn print(resource: &str, object: &Object, outcome: &str, reason: &str) -> Result<()> {
    let key = format!("{}/{}", object.namespace(), object.name());
    let key = key.trim_start_matches('/');
    Ok(writeln!(std::io::stdout(), "{outcome:8} {resource} {key}: {}", show::printable(reason))?)
}
