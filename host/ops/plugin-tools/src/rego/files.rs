//! Finds and reads Rego, YAML and JSON files. Anything unreadable is an error, because skipping it would relax the policy.

use super::RegoError;
use super::source::{self, GENERATED, Part};
use super::suite::Suite;
use crate::head::Head;
use crate::project::Format;
use crate::sources::is_ignored;
use encoding_rs::UTF_8;
use orlop_apimachinery::gvk::split_api_version;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::{fmt, fs, io};

/// The end of each API group of Gatekeeper.
const DOMAIN: &str = ".gatekeeper.sh";
/// A larger file without a known extension is not searched for policies.
const MAX_SEARCHED_BYTES: u64 = 16 << 20;

/// An object in a file.
#[derive(Clone)]
pub(super) struct Document {
    pub(super) path: PathBuf,
    /// The path in messages. It is relative, so that a module does not depend on where it was built.
    pub(super) file: String,
    line: u64,
    /// Its position among the objects of the file.
    pub(super) index: usize,
    pub(super) contents: Rc<str>,
    pub(super) value: Value,
}

/// A policy or a library in a file of its own.
pub(super) struct RegoFile {
    pub(super) path: PathBuf,
    /// The relative path.
    pub(super) name: String,
    pub(super) text: String,
}

/// The objects in all YAML and JSON files below a directory.
#[derive(Default)]
pub(super) struct Files {
    pub(super) suites: Vec<Suite>,
    root: PathBuf,
    others: Vec<Document>,
    rego: Vec<PathBuf>,
    /// The files that are not read because of their names.
    unread: Vec<PathBuf>,
    /// The errors of JSON files. They do not stop a search for suites, whose directory can have any other JSON.
    json_errors: Vec<RegoError>,
}

/// The objects that a plugin is built from.
pub(super) struct Sources {
    pub(super) documents: Vec<Document>,
    pub(super) rego: Vec<RegoFile>,
    /// Names what is left out, although it may be meant as a policy.
    pub(super) warnings: Vec<String>,
}

impl Document {
    pub(super) fn group(&self) -> &str {
        split_api_version(Head::of(&self.value).api_version).0
    }

    pub(super) fn kind(&self) -> &str {
        Head::of(&self.value).kind
    }

    pub(super) fn name(&self) -> &str {
        Head::of(&self.value).metadata.name
    }

    pub(super) fn invalid(&self, reason: impl fmt::Display) -> RegoError {
        RegoError::Invalid { object: self.to_string(), reason: reason.to_string() }
    }

    pub(super) fn is_gatekeeper(&self) -> bool {
        self.group().ends_with(DOMAIN)
    }

    /// Whether this is JSON for another tool. A project may have such files, unlike such YAML.
    fn is_unrelated_json(&self) -> bool {
        Format::of(&self.path) == Some(Format::Json)
            && !self.is_gatekeeper()
            && self.kind() != "CustomResourceDefinition"
    }

    /// Converts a part of this document that has passed its schema.
    pub(super) fn decode<T: DeserializeOwned>(&self, part: &Value) -> Result<T, RegoError> {
        T::deserialize(part).map_err(|error| self.invalid(error))
    }
}

impl fmt::Display for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)?;
        match (self.kind(), self.name()) {
            ("", "") => Ok(()),
            (kind, "") => write!(f, ": {kind}"),
            ("", name) => write!(f, ": \"{name}\""),
            (kind, name) => write!(f, ": {kind} \"{name}\""),
        }
    }
}

impl RegoFile {
    fn read(root: &Path, path: PathBuf) -> Result<Self, RegoError> {
        let text = fs::read_to_string(&path).map_err(unreadable(&path))?;
        Ok(Self { name: relative_name(root, &path), path, text })
    }

    pub(super) fn invalid(&self, line: u64, reason: impl fmt::Display) -> RegoError {
        RegoError::Invalid { object: format!("{}:{line}", self.name), reason: reason.to_string() }
    }

    /// Returns an object that stands for an annotation of this file.
    pub(super) fn document(&self, line: u64, value: Value) -> Document {
        Document {
            path: self.path.clone(),
            file: self.name.clone(),
            line,
            index: 0,
            contents: Rc::default(),
            value,
        }
    }
}

impl Files {
    /// Reads one file of a directory.
    pub(super) fn one(root: &Path, name: &str) -> Result<Self, RegoError> {
        let mut files = Self { root: root.to_owned(), ..Self::default() };
        files.add(root.join(name))?;
        Ok(files)
    }

