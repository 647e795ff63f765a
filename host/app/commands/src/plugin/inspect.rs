//! `orlop plugin inspect`.

use super::show::printable;
use super::{Output, Verdict, module};
use anyhow::Result;
use orlop_apimachinery::json::text;
use orlop_plugin::Inspection;
use orlop_plugin_admin::permissions::format_rule;
use orlop_plugin_set::{access, manifest_names};
use std::io::Write;
use std::path::Path;

/// Warns about unknown names in a manifest, which have no effect.
pub(super) fn warn(found: &Inspection) {
    for unknown in manifest_names::unknown(&found.manifest) {
        eprintln!("warning: unknown name in the manifest: {unknown}");
    }
}

pub(super) async fn inspect(file: &Path, output: Output) -> Result<Verdict> {
    let (_, found) = module::load_or_pull(file).await?;
    let report = serde_json::json!({
        "component": found.is_component, "bytes": found.size, "digest": found.digest.to_string(),
        "imports": found.imports, "needs": access::needs(&found.manifest), "manifest": found.manifest,
    });

    output.print(&report, || print(file, &found))?;
    warn(&found);
    Ok(Verdict::Success)
}

fn print(file: &Path, found: &Inspection) -> Result<()> {
    let form = if found.is_component { "component" } else { "core module" };
    let imports = if found.imports.is_empty() { "nothing".to_owned() } else { found.imports.join(", ") };
    let mut out = std::io::stdout().lock();
    writeln!(out, "file:     {} ({form}, {} bytes)", file.display(), found.size)?;
    writeln!(out, "digest:   {}", found.digest)?;
    writeln!(out, "imports:  {imports}")?;
    for rule in access::needs(&found.manifest) {
        writeln!(out, "needs:    {}", printable(&format_rule(&rule)))?;
    }
    for crd in &found.manifest.custom_resource_definitions {
        writeln!(out, "CRD:      {}", printable(text(&crd["metadata"]["name"])))?;
    }
    writeln!(out, "manifest: {}", serde_json::to_string_pretty(&found.manifest)?)?;
    Ok(())
}
