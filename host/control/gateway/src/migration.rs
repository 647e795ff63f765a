//! Adds the key `plugins` to the Secrets of cloud plugins, for which it was optional until 0.4.0.

use crate::credentials::NAMESPACE;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orlop_apimachinery::json::{list, text};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Returns the merge patch that lets the cloud plugins which use a Secret go on using it, or `None` if it needs none.
///
/// `plugins` are all Plugins and PluginRevisions; a rollback restores a cloud plugin's endpoints. The API server rejects
/// the patch if the Secret is immutable.
#[must_use]
pub fn plugins_key_patch(secret: &Value, plugins: &[Value]) -> Option<Value> {
    let is_credential = secret["metadata"]["namespace"] == NAMESPACE && secret["data"]["hosts"].is_string();
    if !is_credential || secret["data"].get("plugins").is_some() {
        return None;
    }

    // Only a cloud plugin's endpoints have no name and are no registry.
    let uses_secret = |endpoint: &Value| {
        endpoint["secretName"] == secret["metadata"]["name"]
            && text(&endpoint["name"]).is_empty()
            && text(&endpoint["images"]).is_empty()
    };
    let users = plugins.iter().filter(|plugin| list(&plugin["spec"]["endpoints"]).iter().any(uses_secret));
    let names: BTreeSet<_> = users
        .map(|plugin| plugin["spec"]["plugin"].as_str().unwrap_or_else(|| text(&plugin["metadata"]["name"])))
        .collect();

    let names = Vec::from_iter(names).join(",");
    (!names.is_empty()).then(|| json!({ "data": { "plugins": STANDARD.encode(names) } }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_cloud_plugins_that_could_use_a_secret_are_listed() {
        let plugins = [
            json!({"metadata": {"name": "b"}, "spec": {"endpoints": [{"secretName": "key"}]}}),
            json!({"metadata": {"name": "a-1"}, "spec": {"plugin": "a", "endpoints": [{"secretName": "key"}]}}),
            json!({"metadata": {"name": "dns"}, "spec": {"endpoints": [{"name": "dns", "secretName": "key"}]}}),
        ];
        let patch = |name: &str, data: Value| {
            let secret = json!({"metadata": {"namespace": NAMESPACE, "name": name}, "data": data});
            plugins_key_patch(&secret, &plugins)
        };

        let expected = json!({"data": {"plugins": STANDARD.encode("a,b")}});
        assert_eq!(patch("key", json!({"hosts": "YQ=="})), Some(expected));
        assert_eq!(patch("key", json!({"hosts": "YQ==", "plugins": ""})), None);
        assert_eq!(patch("key", json!({"token": "YQ=="})), None);
        assert_eq!(patch("unused", json!({"hosts": "YQ=="})), None);
    }
}
