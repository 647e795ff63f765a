//! The manifest of a program: what the program describes, completed with a name and CRDs from its directory.

use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

const CRDS: &str = "customResourceDefinitions";

/// What a build adds to a program's description.
#[derive(Clone, Debug)]
pub struct Completion<'a> {
    /// The plugin's name.
    pub name: &'a str,
    /// Whether `name` also replaces a name that the program declares.
    pub overrides_name: bool,
    /// They follow the CRDs that the program declares.
    pub crds: Vec<Value>,
}

/// Returns the manifest for the result of a program's `describe`.
///
/// # Errors
/// If `described` is not a JSON object.
pub fn complete(described: &str, completion: Completion<'_>) -> Result<Value, serde_json::Error> {
    let mut fields: Map<String, Value> = serde_json::from_str(described)?;

    let name = json!(completion.name);
    if let Some(Value::Object(controller)) = fields.get_mut("controller") {
        controller.entry("name").or_insert_with(|| name.clone());
    }
    if completion.overrides_name || !fields.contains_key("name") {
        fields.insert("name".to_owned(), name);
    }
    if !completion.crds.is_empty()
        && let Value::Array(declared) = fields.entry(CRDS).or_insert(json!([]))
    {
        declared.extend(completion.crds);
    }
    Ok(Value::Object(fields))
}

/// Returns the text that a module and a `Plugin` object hold. It is indented, unless that makes it too large.
#[must_use]
pub fn to_text(manifest: &Value) -> String {
    let indented = format!("{manifest:#}\n");
    if indented.len() <= orlop_plugin::manifest::MAX_BYTES { indented } else { manifest.to_string() }
}

/// Describes each field in which a manifest differs from what a build could have made of the program's description.
///
/// # Errors
/// If `described` is not a JSON object.
pub fn differences(described: &str, manifest: &Value) -> Result<Vec<String>, serde_json::Error> {
    let declared: Value = serde_json::from_str(described)?;
    let declared_crds = declared[CRDS].as_array().map_or(0, Vec::len);
    let added_crds = manifest[CRDS].as_array().into_iter().flatten().skip(declared_crds);

    // A build may choose both names, so neither is a difference, unless the program names its controller.
    let BuiltNames { name: plugin, controller } = BuiltNames::deserialize(manifest)?;
    let name = controller.as_ref().and_then(|controller| controller.name.as_deref()).unwrap_or_default();
    let completion = Completion { name, overrides_name: true, crds: added_crds.cloned().collect() };
    let mut expected = complete(described, completion)?;
    expected["name"] = plugin;

    let mut found = Vec::new();
    compare("", &expected, manifest, &mut found);
    Ok(found)
}

/// The names in a manifest that a build may have chosen.
#[derive(Deserialize)]
struct BuiltNames {
    #[serde(default)]
    name: Value,
    controller: Option<ControllerName>,
}

#[derive(Deserialize)]
struct ControllerName {
    name: Option<String>,
}

fn compare(path: &str, program: &Value, manifest: &Value, found: &mut Vec<String>) {
    match (program, manifest) {
        _ if program == manifest => {}
        (Value::Object(ours), Value::Object(theirs)) => {
            for key in ours.keys().chain(theirs.keys()).collect::<BTreeSet<_>>() {
                let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                compare(&path, &program[key], &manifest[key], found);
            }
        }
        (Value::Array(ours), Value::Array(theirs)) if ours.iter().chain(theirs).any(Value::is_object) => {
            for index in 0..ours.len().max(theirs.len()) {
                compare(&format!("{path}[{index}]"), &program[index], &manifest[index], found);
            }
        }
        _ => found.push(format!(
            "{path} is {} in the code, but {} in the manifest",
            show(program),
            show(manifest)
        )),
    }
}

fn show(value: &Value) -> String {
    const MAX_CHARS: usize = 120;

    if value.is_null() {
        return "absent".to_owned();
    }
    let text = value.to_string();
    match text.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{}...", text.split_at(end).0),
        None => text,
    }
}
