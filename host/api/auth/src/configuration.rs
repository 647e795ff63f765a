//! Configuration files that hold one object, as YAML or JSON with `apiVersion` and `kind`.

use orlop_apimachinery::status::Cause;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::path::{Path, PathBuf};

/// An unusable configuration file. The operator must fix it.
#[derive(Debug, thiserror::Error)]
pub enum ConfigurationError {
    /// It cannot be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// It is not valid YAML.
    #[error("{} is not valid YAML", path.display())]
    Yaml {
        /// The file's path.
        path: PathBuf,
        /// The position and the cause.
        #[source]
        source: orlop_yaml::Error,
    },
    /// It has the wrong kind, or fails validation.
    #[error("{}: {errors}", path.display())]
    Invalid {
        /// The file's path.
        path: PathBuf,
        /// All validation errors.
        errors: String,
    },
}

/// A file's object, and its unknown fields.
pub struct Configuration<T> {
    pub object: T,
    pub unknown: Vec<String>,
}

/// Reads an object of `kind` in one of `versions`. `T` must serialize all of its fields, because any other field is
/// reported as unknown.
///
/// # Errors
/// [`ConfigurationError`]
pub fn read<T: DeserializeOwned + Serialize>(
    path: &Path,
    kind: &str,
    versions: &[&str],
) -> Result<Configuration<T>, ConfigurationError> {
    let invalid = |errors: String| ConfigurationError::Invalid { path: path.to_owned(), errors };
    let text =
        std::fs::read(path).map_err(|source| ConfigurationError::Read { path: path.to_owned(), source })?;
    let mut value: Value = orlop_yaml::from_slice(&text)
        .map_err(|source| ConfigurationError::Yaml { path: path.to_owned(), source })?;
    let said = |key: &str| value.get(key).and_then(Value::as_str).unwrap_or_default();
    if said("kind") != kind || !versions.contains(&said("apiVersion")) {
        return Err(invalid(format!(
            "expected a {kind} of {}, but found apiVersion {:?}, kind {:?}",
            versions.join(" or "),
            said("apiVersion"),
            said("kind")
        )));
    }
    orlop_yaml::remove_nulls(&mut value);
    let object: T = serde_json::from_value(value.clone()).map_err(|e| invalid(e.to_string()))?;
    let known = serde_json::to_value(&object).map_err(|e| invalid(e.to_string()))?;
    let mut unknown = Vec::new();
    find_unknown(&value, &known, "", &mut unknown);
    Ok(Configuration { object, unknown })
}

/// Formats validation errors as one string.
pub fn join_errors(errors: &[Cause]) -> String {
    let messages: Vec<String> =
        errors.iter().map(|fault| format!("{}: {}", fault.field, fault.message)).collect();
    messages.join(", ")
}

fn find_unknown(given: &Value, known: &Value, path: &str, found: &mut Vec<String>) {
    match (given, known) {
        (Value::Object(given), Value::Object(known)) => {
            for (key, value) in given {
                let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                match known.get(key) {
                    Some(known) => find_unknown(value, known, &path, found),
                    None => found.push(path),
                }
            }
        }
        (Value::Array(given), Value::Array(known)) => {
            for (index, (given, known)) in given.iter().zip(known).enumerate() {
                find_unknown(given, known, &format!("{path}[{index}]"), found);
            }
        }
        _ => {}
    }
}
