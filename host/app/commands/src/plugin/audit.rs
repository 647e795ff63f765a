//! `orlop plugin audit`, and the flags of `orlop plugin apply` that set `spec.audit`.

use super::connection::{connect, open};
use super::{ClusterFlags, Output, Verdict, author, module, show};
use anyhow::{Result, bail};
use orlop_apimachinery::Object;
use orlop_plugin_admin::audit::{self, Options, Reported};
use orlop_plugin_admin::audit_settings::AuditChange;
use orlop_plugin_admin::lookup::resolve_name;
use orlop_plugin_set::exceptions::PluginExceptions;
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
    /// Module file, oci://REFERENCE, or the name of a Plugin object, whose configuration, selectors and exceptions then apply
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
    let Loaded { wasm, spec, exceptions } = load(&args).await?;
    let options = Options { plugin: args.plugin, namespace: args.namespace, config: args.config, exceptions };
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

    let [refused, changed, warned, failed, skipped] =
        ["refused", "changed", "warned", "failed", "skipped"].map(|o| counts.get(o).copied().unwrap_or(0));
    args.output.print(&json!({"counts": counts, "findings": findings}), || {
        let total: usize = counts.values().sum();
        let skipped = if skipped > 0 { format!(", {skipped} skipped") } else { String::new() };
        println!(
            "{total} objects: {refused} refused, {changed} changed, {warned} warned, {failed} failed{skipped}"
        );
        Ok(())
    })?;
    Ok(if refused + failed == 0 { Verdict::Success } else { Verdict::Failure })
}

#[derive(Default)]
struct Loaded {
    wasm: Vec<u8>,
    spec: PluginSpec,
    exceptions: PluginExceptions,
}

/// Loads the module, and the Plugin's spec and exceptions if the argument names a Plugin object.
async fn load(args: &AuditArgs) -> Result<Loaded> {
    let file = Path::new(&args.plugin);
    if file.is_file() || args.plugin.contains('/') || args.plugin.contains(".wasm") {
        return Ok(Loaded { wasm: module::load_or_pull(file).await?.0, ..Loaded::default() });
    }

    let mut name = args.plugin.clone();
    resolve_name(&open(&args.connection).await?, &mut name).await?;
    let session = connect(&args.connection).await?;
    let (Some(wasm), spec) = audit::load(&session, &name).await? else {
        bail!("only the masters have the module of {}; pass a copy of its file instead", args.plugin);
    };
    Ok(Loaded { wasm, spec, exceptions: audit::exceptions(&session, &name).await? })
}

fn print(resource: &str, object: &Object, outcome: &str, reason: &str) -> Result<()> {
    let key = format!("{}/{}", object.namespace(), object.name());
    let key = key.trim_start_matches('/');
    Ok(writeln!(std::io::stdout(), "{outcome:8} {resource} {key}: {}", show::printable(reason))?)
}
