//! Reads Kubernetes objects from files, as `kubectl apply -f` does.

use crate::head::Head;
use crate::project::Format;
use orlop_apimachinery::Gvk;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Why objects cannot be read. The author of the file must fix it.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages document the variants and their fields")]
pub enum ManifestsError {
    #[error("cannot read {}", .path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("{} has no .yaml, .yml or .json file; to read its subdirectories, pass -R", .0.display())]
    NoFiles(PathBuf),
    #[error(transparent)]
    Syntax(#[from] orlop_yaml::Error),
    #[error("line {line}: expected an object with `apiVersion`, `kind` and `metadata.name`")]
    NotAnObject { line: u64 },
}

/// An object, and where it was written.
#[derive(Clone, Debug)]
pub struct Document {
    /// The file's name in messages.
    pub file: String,
    /// The line at which the object, or the list that holds it, begins.
    pub line: u64,
    /// The object's type.
    pub gvk: Gvk,
    /// The object.
    pub value: Value,
}

impl Document {
    /// Returns the name, which is empty if the object has `generateName` instead.
    #[must_use]
    pub fn name(&self) -> &str {
        Head::of(&self.value).metadata.name
    }

    /// Returns the name, or else the prefix of the generated name.
    #[must_use]
    pub fn display_name(&self) -> &str {
        let metadata = Head::of(&self.value).metadata;
        if metadata.name.is_empty() { metadata.generate_name } else { metadata.name }
    }

    /// Returns the namespace, which is empty if the object does not specify one.
    #[must_use]
    pub fn namespace(&self) -> &str {
        Head::of(&self.value).metadata.namespace
    }

    /// Whether the object has this group and kind, in any version.
    #[must_use]
    pub fn is(&self, group: &str, kind: &str) -> bool {
        self.gvk.group == group && self.gvk.kind == kind
    }
}

impl fmt::Display for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {} {}", self.file, self.line, self.gvk.kind, self.display_name())
    }
}

/// Returns the files that a path stands for: the path itself, or the YAML and JSON files of a directory, sorted by name.
///
/// # Errors
/// If the path does not exist, or is a directory without such files.
pub fn files(path: &Path, is_recursive: bool) -> Result<Vec<PathBuf>, ManifestsError> {
    if !path.metadata().map_err(unreadable(path))?.is_dir() {
        return Ok(vec![path.to_owned()]);
    }

    let mut files = Vec::new();
    let mut pending = vec![path.to_owned()];
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(&directory).map_err(unreadable(&directory))? {
            let entry = entry.map_err(unreadable(&directory))?;
            // A link to a directory is not followed, because it may form a loop.
            if entry.file_type().map_err(unreadable(&directory))?.is_dir() {
                pending.extend(is_recursive.then(|| entry.path()));
            } else if Format::of(&entry.path()).is_some() {
                files.push(entry.path());
            }
        }
    }

    files.sort();
    if files.is_empty() { Err(ManifestsError::NoFiles(path.to_owned())) } else { Ok(files) }
}

/// Reads the objects of a file.
///
/// # Errors
/// See [`parse`].
pub fn read(path: &Path) -> Result<Vec<Document>, ManifestsError> {
    parse(&path.display().to_string(), &fs::read(path).map_err(unreadable(path))?)
}

/// Parses a stream of YAML documents or JSON values. Lists are replaced by their items, and empty documents are skipped.
///
/// # Errors
/// If the syntax is invalid, or a document is not a Kubernetes object.
pub fn parse(file: &str, text: &[u8]) -> Result<Vec<Document>, ManifestsError> {
    let mut documents = Vec::new();
    for (line, value) in json_values(text).map_or_else(|| yaml_values(text), Ok)? {
        for value in flatten(value) {
            let Head { api_version, kind, metadata } = Head::of(&value);
            let has_name = !metadata.name.is_empty() || !metadata.generate_name.is_empty();
            if api_version.is_empty() || kind.is_empty() || !has_name {
                return Err(ManifestsError::NotAnObject { line });
            }

            let gvk = Gvk::from_api_version(api_version, kind);
            documents.push(Document { file: file.to_owned(), line, gvk, value });
        }
    }
    Ok(documents)
}

