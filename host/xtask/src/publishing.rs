//! The acceptance part `publishing`: the GitHub workflows, the manual's site, and the SDK's crates.

use crate::shell::{cargo, root, run, step, target};
use crate::{book, github, prerequisites};
use anyhow::Result;
use orlop_preflight::WASM;
use std::fmt::Write;
use std::fs;
use std::path::{self, Path};
use std::time::UNIX_EPOCH;

pub(crate) const CRATES: [&str; 3] = ["orlop-apimachinery", "orlop-sdk", "orlop-handlers"];
const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(crate) fn check() -> Result<()> {
    github::check_workflows()?;
    book::build()?;
    check_crates()
}

fn check_crates() -> Result<()> {
    prerequisites::wasm_target()?;
    let parent = path::absolute(target())?.join("publishing");
    crate::package::remove_directory(&parent)?;

    // Cargo caches a packaged dependency by its version and this path, so a fixed path could verify old code.
    let directory = parent.join(UNIX_EPOCH.elapsed()?.as_secs().to_string());
    step("packaging the SDK");
    run(cargo()
        .args(["package", "--locked", "--allow-dirty"])
        .args(CRATES.map(|name| format!("--package={name}")))
        .env("CARGO_TARGET_DIR", &directory))?;

    // `cargo package` builds for the host, which leaves out the bindings and the export macros.
    step("checking the plugin templates against the packaged SDK");
    let workspace = directory.join("templates");
    write_workspace(&workspace)?;
    run(cargo().args(["check", "--target", WASM]).current_dir(&workspace).env("CARGO_TARGET_DIR", &directory))
}

/// Writes a workspace with a plugin from each Rust template. It uses the crates that `cargo package` unpacked.
fn write_workspace(workspace: &Path) -> Result<()> {
    for language in ["rust", "rust-handlers"] {
        for entry in fs::read_dir(root().join("host/ops/plugin-tools/templates").join(language))? {
            let entry = entry?;
            if entry.path().join("src").is_dir() {
                let name = format!("{language}-{}", entry.file_name().display());
                write_plugin(&entry.path(), &name, &workspace.join("plugins").join(&name))?;
            }
        }
    }

    let mut manifest =
        "[workspace]\nresolver = \"3\"\nmembers = [\"plugins/*\"]\n\n[patch.crates-io]\n".to_owned();
    for name in CRATES {
        writeln!(manifest, "{name}.path = \"../package/{name}-{VERSION}\"")?;
    }
    fs::write(workspace.join("Cargo.toml"), manifest)?;
    fs::copy(root().join("Cargo.lock"), workspace.join("Cargo.lock"))?;
    Ok(())
}

fn write_plugin(template: &Path, name: &str, directory: &Path) -> Result<()> {
    fs::create_dir_all(directory.join("src"))?;
    for file in ["src/lib.rs", "manifest.json"].into_iter().filter(|file| template.join(file).exists()) {
        let text = fs::read_to_string(template.join(file))?;
        fs::write(directory.join(file), text.replace("{{name}}", name).replace("{{camel}}", "Example"))?;
    }

    let manifest = format!(
        "package = {{ name = \"{name}\", edition = \"2024\" }}\n\
         lib.crate-type = [\"cdylib\"]\n\
         dependencies.serde = \"1\"\n\
         dependencies.orlop-handlers = \"={VERSION}\"\n\
         dependencies.orlop-sdk = \"={VERSION}\"\n"
    );
    Ok(fs::write(directory.join("Cargo.toml"), manifest)?)
}
