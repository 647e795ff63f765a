//! Adds the key `plugins` to the Secrets of cloud plugins, for which it was optional until 0.4.0.

use super::Setting;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orlop_client::{Api, ApiClient, ApiError};
use orlop_plugin_api::{EndpointRef, Plugin, PluginRevision};
use orlop_types::core::v1::Secret;
use orlop_types::prelude::*;
use orlop_types::resources::SECRETS;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const NAMESPACE: &str = "kube-system";

/// The names of the cloud plugins that use each Secret.
type Users<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

pub(super) async fn settings(client: &dyn ApiClient) -> Result<Vec<Setting>, ApiError> {
    let plugins = Api::<Plugin>::all(client).list().await?;
    // A rollback restores the endpoints of an earlier revision.
    let revisions = Api::<PluginRevision>::all(client).list().await?;
    let users = users(&plugins, &revisions);

    let mut settings = Vec::new();
    for name in users.keys() {
        let secret = Api::<Secret>::namespaced(client, NAMESPACE).get_opt(name).await?;
        settings.extend(secret.and_then(|secret| setting(&secret, &users)));
    }
    Ok(settings)
}

fn users<'a>(plugins: &'a [Plugin], revisions: &'a [PluginRevision]) -> Users<'a> {
    let mut users = Users::new();
    let mut add = |plugin: &'a str, endpoint: &'a EndpointRef| {
        // Only a cloud plugin's endpoints have no name and are no registry.
        if endpoint.name.is_empty() && endpoint.images.is_empty() {
            users.entry(&endpoint.secret_name).or_default().insert(plugin);
        }
    };

    for plugin in plugins {
        plugin.spec.endpoints().for_each(|endpoint| add(plugin.name(), endpoint));
    }
    for PluginRevision { spec, .. } in revisions {
        spec.endpoints().for_each(|endpoint| add(&spec.plugin, endpoint));
    }
    users
}

fn setting(secret: &Secret, users: &Users<'_>) -> Option<Setting> {
    let patch = plugins_key_patch(secret, users)?;
    let name = secret.name();

    let description = if secret.immutable == Some(true) {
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
fn plugins_key_patch(secret: &Secret, users: &Users<'_>) -> Option<Value> {
    secret.data.as_ref().filter(|data| data.contains_key("hosts") && !data.contains_key("plugins"))?;

    let names = Vec::from_iter(users.get(secret.name())?.iter().copied()).join(",");
    Some(json!({ "data": { "plugins": STANDARD.encode(names) } }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_cloud_plugins_that_could_use_a_secret_are_listed() {
        let plugins = [
            json!({"metadata": {"name": "b"}, "spec": {"endpoints": [{"secretName": "key"}]}}),
            json!({"metadata": {"name": "dns"}, "spec": {"endpoints": [{"name": "dns", "secretName": "key"}]}}),
        ].map(|plugin| Plugin::from_manifest(&plugin).unwrap());
        let revision = json!({"metadata": {"name": "a-1"}, "spec": {"plugin": "a", "endpoints": [{"secretName": "key"}]}});
        let revisions = [PluginRevision::from_manifest(&revision).unwrap()];
        let patch = |name: &str, data: Value| {
            let secret = json!({"metadata": {"namespace": NAMESPACE, "name": name}, "data": data});
            plugins_key_patch(&Secret::from_manifest(&secret).unwrap(), &users(&plugins, &revisions))
        };

        let expected = json!({"data": {"plugins": STANDARD.encode("a,b")}});
        assert_eq!(patch("key", json!({"hosts": "YQ=="})), Some(expected));
        assert_eq!(patch("key", json!({"hosts": "YQ==", "plugins": ""})), None);
        assert_eq!(patch("key", json!({"token": "YQ=="})), None);
        assert_eq!(patch("unused", json!({"hosts": "YQ=="})), None);
    }

    #[test]
    fn an_immutable_secret_needs_the_operator() {
        let users = Users::from([("key", BTreeSet::from(["cloud"]))]);
        let secret = json!({"metadata": {"name": "key"}, "data": {"hosts": "YQ=="}});
        let mut secret = Secret::from_manifest(&secret).unwrap();
        assert!(setting(&secret, &users).unwrap().description.contains("gets the key"));

        secret.immutable = Some(true);
        assert!(setting(&secret, &users).unwrap().description.contains("will stop"));
    }
}
