//! Compiles the built-in plugins to WebAssembly modules.
//!
//! The plugins are ordinary libraries, because the host's tests link them natively. Cargo skips link-time optimization
//! for a crate that is both an `rlib` and a `cdylib`, and `cargo rustc --crate-type` builds one package at a time. So a
//! generated workspace has a one-line `cdylib` for each plugin.

use crate::artifacts::write_if_changed;
use crate::progress;
use crate::shell::{root, target};
use anyhow::{Context, Result};
use serde_json::json;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

/// The directories of `plugins/`, and whether their plugins are optimized for size. The others loop over all nodes.
const KINDS: [(&str, bool); 5] =
    [("admission", true), ("clouds", true), ("controllers", true), ("planners", false), ("scheduler", false)];

/// Returns the name and the module of each plugin.
pub(crate) fn build() -> Result<Vec<(String, PathBuf)>> {
    let workspace = target().join("modules");
    let output = target().join(orlop_preflight::WASM).join("guest");
    let (mut modules, mut overrides) = (Vec::new(), String::new());
    for (kind, is_small) in KINDS {
        for (package, source) in packages(&root().join("plugins").join(kind))? {
            let name = package.trim_start_matches("orlop-plugin-");
            let wrapper = format!("orlop-module-{name}");
            write_wrapper(&workspace.join(name), &wrapper, &package, &source)?;
            if is_small {
                writeln!(overrides, "{package}.opt-level = \"s\"\n{wrapper}.opt-level = \"s\"")?;
            }
            modules.push((name.to_owned(), output.join(format!("{}.wasm", wrapper.replace('-', "_")))));
        }
    }
    let members = json!(modules.iter().map(|(name, _)| name).collect::<Vec<_>>());
    let manifest = workspace.join("Cargo.toml");
    let text =
        format!("[workspace]\nresolver = \"3\"\nmembers = {members}\n\n[profile.guest.package]\n{overrides}");
    write_if_changed(&manifest, text.as_bytes())?;
    // Cargo keeps the locked versions, and only adds the wrappers.
    fs::copy(root().join("Cargo.lock"), workspace.join("Cargo.lock")).context("cannot copy Cargo.lock")?;
    let chosen =
        [format!("--manifest-path={}", manifest.display()), format!("--target={}", orlop_preflight::WASM)];
    progress::build(
        "plugins",
        &chosen,
        &["--profile=guest", &format!("--target-dir={}", target().display())],
    )?;
    Ok(modules)
}

/// The cargo arguments that select the plugins in the main workspace.
pub(crate) fn package_args() -> Result<Vec<String>> {
    let mut args = Vec::new();
    for (kind, _) in KINDS {
        args.extend(
            packages(&root().join("plugins").join(kind))?.iter().map(|(name, _)| format!("--package={name}")),
        );
    }
    Ok(args)
}

fn write_wrapper(directory: &Path, name: &str, package: &str, source: &Path) -> Result<()> {
    fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
    let manifest = format!(
        "package = {{ name = \"{name}\", edition = \"2024\" }}\n\
         lib = {{ path = \"lib.rs\", crate-type = [\"cdylib\"] }}\n\
         dependencies.plugin = {{ package = \"{package}\", path = {} }}\n",
        serde_json::to_string(source)?
    );
    write_if_changed(&directory.join("Cargo.toml"), manifest.as_bytes())?;
    write_if_changed(&directory.join("lib.rs"), b"use plugin as _;\n")
}

/// Returns the names and directories of the packages in `directory`.
fn packages(directory: &Path) -> Result<Vec<(String, PathBuf)>> {
    let mut packages = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| format!("cannot read {}", directory.display()))? {
        let source = entry?.path();
        let manifest = source.join("Cargo.toml");
        if manifest.is_file() {
            let text = fs::read_to_string(&manifest)?;
            let name = text.lines().find_map(|line| line.strip_prefix("name = \"")?.strip_suffix('"'));
            let name = name.with_context(|| format!("{} has no package name", manifest.display()))?;
            packages.push((name.to_owned(), source));
        }
    }
    packages.sort();
    Ok(packages)
}
