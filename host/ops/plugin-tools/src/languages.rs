//! Plugins that consist of source files, which an interpreter of Orlop runs.
//!
//! This module recognizes them, and collects their files. It does not judge their syntax: the interpreter does.

mod javascript;
mod main_file;
mod python;
mod report;

use crate::interpreters::Language;
use crate::project::{Format, PLAN_FILE};
use orlop_plugin_set::program::Files;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

pub(crate) use main_file::{creates_plugin, find as find_plugins, imported_modules, is_policy, is_test};

/// Why the files of a plugin cannot be collected. Its author must fix them.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages document the variants and their fields")]
pub enum SourceError {
    #[error("cannot read {}", .path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("{}:{line}: invalid UTF-8; save the file as UTF-8", .path.display())]
    Encoding { path: PathBuf, line: usize },
    #[error("{} is empty", .path.display())]
    Empty { path: PathBuf },
    /// The error of a language's module.
    #[error(transparent)]
    Language(Box<dyn std::error::Error + Send + Sync>),
}

/// Where the source files of a plugin are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// The language of the main file.
    pub language: Language,
    /// The directory to which all names are relative.
    pub directory: PathBuf,
    /// The file that defines the plugin. It is empty for a directory of policies.
    pub main: String,
    /// Whether the directory is the plugin's own. Otherwise only the main file and what it imports belong to the plugin.
    pub is_directory: bool,
    /// Files and directories that are not sources.
    pub ignore: Vec<PathBuf>,
}

/// Returns the language of a source file, by its extension.
#[must_use]
pub fn language_of(path: &Path) -> Option<Language> {
    match path.extension()?.to_ascii_lowercase().to_str()? {
        "py" => Some(Language::Python),
        "ts" | "mts" | "js" | "mjs" => Some(Language::JavaScript),
        "rego" => Some(Language::Rego),
        _ => Format::of(path).map(|_| Language::Rego),
    }
}

/// Checks that a built program has only the files that it imports or lists, so that it can be printed for git.
///
/// # Errors
/// Names the other files.
pub fn check_disclosure(program: &Files) -> Result<(), SourceError> {
    match language_of(Path::new(&program.main)) {
        Some(Language::Python) => python::check_disclosure(program).map_err(in_language),
        _ => Ok(()),
    }
}

impl Source {
    /// Collects the plugin's files and dependencies. `cache` is a directory for downloaded dependencies.
    /// What is packed and what is left out goes to standard error.
    ///
    /// # Errors
    /// [`SourceError`]
    pub fn files(&self, cache: Option<&Path>) -> Result<Files, SourceError> {
        if self.language != Language::Rego && self.read(&self.main)?.trim().is_empty() {
            return Err(SourceError::Empty { path: self.directory.join(&self.main) });
        }

        let mut packed = BTreeSet::new();
        let mut program = match self.language {
            Language::Python => {
                packed = python::select(self).map_err(in_language)?;
                python::files(self, &packed, cache).map_err(in_language)?
            }
            Language::JavaScript => javascript::files(self, cache).map_err(in_language)?,
            Language::Rego => crate::rego::files(self).map_err(in_language)?,
        };

        packed.extend(program.files.keys().filter(|name| self.directory.join(name).is_file()).cloned());
        for line in report::lines(self, &packed) {
            eprintln!("{line}");
        }

        // A checkout on Windows then has the same digest, and YAML can show the text as a block.
        for (name, text) in &mut program.files {
            if language_of(Path::new(name)) == Some(self.language) {
                *text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
            }
        }
        Ok(program)
    }

    /// Whether `orlop-plugin.json` describes this plugin.
    fn has_plan_file(&self) -> bool {
        self.is_directory && self.directory.join(PLAN_FILE).exists()
    }

    /// Whether a file or directory is in [`Source::ignore`], or below an entry.
    fn ignores(&self, name: &str) -> bool {
        let mut ignored = self.ignore.iter().map(|path| path.strip_prefix(".").unwrap_or(path));
        ignored.any(|path| Path::new(name).starts_with(path))
    }

    /// Returns the text of a file, without its byte order mark.
    pub(crate) fn read(&self, name: &str) -> Result<String, SourceError> {
        let path = self.directory.join(name);
        let bytes = fs::read(&path).map_err(|source| SourceError::Io { path: path.clone(), source })?;

        let text = String::from_utf8(bytes).map_err(|error| {
            let valid = error.as_bytes().iter().take(error.utf8_error().valid_up_to());
            SourceError::Encoding { path, line: valid.filter(|byte| **byte == b'\n').count() + 1 }
        })?;
        Ok(text.trim_start_matches('\u{feff}').to_owned())
    }
}

fn in_language(error: impl std::error::Error + Send + Sync + 'static) -> SourceError {
    SourceError::Language(Box::new(error))
}
