//! `orlop plugin inspect`, and the loading of module files.

use super::permissions::format_rule;
use super::show::printable;
use super::{Output, Verdict};
use anyhow::{Context, Result, anyhow};
use orlop_apimachinery::json::text;
use orlop_plugin::Inspection;
use orlop_plugin_set::object::unpack;
use orlop_plugin_set::{access, manifest_names, sections};
use std::io::Write;
use std::path::Path;

/// Warns about unknown names in a manifest, which have no effect.
pub(super) fn warn(found: &Inspection) {
    for unknown in manifest_names::unknown(&found.manifest) {
        eprintln!("warning: unknown name in the manifest: {unknown}");
    }
}

/// Reads and validates a module, which may be compressed.
pub(super) fn load(file: &Path) -> Result<(Vec<u8>, Inspection)> {
    let bytes = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    checked(file, bytes)
}

/// Decompresses and validates a module. `file` is its origin, for error messages.
pub(super) fn checked(file: &Path, bytes: Vec<u8>) -> Result<(Vec<u8>, Inspection)> {
    let wasm = unpack(bytes).map_err(|e| anyhow!(e).context(file.display().to_string()))?;
    let inspection =
        orlop_plugin::inspect(&wasm).with_context(|| format!("cannot load {}", file.display()))?;
    if let Some(retired) = inspection.retired {
        return Err(retired).with_context(|| format!("cannot load {}", file.display()));
    }

    sections::check(&inspection.manifest).with_context(|| format!("cannot load {}", file.display()))?;
    let schema = inspection.manifest.config_schema.as_ref();
    schema
        .map_or(Ok(()), orlop_config_schema::check_schema)
        .with_context(|| format!("cannot load {}", file.display()))?;
    Ok((wasm, inspection))
}

pub(super) async fn inspect(file: &Path, output: Output) -> Result<Verdict> {
    let (_, found) = super::registry::load(file).await?;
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
