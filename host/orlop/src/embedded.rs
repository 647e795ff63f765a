//! The built-in plugins, their native code and the shim, which `cargo xtask` builds and `build.rs` embeds.

use anyhow::{Context, Result, bail};
use orlop_plugin::Precompiled;
use orlop_plugin_manager::Builtins;
use orlop_plugin_manager::object::EmbeddedModule;
use std::fs;
use std::path::{Path, PathBuf};

include!(concat!(env!("OUT_DIR"), "/embedded.rs"));

/// The interpreter that `orlop plugin build` puts into the module of a Rego project. A server does not use this copy.
pub(crate) static REGO_INTERPRETER: EmbeddedModule =
    EmbeddedModule::Compressed { frame: include!(concat!(env!("OUT_DIR"), "/rego.rs")), dictionary: &[] };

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

/// Returns the native code of the built-in plugins, unless the binary was built without it.
#[expect(unsafe_code, reason = "native code must come from a trusted source")]
pub(crate) fn precompiled() -> Option<Precompiled> {
    // SAFETY: `build.rs` embeds the output of `orlop-precompile` with `include_bytes!`.
    (!PRECOMPILED.is_empty()).then(|| unsafe { Precompiled::new(PRECOMPILED) })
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
    use orlop_plugin::{Runtime, RuntimeOptions};
    use std::path::Path;

    /// Options whose compiler always fails.
    fn without_compiler(cache: &Path) -> RuntimeOptions {
        RuntimeOptions {
            cache: Some(cache.to_owned()),
            compiler: Some(vec!["false".into()]),
            precompiled: super::precompiled(),
            ..RuntimeOptions::default()
        }
    }

    #[test]
    fn only_unchanged_built_in_plugins_load_without_a_compiler() {
        let directory = tempfile::tempdir().unwrap();
        let cache = directory.path().join("cache");
        let runtime = Runtime::new(&without_compiler(&cache)).unwrap();
        for (name, module) in orlop_plugin_fixtures::built_in() {
            assert!(runtime.compile(module).is_ok(), "{name}");
        }

        let (_, module) = orlop_plugin_fixtures::built_in()[0];
        let with_custom_section = [module, b"\0\x02\x01x"].concat();
        let error = runtime.compile(&with_custom_section).err().unwrap();
        assert!(error.to_string().contains("the compiler failed"), "{error}");

        std::fs::remove_dir_all(&cache).unwrap();
        assert!(runtime.compile(module).is_ok(), "an unusable cache must not cause a compilation");
    }

    #[test]
    fn another_engine_compiles_built_in_plugins() {
        let metered = RuntimeOptions {
            precompiled: super::precompiled(),
            fuel_per_millisecond: Some(1000),
            ..RuntimeOptions::default()
        };
        let modules = orlop_plugin_fixtures::built_in().iter().map(|(_, module)| module);
        let smallest = modules.min_by_key(|module| module.len()).unwrap();

        assert!(Runtime::new(&metered).unwrap().compile(smallest).is_ok());
    }

    #[test]
    fn the_embedded_modules_are_the_built_ones() {
        let (embedded, built) = (super::plugins().unwrap(), orlop_plugin_fixtures::built_in());
        assert_eq!(embedded.len(), built.len());
        for (name, module) in embedded {
            assert!(built.contains(&(name, &module.unpack().unwrap())), "{name}");
        }
    }
}
