//! Edits a profile as JSON: the spec of a SchedulerProfile, or an entry of `profiles` in `scheduler.yaml`.

pub use crate::config::aliases::rename;

use crate::config::DEFAULT_PLUGINS;
use serde_json::{Value, json};

/// Enables a plugin at all its extension points. Without `weight`, it keeps its current or default weight.
pub fn enable(spec: &mut Value, name: &str, weight: Option<i64>) {
    let before = forget(spec, name);
    let weight = weight.or(before).or(default_weight(name)).unwrap_or(1).max(1);
    push(&mut spec["plugins"]["multiPoint"]["enabled"], json!({ "name": name, "weight": weight }));
}

/// Disables a plugin and removes its arguments.
pub fn disable(spec: &mut Value, name: &str) {
    forget(spec, name);
    if let Some(config) = spec.get_mut("pluginConfig") {
        take(config, name);
    }
    if default_weight(name).is_some() {
        push(&mut spec["plugins"]["multiPoint"]["disabled"], json!({ "name": name }));
    }
}

/// Replaces the arguments of a plugin.
pub fn configure(spec: &mut Value, name: &str, args: &Value) {
    take(&mut spec["pluginConfig"], name);
    push(&mut spec["pluginConfig"], json!({ "name": name, "args": args }));
}

fn default_weight(name: &str) -> Option<i64> {
    DEFAULT_PLUGINS.iter().find(|(default, _)| *default == name).map(|(_, weight)| *weight)
}

/// Removes a plugin from all lists of a profile, and returns its previous weight.
fn forget(spec: &mut Value, name: &str) -> Option<i64> {
    let sets = spec.get_mut("plugins")?.as_object_mut()?.values_mut();
    let lists = sets.filter_map(Value::as_object_mut).flat_map(|set| set.values_mut());
    lists.filter_map(|list| take(list, name)?["weight"].as_i64()).max()
}

fn take(list: &mut Value, name: &str) -> Option<Value> {
    let list = list.as_array_mut()?;
    Some(list.remove(list.iter().position(|item| item["name"] == name)?))
}

fn push(list: &mut Value, item: Value) {
    match list.as_array_mut() {
        Some(list) => list.push(item),
        None => *list = json!([item]),
    }
}
