//! Small JSON files that are written atomically and survive a power failure.
//!
//! A JSON object has its format number in `version`. A file without one has format 1, which includes the files that
//! hold a bare string, number or list. A file that is damaged or has a newer format is ignored with a warning, because
//! each caller can rebuild it.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::path::Path;
use std::{fs, io};

const VERSION: u64 = 1;

/// Writes the file, unless it already has these contents. Blocks.
pub(crate) fn write(file: &Path, content: &impl Serialize) -> io::Result<()> {
    let mut value = serde_json::to_value(content)?;
    if let Some(fields) = value.as_object_mut() {
        fields.insert("version".to_owned(), VERSION.into());
    }
    write_manifest(file, &value)
}

/// As [`write`], for an API object: its `apiVersion` names its format.
pub(crate) fn write_manifest(file: &Path, object: &Value) -> io::Result<()> {
    let bytes = serde_json::to_vec(object)?;
    if fs::read(file).is_ok_and(|old| old == bytes) {
        return Ok(());
    }
    file.parent().map_or(Ok(()), |directory| orlop_durable::create_dir_all(directory, 0o755))?;
    orlop_durable::write(file, bytes, orlop_durable::PRIVATE)
}

/// `None` if the file is missing or unusable, or is the hidden remainder of an interrupted write. Blocks.
pub(crate) fn read<T: DeserializeOwned>(file: &Path) -> Option<T> {
    if file.file_name()?.as_encoded_bytes().starts_with(b".") {
        return None;
    }
    let parsed = fs::read(file).and_then(|bytes| {
        let value: Value = serde_json::from_slice(&bytes)?;
        match value["version"].as_u64().unwrap_or(1) {
            ..=VERSION => Ok(serde_json::from_value(value)?),
            newer => Err(io::Error::other(format!(
                "the file has format {newer}, but this release reads only format {VERSION}"
            ))),
        }
    });
    match parsed {
        Ok(content) => Some(content),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => {
            tracing::warn!(path = %file.display(), %error, "ignoring a file that cannot be used");
            None
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Reads `text` as a file's contents.
    pub(crate) fn parse<T: DeserializeOwned>(text: &str) -> Option<T> {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("note"), text).unwrap();
        read(&dir.path().join("note"))
    }

    #[test]
    fn format_1_is_read_with_and_without_its_number() {
        let used = r#""pod":"u","driver":"d","handle":"h","target":"/t","staging":"","is_attached":true,
            "republishes":false,"published_in":"boot""#;
        for (version, is_read) in [("", true), (r#""version":1,"#, true), (r#""version":2,"#, false)] {
            assert_eq!(
                parse::<crate::csi::Publication>(&format!("{{{version}{used}}}")).is_some(),
                is_read,
                "{version}"
            );
        }
        assert_eq!(parse::<String>(r#""crun""#).unwrap(), "crun");
        assert_eq!(parse::<Vec<String>>(r#"["example.com/gpu"]"#).unwrap(), ["example.com/gpu"]);
        for damaged in ["", "\0\0", "[\"exa"] {
            assert_eq!(parse::<Vec<String>>(damaged), None);
        }
    }

    #[test]
    fn objects_get_a_format_number() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("new/note");
        write(&file, &serde_json::json!({"a": 2})).unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), r#"{"a":2,"version":1}"#);
    }
}
