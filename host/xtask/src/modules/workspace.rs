//! Compiles the crates of the built-in plugins to WebAssembly.
//!
//! They are ordinary libraries, because the host's tests link them natively. Cargo skips link-time optimization for a crate
//! that is both an `rlib` and a `cdylib`, and `cargo rustc --crate-type` builds one package at a time. So a generated
//! workspace has a one-line `cdylib` for each.

use crate::artifacts::write_if_changed;
use crate::progress;
use crate::shell::{root, target};
use anyhow::{Context, Result};
use orlop_preflight::WASM;
use serde_json::json;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

/// A crate that becomes one module.
pub(super) struct Source {
    /// The name of the bundle, or of the crate's only plugin.
    pub(super) name: &'static str,
    pub(super) directory: &'static str,
    package: &'static str,
    opt_level: &'static str,
}

/// For code that loops over all nodes or jobs.
const SPEED: &str = "3";
const SIZE: &str = "\"s\"";

const SOURCES: &[Source] = &[
    Source {
        name: "admission",
        directory: "plugins/builtin/admission",
        package: "orlop-builtin-admission",
        opt_level: SIZE,
    },
    Source {
        name: "controllers",
        directory: "plugins/builtin/controllers",
        package: "orlop-builtin-controllers",
        opt_level: SIZE,
    },
    Source {
        name: "handler-controllers",
        directory: "plugins/builtin/handler-controllers",
        package: "orlop-builtin-handler-controllers",
        opt_level: SIZE,
    },
    Source {
        name: "scheduler",
        directory: "plugins/builtin/scheduler",
        package: "orlop-builtin-scheduler",
        opt_level: SPEED,
    },
    Source {
        name: "dynamic-resources",
        directory: "plugins/builtin/dynamic-resources",
        package: "orlop-plugin-dynamic-resources",
        opt_level: SPEED,
    },
    Source {
        name: "batch-planner",
        directory: "plugins/builtin/planners/batch",
        package: "orlop-plugin-batch-planner",
        opt_level: SPEED,
    },
    Source {
        name: "cloud-hetzner",
        directory: "plugins/builtin/clouds/cloud-hetzner",
        package: "orlop-plugin-cloud-hetzner",
        opt_level: SIZE,
    },
    Source {
        name: "cloud-redfish",
        directory: "plugins/builtin/clouds/cloud-redfish",
        package: "orlop-plugin-cloud-redfish",
        opt_level: SIZE,
    },
];

/// Returns each crate with the path of its module.
pub(super) fn build() -> Result<Vec<(&'static Source, PathBuf)>> {
    let workspace = target().join("modules");
    let members = json!(SOURCES.iter().map(|source| source.name).collect::<Vec<_>>());
    let mut manifest =
        format!("[workspace]\nresolver = \"3\"\nmembers = {members}\n\n[profile.guest.package]\n");
    for source in SOURCES {
        source.write_wrapper(&workspace.join(source.name))?;
        for package in [source.package, &source.wrapper()] {
            writeln!(manifest, "{package}.opt-level = {}", source.opt_level)?;
        }
        // Any override of a package resets this setting.
        writeln!(manifest, "{}.strip = true", source.wrapper())?;
    }

    let manifest_path = workspace.join("Cargo.toml");
    write_if_changed(&manifest_path, manifest.as_bytes())?;
    // Cargo keeps the locked versions, and only adds the wrappers.
    fs::copy(root().join("Cargo.lock"), workspace.join("Cargo.lock")).context("cannot copy Cargo.lock")?;

    let packages = [format!("--manifest-path={}", manifest_path.display()), format!("--target={WASM}")];
    progress::build(
        "plugins",
        &packages,
        &["--profile=guest", &format!("--target-dir={}", target().display())],
    )?;
    Ok(SOURCES.iter().map(|source| (source, source.module())).collect())
}

/// The cargo arguments that select the crates in the main workspace.
pub(crate) fn package_args() -> Vec<String> {
    SOURCES.iter().map(|source| format!("--package={}", source.package)).collect()
}

impl Source {
    fn wrapper(&self) -> String {
        format!("orlop-module-{}", self.name)
    }

    fn module(&self) -> PathBuf {
        target().join(WASM).join("guest").join(format!("{}.wasm", self.wrapper().replace('-', "_")))
    }

    fn write_wrapper(&self, directory: &Path) -> Result<()> {
        fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
        let manifest = format!(
            "package = {{ name = \"{}\", edition = \"2024\" }}\n\
             lib = {{ path = \"lib.rs\", crate-type = [\"cdylib\"] }}\n\
             dependencies.plugin = {{ package = \"{}\", path = {} }}\n",
            self.wrapper(),
            self.package,
            serde_json::to_string(&root().join(self.directory))?
        );

        write_if_changed(&directory.join("Cargo.toml"), manifest.as_bytes())?;
        write_if_changed(&directory.join("lib.rs"), b"use plugin as _;\n")
    }
}
