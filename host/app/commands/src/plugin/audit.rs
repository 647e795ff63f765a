//! `orlop plugin audit`, and the flags of `orlop plugin apply` that set `spec.audit`.

use super::connection::{connect, open};
use super::{ClusterFlags, Output, Verdict, author, module, show};
use anyhow::{Result, bail};
use orlop_apimachinery::Object;
use orlop_plugin_admin::audit::{self, Options, Reported};
use orlop_plugin_admin::audit_settings::AuditChange;
use orlop_plugin_admin::lookup::resolve_name;
use orlop_plugin_set::object::PluginSpec;
use serde_json::json;
use std::io::Write;
use std::path::Path;

#[derive(clap::Args, Clone, Copy, Debug)]
#[group(multiple = false)]
pub(super) struct AuditFlags {
    /// Also check existing objects with an admission plugin, and write PolicyReports [default: the current setting]
    #[arg(long)]
    audit: bool,
    /// Like --audit, but do not call the plugin for requests, so that it denies and changes nothing
    #[arg(long)]
    audit_only: bool,
    /// Stop the audit and delete its reports; the plugin checks requests
    #[arg(long)]
    no_audit: bool,
}

impl From<AuditFlags> for AuditChange {
    fn from(flags: AuditFlags) -> Self {
        match flags {
            AuditFlags { audit: true, .. } => Self::Enable,
            AuditFlags { audit_only: true, .. } => Self::Only,
            AuditFlags { no_audit: true, .. } => Self::Disable,
            AuditFlags { .. } => Self::Keep,
        }
    }
}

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
    let (wasm, spec) = load(&args).await?;
    let options = Options { plugin: args.plugin, namespace: args.namespace, config: args.config };
    let kubeconfigs = args.connection.kubeconfigs();

    let mut findings = Vec::new();
    let report = |Reported { resource, object, outcome, reason }: Reported<'_>| {
        if args.output.is_text() {
            return print(resource, object, outcome, &reason);
        }
        findings.push(json!({
            "resource": resource, "namespace": object.namespace(), "name": object.name(),
            "outcome": outcome, "reason": reason,
        }));
        Ok(())
    };
    let counts =
        audit::audit(&author::workbench()?, &wasm, spec, options, kubeconfigs.https_client(), report).await?;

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
async fn load(args: &AuditArgs) -> Result<(Vec<u8>, PluginSpec)> {
    let file = Path::new(&args.plugin);
    if file.is_file() || args.plugin.contains('/') || args.plugin.contains(".wasm") {
        return Ok((module::load_or_pull(file).await?.0, PluginSpec::default()));
    }

    let mut name = args.plugin.clone();
    resolve_name(&open(&args.connection).await?, &mut name).await?;
    let (Some(wasm), spec) = audit::load(&connect(&args.connection).await?, &name).await? else {
        bail!("only the masters have the module of {}; pass a copy of its file instead", args.plugin);
    };
    Ok((wasm, spec))
}

fn print(resource: &str, object: &Object, outcome: &str, reason: &str) -> Result<()> {
    let key = format!("{}/{}", object.namespace(), object.name());
    let key = key.trim_start_matches('/');
    Ok(writeln!(std::io::stdout(), "{outcome:8} {resource} {key}: {}", show::printable(reason))?)
}
