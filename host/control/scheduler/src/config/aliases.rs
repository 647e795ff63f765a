//! Lets a profile name a plugin by its object as well as by its manifest.

use serde_json::Value;
use std::collections::BTreeMap;

/// Replaces each plugin name that is a key of `aliases`, and returns whether there was one.
pub fn rename(spec: &mut Value, aliases: &BTreeMap<String, String>) -> bool {
    let mut lists = Vec::new();
    for (field, value) in spec.as_object_mut().into_iter().flatten() {
        match (field.as_str(), value) {
            ("pluginConfig", list) => lists.push(list),
            ("plugins", Value::Object(sets)) => {
                lists.extend(
                    sets.values_mut().filter_map(Value::as_object_mut).flat_map(|set| set.values_mut()),
                );
            }
            _ => {}
        }
    }

    let mut is_renamed = false;
    for plugin in lists.into_iter().filter_map(Value::as_array_mut).flatten() {
        if let Some(name) = plugin["name"].as_str().and_then(|alias| aliases.get(alias)) {
            plugin["name"] = name.as_str().into();
            is_renamed = true;
        }
    }
    is_renamed
}
