//! Validates the manifest sections that only the scheduler or the controller manager can interpret.

use orlop_apimachinery::ErrorChain;
use orlop_controller_manager::{Declaration, DeclarationError};
use orlop_plugin::{Kind, Manifest, PluginError, did_you_mean, hinted};
use orlop_scheduler::columns;
use orlop_scheduler::framework::{Descriptor, DescriptorError};

/// The valid values of `events`; see `wit/scheduler`.
const EVENTS: [&str; 12] = [
    "node/add",
    "node/delete",
    "node/update-allocatable",
    "node/update-labels",
    "node/update-taints",
    "node/update-images",
    "node/update-declared-features",
    "node/update-usage",
    "pod/add",
    "pod/delete",
    "pod/update",
    "objects",
];

/// Converts a scheduler plugin's manifest to a descriptor.
///
/// # Errors
/// [`PluginError::Incompatible`] if it has a name that this scheduler does not know.
pub fn descriptor(manifest: &Manifest) -> Result<Descriptor, PluginError> {
    let section = serde_json::to_value(&manifest.scheduler).unwrap_or_default();
    Descriptor::from_manifest(&manifest.name, &section).map_err(|error| match &error {
        DescriptorError::Unknown { what: "column", name } => {
            let near = did_you_mean(name, columns::TABLE.iter().map(|(column, _)| *column));
            PluginError::Incompatible { message: format!("{error}{near}") }
        }
        DescriptorError::Unknown { what: "event", name } => {
            let near = did_you_mean(name, EVENTS);
            PluginError::Incompatible { message: format!("{error}{near}") }
        }
        _ => incompatible(&error),
    })
}

/// Validates the sections whose size alone [`Manifest::parse`] checks.
///
/// # Errors
/// [`PluginError::Incompatible`] with the field that is wrong.
pub fn check(manifest: &Manifest) -> Result<(), PluginError> {
    match (manifest.kind, &manifest.controller) {
        (Kind::Scheduler, _) => descriptor(manifest).map(drop),
        (Kind::Controller, Some(_)) => declaration(manifest).map(drop).map_err(|e| incompatible(&e)),
        _ => Ok(()),
    }
}

/// Reads the declaration of a controller.
///
/// # Errors
/// If its section is missing or invalid.
pub fn declaration(manifest: &Manifest) -> Result<Declaration, DeclarationError> {
    let section = manifest.controller.as_ref().map_or(&serde_json::Value::Null, |section| &section.0);
    let declaration = Declaration::parse(section)?;
    if !manifest.is_handler() {
        return Ok(declaration);
    }
    declaration.for_handler(manifest.queries.clone().unwrap_or_default())
}

fn incompatible(error: &dyn std::error::Error) -> PluginError {
    PluginError::Incompatible { message: hinted(ErrorChain(error).to_string()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn violation(kind: &str, section: Value) -> String {
        let manifest = json!({
            "manifestVersion": 1, "name": "m", "kind": kind,
            "world": if kind == "scheduler" { "orlop:scheduler/scheduler@2.0.0" } else { "orlop:controller/controller@1.0.0" },
            kind: section,
        });
        let manifest = Manifest::parse(manifest.to_string().as_bytes()).expect("within bounds");
        check(&manifest).map_or_else(|e| e.to_string(), |()| String::new())
    }

    #[test]
    fn consumer_specific_names_are_validated() {
        let scheduler = |section: Value| violation("scheduler", section);
        assert_eq!(scheduler(json!({"hooks": ["filter"], "columns": ["node.labels"]})), "");
        assert!(
            scheduler(json!({"hooks": ["filter"], "columns": ["node.lables"]}))
                .contains("`node.lables`; did you mean `node.labels`?")
        );
        assert!(
            scheduler(json!({"hooks": ["filter"], "events": ["node/adds"]}))
                .contains("`node/adds`; did you mean `node/add`?")
        );
        let controller = |input: Value| {
            let watch = json!({"apiVersion": "v1", "resource": "pods", "keys": [{"by": "self"}]});
            violation("controller", json!({"name": "c", "watches": [watch], "inputs": [input]}))
        };
        let input = json!({"name": "all", "apiVersion": "v1", "resource": "pods", "by": "all"});
        assert_eq!(controller(input.clone()), "");
        let mut misspelt = input;
        misspelt["whenDeletng"] = json!(true);
        let error = controller(misspelt);
        assert!(error.contains("inputs[0]") && error.contains("whenDeletng"), "{error}");
        let misspelt = json!({"name": "c", "watches": [], "inputz": []});
        assert!(violation("controller", misspelt).ends_with("; did you mean `inputs`?"));
    }
}
