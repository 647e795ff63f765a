//! Parses a file into objects.

use orlop_apimachinery::Gvk;
use orlop_apimachinery::json::pointer::text;
use serde_json::Value;

pub(crate) const FIELD_MANAGER: &str = "orlop-manifests";
/// Names the file from which an object was created. Only objects with this annotation are pruned.
pub(crate) const SOURCE: &str = "orlop.dev/manifest";
/// With `true`, an object may be pruned even if it holds data. With `false`, it is never pruned.
pub(crate) use orlop_retention::PRUNE;

/// One object of a file.
pub(crate) struct Manifest {
    /// The path below the directory.
    pub(crate) file: String,
    /// The first line of the object's document.
    pub(crate) line: u64,
    pub(crate) gvk: Gvk,
    pub(crate) object: Value,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ParseError {
    #[error(transparent)]
    Yaml(#[from] orlop_yaml::Error),
    #[error("line {line}: the object has no {field}")]
    Missing { line: u64, field: &'static str },
    #[error("line {line}: the key `{key}` appears twice")]
    Duplicate { line: u64, key: String },
    #[error("line {line}: metadata.annotations must be a map")]
    Annotations { line: u64 },
    #[error("line {line}: the annotation {PRUNE} must be \"true\" or \"false\", in quotes")]
    Prune { line: u64 },
}

/// Returns the objects of all documents, with lists expanded.
pub(crate) fn parse(file: &str, bytes: &[u8]) -> Result<Vec<Manifest>, ParseError> {
    let mut all = Vec::new();
    for document in orlop_yaml::documents(bytes) {
        let document = document?;
        let (line, (mut value, duplicates)) = (document.line(), document.to_value()?);
        if let Some(orlop_yaml::Duplicate { line, key }) = duplicates.into_iter().next() {
            return Err(ParseError::Duplicate { line, key });
        }
        let is_list = text(&value, "/kind").ends_with("List");
        let objects = match value.get_mut("items") {
            Some(Value::Array(items)) if is_list => std::mem::take(items),
            _ => Vec::from_iter(Some(value).filter(|value| !value.is_null())),
        };
        for object in objects {
            let required =
                [("apiVersion", "/apiVersion"), ("kind", "/kind"), ("metadata.name", "/metadata/name")];
            if let Some((field, _)) = required.into_iter().find(|(_, at)| text(&object, at).is_empty()) {
                return Err(ParseError::Missing { line, field });
            }
            if !matches!(object["metadata"]["annotations"], Value::Null | Value::Object(_)) {
                return Err(ParseError::Annotations { line });
            }
            if object["metadata"]["annotations"].get(PRUNE).is_some_and(|it| it != "true" && it != "false") {
                return Err(ParseError::Prune { line });
            }
            let gvk = Gvk::from_api_version(text(&object, "/apiVersion"), text(&object, "/kind"));
            all.push(Manifest { file: file.to_owned(), line, gvk, object });
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAP: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}";

    #[test]
    fn documents_and_lists_are_expanded() {
        let text =
            format!("---\n# Empty\n---\n{MAP}\n---\n{{apiVersion: v1, kind: List, items: [{MAP}, {MAP}]}}\n");
        assert_eq!(parse("a", text.as_bytes()).unwrap().len(), 3);
    }

    #[test]
    fn an_invalid_object_is_reported_with_its_line() {
        for (text, wanted) in [
            ("apiVersion: v1\nkind: Pod", "the object has no metadata.name"),
            ("- a", "the object has no apiVersion"),
            ("kind: Pod\nkind: Pod", "line 4: the key `kind` appears twice"),
            ("{apiVersion: v1, kind: Pod, metadata: {name: a, annotations: [b]}}", "must be a map"),
            (
                "{apiVersion: v1, kind: Pod, metadata: {name: a, annotations: {orlop.dev/prune: never}}}",
                "in quotes",
            ),
        ] {
            let error = parse("a", format!("{MAP}\n---\n{text}").as_bytes()).err().unwrap().to_string();
            assert!(error.starts_with("line ") && error.contains(wanted), "{error}");
        }
    }
}
