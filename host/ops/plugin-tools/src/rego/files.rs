//! Finds and reads YAML files. Anything unreadable is an error, because skipping it would relax the policy.

use super::RegoError;
use super::suite::Suite;
use orlop_apimachinery::gvk::split_api_version;
use orlop_apimachinery::json::pointer::text;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::{fmt, fs, io};

/// An object in a file.
#[derive(Clone)]
pub(super) struct Document {
    pub(super) path: PathBuf,
    /// The path in messages. It is relative, so that a module does not depend on where it was built.
    pub(super) file: String,
    line: u64,
    contents: Rc<str>,
    pub(super) value: Value,
}

/// The objects in all YAML files below a directory.
pub(super) struct Files {
    pub(super) suites: Vec<Suite>,
    pub(super) others: Vec<Document>,
}

impl Document {
    pub(super) fn group(&self) -> &str {
        split_api_version(text(&self.value, "/apiVersion")).0
    }

    pub(super) fn kind(&self) -> &str {
        text(&self.value, "/kind")
    }

    pub(super) fn name(&self) -> &str {
        text(&self.value, "/metadata/name")
    }

    pub(super) fn invalid(&self, reason: impl fmt::Display) -> RegoError {
        RegoError::Invalid { object: self.to_string(), reason: reason.to_string() }
    }

    /// Converts a part of this document that has passed its schema.
    pub(super) fn decode<T: DeserializeOwned>(&self, part: &Value) -> Result<T, RegoError> {
        T::deserialize(part).map_err(|error| self.invalid(error))
    }

    /// Puts empty lines before the text of a block scalar, so that its line numbers are those of the file.
    pub(super) fn align(&self, block: &str) -> String {
        let lines: Vec<_> = self.contents.lines().map(str::trim).collect();
        let wanted: Vec<_> = block.lines().map(str::trim).collect();
        let start = (0..lines.len()).find(|start| lines[*start..].starts_with(&wanted));
        "\n".repeat(start.unwrap_or(0)) + block
    }
}

impl fmt::Display for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {} \"{}\"", self.file, self.line, self.kind(), self.name())
    }
}

impl Files {
    /// `root` can also be one file. `excluded` is relative to it.
    pub(super) fn scan(root: &Path, excluded: &[PathBuf]) -> Result<Self, RegoError> {
        let excluded = excluded.iter().map(|path| root.join(path)).chain([root.join("target")]);
        let mut visited: BTreeSet<_> = excluded.flat_map(fs::canonicalize).collect();
        let mut pending = BTreeSet::from([root.to_owned()]);
        let mut files = Self { suites: Vec::new(), others: Vec::new() };

        while let Some(path) = pending.pop_first() {
            if !visited.insert(fs::canonicalize(&path).map_err(unreadable(&path))?) {
                continue;
            }

            if path.is_dir() {
                for entry in fs::read_dir(&path).map_err(unreadable(&path))? {
                    let name = entry.map_err(unreadable(&path))?.file_name();
                    if !crate::sources::is_ignored(&name.to_string_lossy()) {
                        pending.insert(path.join(name));
                    }
                }
            } else if path.extension().is_some_and(|extension| extension == "yaml" || extension == "yml") {
                for document in read(root, &path)? {
                    match (document.group(), document.kind()) {
                        ("test.gatekeeper.sh", "Suite") => files.suites.push(Suite::new(document)?),
                        _ => files.others.push(document),
                    }
                }
            }
        }
        Ok(files)
    }

    /// Returns the objects that are not test data of a suite.
    pub(super) fn into_policies(mut self) -> Vec<Document> {
        let test_data: BTreeSet<_> =
            self.suites.iter().flat_map(Suite::test_data).flat_map(fs::canonicalize).collect();
        self.others
            .retain(|document| !fs::canonicalize(&document.path).is_ok_and(|path| test_data.contains(&path)));
        self.others
    }
}

/// Reads the objects of a file, including the items of a `List` as `kubectl get -o yaml` prints it.
pub(super) fn read(root: &Path, path: &Path) -> Result<Vec<Document>, RegoError> {
    let bytes = fs::read(path).map_err(unreadable(path))?;
    let contents: Rc<str> = String::from_utf8_lossy(&bytes).into();
    if contents.trim().is_empty() {
        return Err(RegoError::EmptyFile { path: path.to_owned() });
    }

    let file = path.strip_prefix(root).ok().filter(|_| path != root).unwrap_or(path);
    let malformed = |source| RegoError::Yaml { path: path.to_owned(), source };

    let mut documents = Vec::new();
    for document in orlop_yaml::documents(&bytes) {
        let document = document.map_err(malformed)?;
        let value: Value = document.parse().map_err(malformed)?;
        let objects = match &value["items"] {
            Value::Array(items) if value["kind"] == "List" => items.clone(),
            _ => vec![value],
        };

        documents.extend(objects.into_iter().map(|value| Document {
            path: path.to_owned(),
            file: file.display().to_string(),
            line: document.line(),
            contents: contents.clone(),
            value,
        }));
    }
    Ok(documents)
}

fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> RegoError {
    move |source| RegoError::Io { path: path.to_owned(), source }
}
