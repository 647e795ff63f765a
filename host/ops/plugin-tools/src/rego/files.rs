//! Finds and reads YAML and JSON files. Anything unreadable is an error, because skipping it would relax the policy.

use super::RegoError;
use super::suite::Suite;
use crate::project::Format;
use crate::sources::is_ignored;
use orlop_apimachinery::gvk::split_api_version;
use orlop_apimachinery::json::pointer::text;
use serde::de::{DeserializeOwned, IgnoredAny};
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
    contents: Rc<str>,
    pub(super) value: Value,
}

/// The objects in all YAML and JSON files below a directory.
#[derive(Default)]
pub(super) struct Files {
    pub(super) suites: Vec<Suite>,
    others: Vec<Document>,
    /// The files that are not read because of their names.
    unread: Vec<PathBuf>,
    /// The errors of JSON files. They do not stop a search for suites, whose directory can have any other JSON.
    json_errors: Vec<RegoError>,
}

/// The objects that a plugin is built from.
pub(super) struct Sources {
    pub(super) documents: Vec<Document>,
    /// Names what is left out, although it may be meant as a policy.
    pub(super) warnings: Vec<String>,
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

    /// Whether this is JSON for another tool. A project may have such files, unlike such YAML.
    fn is_unrelated_json(&self) -> bool {
        Format::of(&self.path) == Some(Format::Json)
            && !self.group().ends_with(DOMAIN)
            && self.kind() != "CustomResourceDefinition"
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
        let excluded = excluded
            .iter()
            .map(|path| root.join(path))
            .chain(["target", "orlop-plugin.json"].map(|name| root.join(name)));
        let mut visited: BTreeSet<_> = excluded.flat_map(fs::canonicalize).collect();
        let mut pending = BTreeSet::from([root.to_owned()]);
        let mut files = Self::default();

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
                files.add(root, path)?;
            }
        }
        Ok(files)
    }

    fn add(&mut self, root: &Path, path: PathBuf) -> Result<(), RegoError> {
        let Some(format) = Format::of(&path) else {
            self.unread.push(path);
            return Ok(());
        };

        match read(root, &path) {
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

    /// Returns the objects that are not test data of a suite.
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
        Ok(Sources { documents, warnings: unrelated.chain(unread).collect() })
    }
}

/// Whether a file has the text of an `apiVersion` of Gatekeeper, in UTF-8 or UTF-16.
fn mentions_gatekeeper(path: &Path) -> bool {
    let is_searched = fs::metadata(path).is_ok_and(|it| it.is_file() && it.len() <= MAX_SEARCHED_BYTES);
    is_searched
        && fs::read(path).is_ok_and(|mut bytes| {
            bytes.retain(|byte| *byte != 0);
            String::from_utf8_lossy(&bytes).contains(&format!("{DOMAIN}/v"))
        })
}

/// Reads the objects of a file, including the items of a list as `kubectl get` prints it.
pub(super) fn read(root: &Path, path: &Path) -> Result<Vec<Document>, RegoError> {
    let bytes = fs::read(path).map_err(unreadable(path))?;
    let contents: Rc<str> = String::from_utf8_lossy(&bytes).into();
    if contents.trim().is_empty() {
        return Err(RegoError::EmptyFile { path: path.to_owned() });
    }

    let file = path.strip_prefix(root).ok().filter(|_| path != root).unwrap_or(path);
    let malformed = |source| RegoError::Yaml { path: path.to_owned(), source };

    let mut documents = Vec::new();
    for part in split_json_stream(&bytes).unwrap_or_else(|| vec![bytes.clone()]) {
        for document in orlop_yaml::documents(&part) {
            let document = document.map_err(malformed)?;
            let objects = flatten(document.parse().map_err(malformed)?);

            documents.extend(objects.into_iter().map(|value| Document {
                path: path.to_owned(),
                file: file.display().to_string(),
                line: document.line(),
                contents: contents.clone(),
                value,
            }));
        }
    }
    Ok(documents)
}

/// Splits JSON values that follow each other, as `jq` prints them. Each part keeps its line numbers. Returns `None` if
/// the text is not JSON.
fn split_json_stream(bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut stream = serde_json::Deserializer::from_slice(bytes).into_iter::<IgnoredAny>();
    let mut parts = Vec::new();
    let mut earlier_lines = Vec::new();
    let mut start = 0;

    while stream.next().transpose().ok()?.is_some() {
        let value = bytes.get(start..stream.byte_offset())?;
        parts.push([&earlier_lines, value].concat());
        earlier_lines.extend(value.iter().filter(|byte| **byte == b'\n'));
        start = stream.byte_offset();
    }
    Some(parts)
}

/// Replaces a list, such as a `List` or a `ConstraintTemplateList`, by its items.
fn flatten(mut value: Value) -> Vec<Value> {
    let is_list = text(&value, "/kind").ends_with("List");
    match value.get_mut("items") {
        Some(Value::Array(items)) if is_list => std::mem::take(items).into_iter().flat_map(flatten).collect(),
        _ => vec![value],
    }
}

fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> RegoError {
    move |source| RegoError::Io { path: path.to_owned(), source }
}
