//! Workspace rules that no lint checks: the direction of dependencies, which crate may use each heavy library, that
//! every crate inherits the workspace's lints, that clients read objects through types, and that each release has its own
//! version.

use crate::shell::{cargo, output, root};
use crate::{layers, string_paths};
use anyhow::{Context, Result, bail};
use serde_json::Value;
use std::fs;
use std::path::Path;

/// Libraries that only one crate may depend on.
const WRAPPED: &[(&str, &str)] = &[
    ("wasmtime", "orlop-plugin"),
    ("jsonschema", "orlop-config-schema"),
    ("openraft", "orlop-raft"),
    ("fjall", "orlop-raft"),
    ("rtnetlink", "orlop-network"),
    ("tonic", "orlop-grpc"),
];

/// Fails with a list of all violations.
pub(crate) fn check() -> Result<()> {
    let metadata = output(cargo().args(["metadata", "--format-version", "1", "--no-deps"]))?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let mut violations = Vec::new();
    for package in metadata["packages"].as_array().context("cargo metadata lists no packages")? {
        let name = package["name"].as_str().unwrap_or_default();
        let manifest = package["manifest_path"].as_str().unwrap_or_default();
        let text = fs::read_to_string(manifest).with_context(|| format!("cannot read {manifest}"))?;
        if !text.contains("[lints]\nworkspace = true") {
            violations.push(format!("{name}: Cargo.toml lacks `[lints] workspace = true`"));
        }
        violations.extend(unit_test_violation(package)?);
        let normal = package["dependencies"].as_array().into_iter().flatten().filter(|d| d["kind"].is_null());
        let directory = relative(Path::new(manifest).parent().unwrap_or(Path::new("")));
        violations.extend(layers::unlisted(&directory));
        for dependency in normal {
            if let Some(path) = dependency["path"].as_str() {
                violations.extend(layers::violation(&directory, &relative(Path::new(path))));
            }
            let dependency = dependency["name"].as_str().unwrap_or_default();
            if let Some((_, owner)) = WRAPPED.iter().find(|(library, _)| *library == dependency)
                && *owner != name
            {
                violations.push(format!("{name}: only {owner} may depend on {dependency}"));
            }
        }
    }
    violations.extend(string_paths::violations()?);
    violations.extend(version_violation(
        &fs::read_to_string(root().join("CHANGELOG.md"))?,
        env!("CARGO_PKG_VERSION"),
    ));
    if violations.is_empty() {
        return Ok(());
    }
    bail!("the workspace rules are violated:\n  {}", violations.join("\n  "));
}

/// `test = false` saves an executable without tests, but would hide the tests that the crate gets later.
fn unit_test_violation(package: &Value) -> Result<Option<String>> {
    let is_library =
        |target: &&Value| target["src_path"].as_str().is_some_and(|path| path.ends_with("src/lib.rs"));
    let library = package["targets"].as_array().into_iter().flatten().find(is_library);
    let Some(library) = library.filter(|library| library["test"] == false) else { return Ok(None) };
    let sources = Path::new(library["src_path"].as_str().unwrap_or_default()).with_file_name("");
    let violation =
        format!("{} has unit tests: remove `test = false` from its Cargo.toml", sources.display());
    Ok(has_tests(&sources)?.then_some(violation))
}

fn has_tests(path: &Path) -> Result<bool> {
    if !path.is_dir() {
        return Ok(String::from_utf8_lossy(&fs::read(path)?).contains("#[cfg(test)]"));
    }
    fs::read_dir(path)?.try_fold(false, |found, entry| Ok(found || has_tests(&entry?.path())?))
}

/// `path` relative to the workspace.
fn relative(path: &Path) -> String {
    path.strip_prefix(root()).unwrap_or(path).to_string_lossy().into_owned()
}

/// Changes are listed under the version that will carry them, so two releases cannot share one.
fn version_violation(changelog: &str, version: &str) -> Option<String> {
    let mut headings = changelog.lines().filter_map(|line| line.strip_prefix("## "));
    let is_own = headings.next() == Some(version) && headings.all(|heading| heading != version);
    (!is_own).then(|| {
        format!("CHANGELOG.md: the first section, and no other, must be `## {version}`, as in Cargo.toml")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_changes_need_a_new_version() {
        assert_eq!(version_violation("# Changelog\n## 1.2.0\n## 1.1.0\n", "1.2.0"), None);
        assert!(version_violation("## Unreleased\n## 1.1.0\n", "1.1.0").is_some());
        assert!(version_violation("## 1.1.0\n## 1.1.0\n", "1.1.0").is_some());
    }
}
