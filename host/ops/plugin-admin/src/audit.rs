//! Runs an admission plugin against the existing objects of a cluster.
//!
//! The plugin runs in this process, and sees only what the user may list. Nothing is written.

use crate::lookup::get_object;
use crate::{Session, kinds, module, spec};
use anyhow::{Context, Result, anyhow, bail, ensure};
use orlop_admission_adapter::audit::{Auditor, Finding};
use orlop_apimachinery::{Object, Reason};
use orlop_client::{DynamicApi, HttpsClient};
use orlop_gateway::Gateway;
use orlop_plugin::Kind;
use orlop_plugin_set::exceptions::{Exceptions, PluginExceptions};
use orlop_plugin_set::object::PluginSpec;
use orlop_plugin_set::selection::Selection;
use orlop_plugin_set::settings::{PolicySettings, check_config};
use orlop_plugin_tools::workbench::{Guest, Workbench};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug)]
pub struct Options {
    /// What the user calls the plugin.
    pub plugin: String,
    /// Restricts the audit to one namespace.
    pub namespace: Option<String>,
    /// Replaces the configuration of the spec. See [`spec::config`].
    pub config: Option<String>,
    /// See [`exceptions`]. A file has none.
    pub exceptions: PluginExceptions,
}

/// An object that the plugin would not allow unchanged and without a warning.
pub struct Reported<'a> {
    pub resource: &'a str,
    pub object: &'a Object,
    /// `refused`, `changed`, `warned`, `failed` or `skipped`.
    pub outcome: &'static str,
    pub reason: String,
}

/// Checks each object that the module and the spec select, and returns the number of objects for each outcome.
pub async fn audit(
    workbench: &Workbench,
    wasm: &[u8],
    spec: PluginSpec,
    options: Options,
    connect: impl Future<Output = Result<HttpsClient>>,
    mut report: impl FnMut(Reported<'_>) -> Result<()>,
) -> Result<BTreeMap<&'static str, usize>> {
    let plugin = workbench.load(wasm)?;
    ensure!(plugin.manifest().kind == Kind::Admission, "only admission plugins can be audited");

    let client = Arc::new(connect.await?);
    let plugin = plugin.with_manifest(kinds::resolve(&client, plugin.declared()).await?);

    let config =
        options.config.as_deref().map(spec::config).transpose()?.or(spec.config.clone()).unwrap_or_default();
    let guest = workbench.open(&plugin, &config);
    let guest = guest.map_err(|failure| anyhow!("the plugin failed to start: {}", failure.message))?;
    let Guest::Admission(slot) = guest else { bail!("only admission plugins can be audited") };
    check_config(plugin.manifest(), &slot.plugin().options().config)?;

    let declared = plugin.manifest().queries.as_ref().filter(|_| !spec.endpoints.is_empty());
    let outbound = declared.map(|declared| {
        let gateway = Arc::new(Gateway::new(client.clone()));
        gateway.set_endpoints(&options.plugin, &spec.endpoints);
        gateway.outbound(&options.plugin, declared)
    });
    let settings = PolicySettings::new(&spec, plugin.manifest(), &slot.plugin().options().config);
    let mut auditor = Auditor::new(*slot, Selection::of(&spec, &settings)?, client.clone(), outbound);
    auditor.set_exceptions(options.exceptions);

    let namespaces =
        options.namespace.map(|only| [only].into()).or(spec.namespaces).unwrap_or([String::new()].into());
    let mut counts = BTreeMap::<&str, usize>::new();
    for resource in auditor.resources().await.context("cannot discover the resources of the API")? {
        let gvr = &resource.api.gvr;
        for namespace in namespaces.iter().filter(|namespace| resource.api.namespaced || namespace.is_empty())
        {
            let objects = DynamicApi::dynamic(&*client, gvr, namespace).list().await;
            for object in objects.with_context(|| format!("cannot list {}", gvr.resource))? {
                let Some(finding) = auditor.check(&resource, &object).await else { continue };
                let (outcome, reason) = describe(finding);
                *counts.entry(outcome).or_default() += 1;

                if let Some(reason) = reason {
                    report(Reported { resource: &gvr.resource, object: &object, outcome, reason })?;
                }
            }
        }
    }

    Ok(counts)
}

/// Returns the spec of a Plugin, and its module unless only the masters have that.
pub async fn load(session: &Session, name: &str) -> Result<(Option<Vec<u8>>, PluginSpec)> {
    let object = get_object(session, name).await?;
    let spec = PluginSpec::of(&object)?;

    let wasm = module::fetch(&session.environment, &spec, async { Ok(session.clone()) }).await?;
    Ok((wasm, spec))
}

/// Returns the exceptions from a Plugin, or none if the user may not list them.
pub async fn exceptions(session: &Session, name: &str) -> Result<PluginExceptions> {
    match Exceptions::list(&session.client).await {
        Err(error) if error.is(Reason::Forbidden) => {
            session
                .progress()
                .warning("you may not list PolicyExceptions, so excepted objects are reported too");
            Ok(PluginExceptions::default())
        }
        listed => Ok(listed.context("cannot list the PolicyExceptions")?.for_plugin(name)),
    }
}

/// Returns the word for an outcome, and its reason unless the object is allowed unchanged.
fn describe(finding: Finding) -> (&'static str, Option<String>) {
    match finding {
        Finding { exception: Some(_), .. } => ("skipped", finding.skip_message()),
        Finding { error: Some(error), .. } => ("failed", Some(error)),
        Finding { denial: Some(denial), .. } => ("refused", Some(denial)),
        Finding { changes, .. } if !changes.is_empty() => ("changed", Some(changes.join(", "))),
        Finding { warnings, .. } if !warnings.is_empty() => ("warned", Some(warnings.join("; "))),
        Finding { .. } => ("allowed", None),
    }
}