/// Returns each value with its line, or `None` if the text is not JSON.
fn json_values(text: &[u8]) -> Option<Vec<(u64, Value)>> {
    let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text);
    let mut stream = serde_json::Deserializer::from_slice(text).into_iter::<Value>();
    let count_lines = |part: &[u8]| part.iter().map(|byte| u64::from(*byte == b'\n')).sum::<u64>();

    let mut values = Vec::new();
    let mut line = 1;
    let mut start = 0;
    while let Some(value) = stream.next().transpose().ok()? {
        let part = text.get(start..stream.byte_offset())?;
        line += count_lines(part);
        values.push((line - count_lines(part.trim_ascii_start()), value));
        start = stream.byte_offset();
    }
    Some(values)
}

/// Charts often repeat a key. As in kubectl, that is not an error.
fn yaml_values(text: &[u8]) -> Result<Vec<(u64, Value)>, orlop_yaml::Error> {
    let value = |document: orlop_yaml::Document| Ok((document.line(), document.to_value()?.0));
    orlop_yaml::documents(text).map(|document| document.and_then(value)).collect()
}

/// Replaces a list by its items. Those of a `PodList` need not repeat their type.
fn flatten(mut value: Value) -> Vec<Value> {
    if value.is_null() {
        return Vec::new();
    }
    let head = Head::of(&value);
    let Some(item_kind) = head.kind.strip_suffix("List").map(str::to_owned) else { return vec![value] };
    let api_version = head.api_version.to_owned();

    let mut items = match value.get_mut("items") {
        Some(Value::Array(items)) => std::mem::take(items),
        Some(Value::Null) => Vec::new(),
        _ => return vec![value],
    };
    for fields in items.iter_mut().filter_map(Value::as_object_mut).filter(|_| !item_kind.is_empty()) {
        fields.entry("apiVersion").or_insert_with(|| api_version.as_str().into());
        fields.entry("kind").or_insert_with(|| item_kind.as_str().into());
    }
    items.into_iter().flat_map(flatten).collect()
}

fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> ManifestsError {
    move |source| ManifestsError::Io { path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn objects(text: &str) -> Vec<String> {
        let documents = parse("f", text.as_bytes()).unwrap();
        documents.iter().map(|it| format!("{} {}", it.gvk.kind, it.display_name())).collect()
    }

    #[test]
    fn the_output_of_helm_is_read() {
        let text = "---\n# Source: a.yaml\n---\n\n---\napiVersion: v1\nkind: Pod\nmetadata:\n  name: a\n  name: a\n\
                    ---\nnull\n---\n{apiVersion: batch/v1, kind: Job, metadata: {generateName: b-}}\n";

        assert_eq!(objects(text), ["Pod a", "Job b-"]);
        assert_eq!(objects(&format!("\u{feff}{}", text.replace('\n', "\r\n"))), ["Pod a", "Job b-"]);
        assert!(objects("").is_empty() && objects("# nothing\n").is_empty());
    }

    #[test]
    fn lists_and_streams_of_json_are_read() {
        let text = r#"{"apiVersion": "v1", "kind": "List", "items": [
            {"apiVersion": "v1", "kind": "PodList", "items": [{"metadata": {"name": "a"}}]}]}

            {"apiVersion": "example.com/v1", "kind": "AllowList", "metadata": {"name": "b"}}"#;

        let documents = parse("f", format!("\u{feff}{text}").as_bytes()).unwrap();

        let shown: Vec<_> = documents.iter().map(ToString::to_string).collect();
        assert_eq!(shown, ["f:1: Pod a", "f:4: AllowList b"]);
    }

    #[test]
    fn other_documents_are_errors() {
        for text in ["replicas: 3", "- a", "text", "apiVersion: v1\nkind: Pod", "a: 1\n b: 2"] {
            assert!(parse("f", text.as_bytes()).is_err(), "{text}");
        }
    }

    #[test]
    fn subdirectories_are_read_on_request() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        fs::create_dir(path("sub")).unwrap();
        for name in ["README.md", "sub/b.JSON"] {
            fs::write(path(name), "").unwrap();
        }
        assert!(matches!(files(directory.path(), false), Err(ManifestsError::NoFiles(_))));

        fs::write(path("a.yml"), "").unwrap();
        assert_eq!(files(directory.path(), false).unwrap(), [path("a.yml")]);
        assert_eq!(files(directory.path(), true).unwrap(), [path("a.yml"), path("sub/b.JSON")]);
        assert!(files(&path("missing.yaml"), false).is_err());
    }
}
