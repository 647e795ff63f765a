//! What only the final binary has: the built-in plugins, their native code, interpreters, the shim, the commit and the allocator.
//!
//! The binary registers them at run time, so that a new plugin or commit recompiles no library.

use anyhow::{Context, Result, bail};
use orlop_plugin::Precompiled;
use orlop_plugin_set::interpreter::Interpreters;
use orlop_plugin_set::object::Builtins;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

static EMBEDDED: OnceLock<Embedded> = OnceLock::new();

/// Anything that the build did not provide is empty.
pub struct Embedded {
    pub plugins: Builtins,
    /// The native code of `plugins`, and in a package that of `interpreters`.
    pub precompiled: Option<Precompiled>,
    /// Rego's, and in a package also those of Python and JavaScript.
    pub interpreters: Interpreters,
    pub shim: &'static [u8],
    pub git_commit: &'static str,
    pub git_tree_state: &'static str,
    /// In Unix seconds.
    pub build_time: &'static str,
    /// Sets up the allocator for a thread of the async runtime.
    pub on_thread_start: fn(),
}

/// Registers the contents of this binary. `main` calls it first; later calls have no effect.
pub fn register(embedded: Embedded) {
    let _ = EMBEDDED.set(embedded);
}

/// Returns what was registered, which in a unit test is nothing.
pub fn get() -> &'static Embedded {
    static NOTHING: Embedded = Embedded {
        plugins: &[],
        precompiled: None,
        interpreters: &[],
        shim: &[],
        git_commit: "",
        git_tree_state: "",
        build_time: "",
        on_thread_start: || (),
    };
    EMBEDDED.get().unwrap_or(&NOTHING)
}

/// Returns the name and compressed core module of each built-in plugin.
///
/// # Errors
/// If the binary was built without them.
pub fn plugins() -> Result<Builtins> {
    if get().plugins.is_empty() || get().shim.is_empty() {
        bail!(
            "this binary was built without its plugins: build it with `cargo build --release`, or run `cargo xtask plugins` first"
        );
    }
    Ok(get().plugins)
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
    let shim = get().shim;
    let path = shim_path(dir);
    if fs::read(&path).is_ok_and(|present| present == shim) {
        return Ok(path);
    }
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    orlop_durable::write(&path, shim, 0o755).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(path)
}
