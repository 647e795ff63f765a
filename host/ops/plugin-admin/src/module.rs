//! Reads and validates modules: from a file, or from wherever a Plugin's spec has them.

use crate::{Environment, Session, registry};
use anyhow::{Context, Result, anyhow};
use orlop_plugin::Inspection;
use orlop_plugin_set::object::{MAX_MODULE, PluginSpec, unpack, unpack_text};
use orlop_plugin_set::sections;
use std::path::Path;

/// Reads and validates a module, which may be compressed.
pub fn load(file: &Path) -> Result<(Vec<u8>, Inspection)> {
    let bytes = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    checked(file, bytes)
}

/// Decompresses and validates a module. `file` is its origin, for error messages.
pub fn checked(file: &Path, bytes: Vec<u8>) -> Result<(Vec<u8>, Inspection)> {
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

/// Returns the module of a spec, unless it is a file on another host. It connects only to read chunks.
pub(crate) async fn fetch(
    environment: &Environment,
    spec: &PluginSpec,
    connect: impl Future<Output = Result<Session>>,
) -> Result<Option<Vec<u8>>> {
    let wasm = if let Some(text) = &spec.source.inline {
        unpack_text(text)?
    } else if spec.source.has_chunks() {
        spec.source.assemble(&connect.await?.client).await?
    } else if let Some(image) = &spec.source.image {
        registry::pull(&format!("oci://{}", image.trim_start_matches("oci://"))).await?.0
    } else if let Some((_, wasm)) =
        environment.builtins.iter().find(|(name, _)| spec.source.builtin.as_deref() == Some(name))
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

    let (wasm, found) = load(file).ok()?;
    (found.digest.to_string() == spec.digest).then_some(wasm)
}