    /// `root` can also be one file. `excluded` is relative to it.
    pub(super) fn scan(root: &Path, excluded: &[PathBuf]) -> Result<Self, RegoError> {
        let excluded = excluded
            .iter()
            .map(|path| root.join(path))
            .chain(["target", "orlop-plugin.json", GENERATED].map(|name| root.join(name)));
        let mut visited: BTreeSet<_> = excluded.flat_map(fs::canonicalize).collect();
        let mut pending = BTreeSet::from([root.to_owned()]);
        let mut files = Self { root: root.to_owned(), ..Self::default() };

        while let Some(path) = pending.pop_first() {
            if !visited.insert(fs::canonicalize(&path).map_err(unreadable(&path))?) {
                continue;
            }

            if path.is_dir() {
                for entry in fs::read_dir(&path).map_err(unreadable(&path))? {
                    let name = entry.map_err(unreadable(&path))?.file_name();
                    let child = path.join(&name);
                    if !is_ignored(&name.to_string_lossy()) {
                        pending.insert(child);
                    } else if Format::of(&child).is_some()
                        && fs::canonicalize(&child).is_ok_and(|file| !visited.contains(&file))
                    {
                        files.unread.push(child);
                    }
                }
            } else {
                files.add(path)?;
            }
        }
        Ok(files)
    }

    fn add(&mut self, path: PathBuf) -> Result<(), RegoError> {
        if source::is_rego(&path.to_string_lossy()) {
            self.rego.push(path);
            return Ok(());
        }
        let Some(format) = Format::of(&path) else {
            self.unread.push(path);
            return Ok(());
        };

        match read(&self.root, &path) {
            Ok(documents) => {
                for document in documents {
                    match (document.group(), document.kind()) {
                        ("test.gatekeeper.sh", "Suite") => self.suites.push(Suite::new(document)?),
                        _ => self.others.push(document),
                    }
                }
            }
            Err(error) if format == Format::Json => self.json_errors.push(error),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Returns the objects that are not test data of a suite, and the Rego files that are not unit tests.
    ///
    /// In a directory with `orlop-plugin.json`, Rego files beside a ConstraintTemplate are what it was generated from.
    pub(super) fn into_sources(self) -> Result<Sources, RegoError> {
        if let Some(error) = self.json_errors.into_iter().next() {
            return Err(error);
        }

        let test_data: BTreeSet<_> =
            self.suites.iter().flat_map(Suite::test_data).flat_map(fs::canonicalize).collect();
        let is_source = |path: &Path| !fs::canonicalize(path).is_ok_and(|path| test_data.contains(&path));

        let sources = self.others.into_iter().filter(|document| is_source(&document.path));
        let (unrelated, documents): (Vec<_>, _) = sources.partition(Document::is_unrelated_json);

        let unrelated = unrelated.iter().map(|document| {
            format!(
                "{}:{} is skipped, because it is not an object of Gatekeeper; check its apiVersion, or list the file \
                 under `ignore` in orlop-plugin.json",
                document.file, document.line
            )
        });
        let unread = self.unread.iter().filter(|path| is_source(path) && mentions_gatekeeper(path)).map(|path| {
            format!(
                "{} is skipped, because it is hidden or does not end in .yaml, .yml or .json; rename it, or list it \
                 under `ignore` in orlop-plugin.json",
                path.display()
            )
        });
        let mut warnings: Vec<_> = unrelated.chain(unread).collect();

        let has_templates = documents.iter().any(|document| document.kind() == "ConstraintTemplate");
        let is_generated = has_templates && self.root.join("orlop-plugin.json").exists();
        let mut rego = Vec::new();
        for path in self.rego {
            let reason = if is_generated {
                "the project has ConstraintTemplates"
            } else if path.file_stem().is_some_and(|stem| stem.to_string_lossy().ends_with("_test")) {
                "it has unit tests, which only `opa test` runs"
            } else {
                rego.push(RegoFile::read(&self.root, path)?);
                continue;
            };
            warnings.push(format!(
                "{} is skipped, because {reason}; move it to tests/, or list it under `ignore` in orlop-plugin.json",
                path.display()
            ));
        }
        Ok(Sources { documents, rego, warnings })
    }
}

/// Whether a file has the text of an `apiVersion` of Gatekeeper.
fn mentions_gatekeeper(path: &Path) -> bool {
    let is_searched = fs::metadata(path).is_ok_and(|it| it.is_file() && it.len() <= MAX_SEARCHED_BYTES);
    is_searched && fs::read(path).is_ok_and(|bytes| UTF_8.decode(&bytes).0.contains(&format!("{DOMAIN}/v")))
}

/// Reads the objects of a file, including the items of a list as `kubectl get` prints it.
pub(super) fn read(root: &Path, path: &Path) -> Result<Vec<Document>, RegoError> {
    let bytes = fs::read(path).map_err(unreadable(path))?;
    if bytes.trim_ascii().is_empty() {
        return Err(RegoError::EmptyFile { path: path.to_owned() });
    }

    let objects =
        source::objects(&bytes).map_err(|source| RegoError::Yaml { path: path.to_owned(), source })?;
    let contents: Rc<str> = UTF_8.decode(&bytes).0.into();

    let document = |(index, Part { line, value })| Document {
        path: path.to_owned(),
        file: relative_name(root, path),
        line,
        index,
        contents: contents.clone(),
        value,
    };
    Ok(objects.into_iter().enumerate().map(document).collect())
}

fn relative_name(root: &Path, path: &Path) -> String {
    path.strip_prefix(root).ok().filter(|_| path != root).unwrap_or(path).display().to_string()
}

fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> RegoError {
    move |source| RegoError::Io { path: path.to_owned(), source }
}
