//! `orlop plugin build`: runs the language's build commands, then completes and checks the module.

use crate::golang;
use crate::project::{Project, ProjectError, Requirement};
use crate::sections::{self, SectionError};
use orlop_plugin::{Inspection, Manifest, PluginError};
use std::fs;
use std::io;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// Why a build failed. The author must fix the plugin or install a missing tool.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The directory is not a plugin project.
    #[error(transparent)]
    Project(#[from] ProjectError),
    /// A tool that the language needs is not installed.
    #[error("missing tools to build a plugin in {language}:\n  {}", .missing.join("\n  "))]
    Missing {
        /// The language's display name.
        language: String,
        /// Installation instructions for each missing tool.
        missing: Vec<String>,
    },
    /// A command could not be run.
    #[error("cannot run `{command}`")]
    Spawn {
        /// The command line.
        command: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A command failed. Its output has already been printed.
    #[error("`{command}` failed: {status}")]
    Failed {
        /// The command line.
        command: String,
        /// Its exit status.
        status: std::process::ExitStatus,
    },
    /// The commands did not produce the artifact, or the module cannot be written.
    #[error("cannot access the build output {}", .path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The module cannot be completed.
    #[error(transparent)]
    Section(#[from] SectionError),
    /// The module embeds a manifest that differs from `manifest.json`.
    #[error(
        "the manifest embedded in the module differs from manifest.json; do a clean build, or remove one of the two"
    )]
    OtherManifest,
    /// The host would reject the module.
    #[error("the host would reject this module")]
    Refused(#[from] PluginError),
}

/// Returns cargo's target directory, which replaces `{target}`.
fn target() -> String {
    std::env::var("CARGO_TARGET_DIR").unwrap_or_else(|_| "target".to_owned())
}

/// Checks that the tools for the language are installed.
///
/// # Errors
/// [`BuildError::Missing`], with installation instructions.
pub fn check_requirements(project: &Project) -> Result<(), BuildError> {
    let lack = |required: &Requirement| {
        let mut command = Command::new("sh");
        command.args(["-c", &required.shell]).current_dir(&project.directory).stdin(Stdio::null());
        match command.output() {
            Ok(out) if out.status.success() => None,
            Ok(out) if !out.stdout.trim_ascii().is_empty() => Some(format!(
                "found {}. {}",
                String::from_utf8_lossy(out.stdout.trim_ascii()),
                required.install
            )),
            _ => Some(required.install.clone()),
        }
    };
    let missing: Vec<String> = project.plan.requires.iter().filter_map(lack).collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(BuildError::Missing { language: project.plan.language.clone(), missing })
}

/// Whether a QuickJS project calls `Math.random` without the template's `random.js`. Its seed is then part of the module.
#[must_use]
pub fn has_fixed_random(project: &Project) -> bool {
    let is_quickjs = project.plan.build.iter().flatten().any(|word| word.contains("componentize-qjs"));
    if !is_quickjs || project.directory.join("random.js").exists() {
        return false;
    }

    let files = fs::read_dir(&project.directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut sources = files.filter(|path| path.extension().is_some_and(|extension| extension == "js"));
    sources.any(|path| fs::read_to_string(path).is_ok_and(|source| source.contains("Math.random")))
}

/// Builds a plugin, and returns the module's path and metadata. The commands' output goes to standard error.
///
/// # Errors
/// [`BuildError`]
pub fn build(project: &Project) -> Result<(PathBuf, Inspection), BuildError> {
    check_requirements(project)?;
    let fill = |word: &String| word.replace("{target}", &target());
    for words in &project.plan.build {
        let words: Vec<String> = words.iter().map(fill).collect();
        let Some((program, arguments)) = words.split_first() else { continue };
        let shown = words.join(" ");
        let mut command = Command::new(program);
        command.args(arguments).current_dir(&project.directory).stdin(Stdio::null()).stdout(io::stderr());
        let status =
            command.status().map_err(|source| BuildError::Spawn { command: shown.clone(), source })?;
        if !status.success() {
            return Err(BuildError::Failed { command: shown, status });
        }
    }
    let artifact = project.directory.join(fill(&project.plan.artifact));
    let wasm = fs::read(&artifact).map_err(|source| BuildError::Io { path: artifact, source })?;
    let wasm = complete(project, wasm)?;
    let inspection = orlop_plugin::inspect(&wasm)?;
    let module = project.module();
    let failed = |source| BuildError::Io { path: module.clone(), source };
    if let Some(directory) = module.parent() {
        fs::create_dir_all(directory).map_err(failed)?;
    }
    orlop_durable::write_unsynced(&module, &wasm, orlop_durable::PUBLIC).map_err(failed)?;
    Ok((module, inspection))
}

/// Adds what the language's tools omit: the manifest, the types of the world and, for Go, the conversion to a
/// component.
fn complete(project: &Project, wasm: Vec<u8>) -> Result<Vec<u8>, BuildError> {
    let wasm = sections::with_world(wasm, &project.directory.join("wit"), &project.manifest.world)?;
    let wasm = golang::componentize(wasm)?;
    match sections::manifest(&wasm)? {
        None => Ok(sections::with_manifest(wasm, &project.manifest_json)),
        Some(carried) if Manifest::parse(&carried).is_ok_and(|m| m == project.manifest) => Ok(wasm),
        Some(_) => Err(BuildError::OtherManifest),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    const MANIFEST: &str = r#"{"manifestVersion": 1, "name": "t", "kind": "controller",
        "world": "orlop:controller/controller@1.0.0", "controller": {"name": "t", "watches": []}}"#;

    fn project(directory: &Path, plan: &str) -> Project {
        fs::write(directory.join("orlop-plugin.json"), plan).unwrap();
        fs::write(directory.join("manifest.json"), MANIFEST).unwrap();
        let wit = directory.join("wit/deps/types");
        fs::create_dir_all(&wit).unwrap();
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../wit");
        fs::copy(root.join("controller/controller.wit"), directory.join("wit/controller.wit")).unwrap();
        fs::copy(root.join("types/types.wit"), wit.join("types.wit")).unwrap();
        Project::load(directory).unwrap()
    }

    #[test]
    fn a_bare_module_gets_its_world_and_its_manifest() {
        let directory = tempfile::tempdir().unwrap();
        let plan = r#"{"name": "t", "language": "text", "requires": [{"shell": "true", "install": "no"}],
            "build": [["cp", "source.wasm", "made.wasm"]], "artifact": "made.wasm"}"#;
        let project = project(directory.path(), plan);
        fs::write(directory.path().join("source.wasm"), wat::parse_str("(module)").unwrap()).unwrap();
        let (module, found) = build(&project).unwrap();
        assert_eq!(module, directory.path().join("target/orlop/t.wasm"));
        assert_eq!(found.manifest, project.manifest);
        let wasm = fs::read(module).unwrap();
        assert_eq!(sections::manifest(&wasm).unwrap().unwrap(), project.manifest_json);
        fs::write(
            directory.path().join("source.wasm"),
            sections::with_manifest(wat::parse_str("(module)").unwrap(), b"{}"),
        )
        .unwrap();
        assert!(matches!(build(&project).unwrap_err(), BuildError::OtherManifest));
    }

    #[test]
    fn missing_tools_and_failed_commands_are_reported() {
        let directory = tempfile::tempdir().unwrap();
        let plan = r#"{"name": "t", "language": "text", "build": [["false"]], "artifact": "made.wasm",
            "requires": [{"shell": "false", "install": "install the thing by apt-get install thing"}]}"#;
        let mut project = project(directory.path(), plan);
        let error = build(&project).unwrap_err().to_string();
        assert!(error.contains("apt-get install thing"), "{error}");
        project.plan.requires.clear();
        let error = build(&project).unwrap_err().to_string();
        assert!(error.starts_with("`false` failed"), "{error}");
        project.plan.build.clear();
        assert!(matches!(build(&project).unwrap_err(), BuildError::Io { .. }));
    }

    #[test]
    fn a_project_saved_with_byte_order_marks_builds() {
        let directory = tempfile::tempdir().unwrap();
        let plan = r#"{"name": "t", "language": "text", "build": [], "artifact": "made.wasm"}"#;
        project(directory.path(), &format!("\u{feff}{plan}"));
        let (path, marked) = (directory.path().join("manifest.json"), format!("\u{feff}{MANIFEST}"));
        fs::write(&path, &marked).unwrap();
        // The Rust SDK embeds the file unchanged.
        let wasm = sections::with_manifest(wat::parse_str("(module)").unwrap(), marked.as_bytes());
        fs::write(directory.path().join("made.wasm"), wasm).unwrap();
        assert_eq!(build(&Project::load(directory.path()).unwrap()).unwrap().1.manifest.name, "t");
        fs::write(&path, marked.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
        let error = orlop_apimachinery::ErrorChain(&Project::load(directory.path()).unwrap_err()).to_string();
        assert!(error.contains("manifest.json") && error.contains("save the file as UTF-8"), "{error}");
    }
}
