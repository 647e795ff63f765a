//! `orlop plugin types`: writes the SDK where editors and type checkers find it.
//!
//! That is `orlop/` beside the source, the only place that both mypy and Pyright search without settings. Builds do not
//! read it, and Git ignores it.

use crate::interpreters::{Language, sdk_files};
use crate::languages::language_of;
use crate::project::{BuildPlan, PLAN_FILE, ProjectError};
use orlop_durable::{PUBLIC, write_unsynced};
use std::path::{Path, PathBuf};
use std::{fs, io};

pub(super) const DIRECTORY: &str = "orlop";
const MARKER: &str =
    "# Written by `orlop plugin types`, which overwrites edits. Builds do not use these files.";
const TSCONFIG: &str = "tsconfig.json";

/// The SDK is checked with mypy. Where Pyright disagrees, it must not fail the check of the user's directory.
const PYRIGHT_SETTINGS: &str = "\n# pyright: basic, reportArgumentType=false, reportAttributeAccessIssue=false, reportReturnType=false\n";

/// Why the types cannot be written. The user must act.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages document the variants and their fields")]
pub enum TypesError {
    #[error(
        "found no Python, TypeScript or JavaScript source at {}; projects in other languages include their SDK",
        .0.display()
    )]
    NoSource(PathBuf),
    #[error(transparent)]
    Project(#[from] ProjectError),
    #[error("{} exists and was not written by `orlop plugin types`; rename it", .0.display())]
    Occupied(PathBuf),
    #[error("cannot access {}", .path.display())]
    Io { path: PathBuf, source: io::Error },
}

/// The result of [`write()`].
#[derive(Debug, Default)]
pub struct Written {
    /// The directory of the types, and a new `tsconfig.json`.
    pub paths: Vec<PathBuf>,
    /// The user's `tsconfig.json` or `jsconfig.json`, if it does not mention the types.
    pub unconfigured: Option<PathBuf>,
}

/// Writes the types for a source file, or for the source files in a directory.
///
/// # Errors
/// [`TypesError`]
pub fn write(path: &Path) -> Result<Written, TypesError> {
    let is_directory = path.metadata().map_err(inaccessible(path))?.is_dir();
    let directory = if is_directory { path } else { path.parent().unwrap_or(path) };
    let plan =
        if directory.join(PLAN_FILE).exists() { BuildPlan::load(directory)? } else { BuildPlan::default() };

    let mut sources = if is_directory { entries(path)? } else { vec![path.to_owned()] };
    sources.extend(plan.main.map(PathBuf::from));
    let mut languages = vec![Language::Python, Language::JavaScript];
    languages.retain(|language| sources.iter().any(|file| language_of(file) == Some(*language)));
    if languages.is_empty() {
        return Err(TypesError::NoSource(path.to_owned()));
    }

    let types = directory.join(DIRECTORY);
    claim(&types)?;
    let mut written = Written { paths: vec![types.clone()], unconfigured: None };
    for language in languages {
        write_sdk(&types, language)?;
        if language == Language::JavaScript {
            configure(directory, &mut written)?;
        }
    }
    Ok(written)
}

/// Creates the directory, unless it has files of the user.
fn claim(types: &Path) -> Result<(), TypesError> {
    let marker = types.join(".gitignore");
    if fs::read_to_string(&marker).is_ok_and(|text| text.lines().next() == Some(MARKER)) {
        return Ok(());
    }

    let is_empty = fs::read_dir(types).is_ok_and(|mut entries| entries.next().is_none());
    if !is_empty && types.symlink_metadata().is_ok() {
        return Err(TypesError::Occupied(types.to_owned()));
    }
    fs::create_dir_all(types).map_err(inaccessible(types))?;
    orlop_durable::write(&marker, format!("{MARKER}\n*\n"), PUBLIC).map_err(inaccessible(&marker))
}

fn write_sdk(types: &Path, language: Language) -> Result<(), TypesError> {
    // Another release may have had other files.
    for stale in entries(types)?.iter().filter(|file| language_of(file) == Some(language)) {
        fs::remove_file(stale).map_err(inaccessible(stale))?;
    }

    let footer = if language == Language::Python { PYRIGHT_SETTINGS } else { "" };
    for (name, bytes) in super::below(sdk_files(language), DIRECTORY) {
        let path = types.join(name);
        write_unsynced(&path, [bytes, footer.as_bytes()].concat(), PUBLIC).map_err(inaccessible(&path))?;
    }
    Ok(())
}

/// Writes TypeScript's settings, unless the user has some.
fn configure(directory: &Path, written: &mut Written) -> Result<(), TypesError> {
    let mut existing = [TSCONFIG, "jsconfig.json"].map(|name| directory.join(name)).into_iter();
    if let Some(path) = existing.find(|path| path.exists()) {
        let text = fs::read(&path).map_err(inaccessible(&path))?;
        written.unconfigured = (!String::from_utf8_lossy(&text).contains("./orlop")).then_some(path);
        return Ok(());
    }

    if let Some((_, bytes)) = sdk_files(Language::JavaScript).iter().find(|(name, _)| *name == TSCONFIG) {
        let path = directory.join(TSCONFIG);
        orlop_durable::write(&path, bytes, PUBLIC).map_err(inaccessible(&path))?;
        written.paths.push(path);
    }
    Ok(())
}

fn entries(directory: &Path) -> Result<Vec<PathBuf>, TypesError> {
    let entries =
        fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    entries.map_err(inaccessible(directory))
}

fn inaccessible(path: &Path) -> impl FnOnce(io::Error) -> TypesError {
    move |source| TypesError::Io { path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_own_files_are_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        assert!(matches!(write(directory.path()), Err(TypesError::NoSource(_))));

        fs::create_dir(path("orlop")).unwrap();
        for name in ["a.py", "b.ts", "orlop/mine.py"] {
            fs::write(path(name), "").unwrap();
        }
        assert!(matches!(write(directory.path()), Err(TypesError::Occupied(_))));

        fs::remove_file(path("orlop/mine.py")).unwrap();
        assert_eq!(write(&path("a.py")).unwrap().paths, [path("orlop")]);
        fs::write(path("orlop/_stale.py"), "").unwrap();
        assert_eq!(write(directory.path()).unwrap().paths, [path("orlop"), path(TSCONFIG)]);
        assert!(path("orlop/kinds.py").exists() && path("orlop/kinds.ts").exists());
        assert!(!path("orlop/_stale.py").exists());
        assert_eq!(write(directory.path()).unwrap().unconfigured, None);

        fs::write(path(TSCONFIG), "{}").unwrap();
        assert_eq!(write(directory.path()).unwrap().unconfigured, Some(path(TSCONFIG)));
        assert_eq!(fs::read_to_string(path(TSCONFIG)).unwrap(), "{}");
    }
}
