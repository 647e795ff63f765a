//! Adds the key `plugins` to the Secrets of cloud plugins, for which it was optional until 0.4.0.

use super::Setting;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orlop_apimachinery::Gvr;
use orlop_apimachinery::json::{list, text};
use orlop_client::{ApiClient, ApiError, ListOptions, ResourceRef};
use orlop_plugin_set::object::PLUGINS;
use serde_json::{Value, json};
use std::collections::BTreeSet;

static REVISIONS: Gvr = Gvr::new("orlop.dev", "v1", "pluginrevisions");
static SECRETS: Gvr = Gvr::new("", "v1", "secrets");
const NAMESPACE: &str = "kube-system";

pub(super) async fn settings(client: &dyn ApiClient) -> Result<Vec<Setting>, ApiError> {
    // A rollback restores the endpoints of an earlier revision.
    let mut plugins = Vec::new();
    for resource in [&PLUGINS, &REVISIONS] {
        let objects = client.list(resource, &ListOptions::default()).await?.items;
        plugins.extend(objects.iter().map(|object| object.to_value()));
    }

    let endpoints = plugins.iter().flat_map(|plugin| list(&plugin["spec"]["endpoints"]));
    let names: BTreeSet<_> = endpoints.map(|endpoint| text(&endpoint["secretName"])).collect();

    let mut settings = Vec::new();
    for name in names.into_iter().filter(|name| !name.is_empty()) {
        match client.get(ResourceRef::new(&SECRETS, NAMESPACE, name)).await {
            Ok(secret) => settings.extend(setting(&secret.to_value(), &plugins)),
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(settings)
}

fn setting(secret: &Value, plugins: &[Value]) -> Option<Setting> {
    let patch = plugins_key_patch(secret, plugins)?;
    let name = text(&secret["metadata"]["name"]);

    let description = if secret["immutable"] == true {
        format!(
            "secret {NAMESPACE}/{name}: its cloud plugins will stop, because it is immutable and lacks the key \
             `plugins`.\n  Create it again with that key, which lists the names of their Plugin objects"
        )
    } else {
        format!(
            "secret {NAMESPACE}/{name} gets the key `plugins`, which lists the cloud plugins that use it now.\n  If a \
             tool manages the Secret, add the key there too"
        )
    };
    Some(Setting {
        resource: &SECRETS,
        namespace: NAMESPACE.to_owned(),
        name: name.to_owned(),
        patch,
        description,
    })
}

/// Returns the merge patch that lets the cloud plugins which use a Secret go on using it, or `None` if it needs none.
fn plugins_key_patch(secret: &Value, plugins: &[Value]) -> Option<Value> {
    if !secret["data"]["hosts"].is_string() || secret["data"].get("plugins").is_some() {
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

    #[test]
    fn an_immutable_secret_needs_the_operator() {
        let plugins =
            [json!({"metadata": {"name": "cloud"}, "spec": {"endpoints": [{"secretName": "key"}]}})];
        let mut secret = json!({"metadata": {"name": "key"}, "data": {"hosts": "YQ=="}});
        assert!(setting(&secret, &plugins).unwrap().description.contains("gets the key"));

        secret["immutable"] = true.into();
        assert!(setting(&secret, &plugins).unwrap().description.contains("will stop"));
    }
}
