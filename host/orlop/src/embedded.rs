//! The built-in plugins and the shim, which `cargo xtask plugins` builds and `build.rs` embeds.

use anyhow::{Context, Result, bail};
use orlop_plugin_manager::Builtins;
use std::fs;
use std::path::{Path, PathBuf};

include!(concat!(env!("OUT_DIR"), "/embedded.rs"));

/// Returns the name and compressed core module of each built-in plugin.
///
/// # Errors
/// If the binary was built without them.
pub(crate) fn plugins() -> Result<Builtins> {
    if PLUGINS.is_empty() || SHIM.is_empty() {
        bail!(
            "this binary was built without its plugins: build it with `cargo build --release`, or run `cargo xtask plugins` first"
        );
    }
    Ok(PLUGINS)
}

/// The file name includes the version, so running shims of another release keep their binary.
pub(crate) fn shim_path(dir: &Path) -> PathBuf {
    dir.join(format!("orlop-shim-{}", env!("CARGO_PKG_VERSION")))
}

/// Writes the pod shim to `dir` unless it is up to date, and returns its path.
///
/// # Errors
/// If the directory cannot be written.
pub(crate) fn extract_shim(dir: &Path) -> Result<PathBuf> {
    let path = shim_path(dir);
    if fs::read(&path).is_ok_and(|present| present == SHIM) {
        return Ok(path);
    }
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    orlop_durable::write(&path, SHIM, 0o755).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_embedded_modules_are_the_built_ones() {
        let (embedded, built) = (super::plugins().unwrap(), orlop_plugin_fixtures::built_in());
        assert_eq!(embedded.len(), built.len());
        for (name, module) in embedded {
            assert!(built.contains(&(name, &module.unpack().unwrap())), "{name}");
        }
    }
}
