//! Collects the files and dependencies of a plugin in Python. Only installing dependencies needs Python on this host.

mod archive;
mod imports;
mod include;
mod metadata;
mod modules;
mod pip;
#[cfg(test)]
mod tests;
mod version;

use super::{Source, SourceError};
use orlop_plugin_set::program::Files;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};
use zip::result::ZipError;

pub(super) use modules::{omitted, select};

/// A larger data file travels with the dependencies, so that the Plugin object stays small.
const MAX_TEXT_DATA: usize = 64 * 1024;

/// Why the files or dependencies cannot be collected. The plugin's author must act.
#[derive(Debug, thiserror::Error)]
pub(super) enum PythonError {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error("cannot access {}", .path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("{}:{line}: {message}", .path.display())]
    Metadata { path: PathBuf, line: usize, message: String },
    #[error(
        "{place}: dependencies need pip: run `apt-get install python3 python3-pip`, or create a virtual environment \
         in .venv"
    )]
    MissingPip { place: String },
    #[error(
        "{place}: pip cannot install the dependencies: each needs a wheel for Python {}",
        version::SERIES
    )]
    Install { place: String },
    #[error("cannot pack the dependencies and data files")]
    Archive(#[source] ZipError),
    #[error("the module's archive of dependencies is malformed; build the plugin again")]
    MalformedArchive(#[source] ZipError),
    #[error(
        "the output would disclose files that the plugin does not import: {}; list those that it needs under \
         `include` in `[tool.orlop]` of the PEP 723 block in {main}, and the others under `ignore` in orlop-plugin.json",
        .names.join(", ")
    )]
    Unlisted { main: String, names: Vec<String> },
}

/// Reads the result of [`select`], and installs the dependencies.
pub(super) fn files(
    source: &Source,
    names: &BTreeSet<String>,
    cache: Option<&Path>,
) -> Result<Files, PythonError> {
    let path = source.directory.join(&source.main);
    let metadata = metadata::parse(&path, &source.read(&source.main)?)?;
    let pyproject = fs::read_to_string(source.directory.join("pyproject.toml")).unwrap_or_default();
    let undeclared = metadata::undeclared(&pyproject, &metadata);
    if !undeclared.is_empty() {
        eprintln!(
            "warning: dependencies are not installed from pyproject.toml; declare those that the plugin needs in a \
             PEP 723 block (`# /// script`) in {}: {}",
            source.main,
            undeclared.join(", ")
        );
    }
    let mut archive = pip::install(source, &metadata, cache)?;

    let mut files = BTreeMap::new();
    for name in names.iter().cloned() {
        let is_module = name == source.main || name.ends_with(".py");
        let data = read(&source.directory.join(&name))?;
        match std::str::from_utf8(&data) {
            Ok(text) if is_module || (text.len() <= MAX_TEXT_DATA && !text.contains('\0')) => {
                files.insert(name, text.to_owned());
            }
            _ => {
                archive.insert(name, data);
            }
        }
    }
    Ok(Files { main: source.main.clone(), files, dependencies: archive::encode(&archive)? })
}

/// See [`super::check_disclosure`].
pub(super) fn check_disclosure(program: &Files) -> Result<(), PythonError> {
    let archive = archive::decode(&program.dependencies).map_err(PythonError::MalformedArchive)?;
    let mut names = BTreeSet::from_iter(program.files.keys().cloned());
    names.extend(archive.into_keys().filter(|name| !name.starts_with(pip::PACKAGES)));

    let names = modules::unlisted(program, &names)?;
    if names.is_empty() { Ok(()) } else { Err(PythonError::Unlisted { main: program.main.clone(), names }) }
}

fn read(path: &Path) -> Result<Vec<u8>, PythonError> {
    fs::read(path).map_err(inaccessible(path))
}

fn inaccessible(path: &Path) -> impl FnOnce(io::Error) -> PythonError {
    move |source| PythonError::Io { path: path.to_owned(), source }
}
