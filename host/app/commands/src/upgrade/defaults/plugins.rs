//! Names the plugins that have too wide a grant, or that rely on an exception which this release removes.

use anyhow::Result;
use orlop_apimachinery::json::text;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{ApiClient, HttpsClient, ListOptions};
use orlop_plugin::manifest::Permission;
use orlop_plugin_api::Plugin;
use orlop_plugin_set::access;
use orlop_plugin_set::object::PLUGINS;
use orlop_types::prelude::*;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

static EVENTS: Gvr = Gvr::new("", "v1", "events");

pub(super) async fn warnings(client: &HttpsClient) -> Result<Vec<String>> {
    let plugins = client.list(&PLUGINS, &ListOptions::default()).await?.items;
    let mut warnings = Vec::new();
    for plugin in plugins {
        warnings.extend(any_role(&Plugin::decode(&plugin)?));
        warnings.extend(claims(&plugin.to_value()));
    }

    let options = ListOptions { field_selector: "reason=FieldIgnored".to_owned(), ..ListOptions::default() };
    warnings.extend(ignored_fields(&client.list(&EVENTS, &options).await?.items));
    Ok(warnings)
}

/// Returns a warning for each controller that has recently lost a part of a write, with one of its Events.
fn ignored_fields(events: &[Arc<Object>]) -> Vec<String> {
    let by_controller: BTreeMap<_, _> =
        events.iter().map(|event| (text(&event.value_at("source.component")).to_owned(), event)).collect();

    let warning = |(controller, event): (String, &Arc<Object>)| {
        format!(
            "controller {controller}: a write will fail that now succeeds with the Event {}.\n  Change the plugin so \
             that it writes this field separately",
            event.value_at("message")
        )
    };
    by_controller.into_iter().map(warning).collect()
}

fn any_role(plugin: &Plugin) -> Option<String> {
    orlop_doctor::binds_any_role(plugin).then(|| {
        format!(
            "plugin {0}: it can bind any role. It keeps that grant, and `orlop doctor` will warn.\n  After the upgrade, \
             limit it with `orlop plugin grant {0} --bind clusterrole/NAME`",
            plugin.name()
        )
    })
}

/// Only the plugin's code shows which part of the status it writes, so this names each one that could be affected.
fn claims(plugin: &Value) -> Option<String> {
    let needs = access::grants(&Vec::<Permission>::deserialize(&plugin["status"]["needs"]).ok()?);
    let writes_status = needs.iter().any(|rule| {
        ["patch", "update"]
            .iter()
            .any(|verb| rule.allows(verb, "resource.k8s.io", "resourceclaims", "status"))
    });

    (writes_status && plugin["spec"]["source"]["builtin"].is_null()).then(|| {
        format!(
            "plugin {0}: `resourceclaims/status` will no longer let it change allocations, reservations or the status of \
             devices.\n  If it does, bind the user system:plugin:{0} to a ClusterRole with `patch` and `update` on \
             resourceclaims/binding, or with `arbitrary-node:patch` and `arbitrary-node:update` on resourceclaims/driver",
            text(&plugin["metadata"]["name"])
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_controller_with_ignored_fields_is_named_once() {
        let event = |name: &str| {
            let message = "`status` in the write of services default/child";
            let event =
                json!({"metadata": {"name": name}, "source": {"component": "sites"}, "message": message});
            Arc::new(Object::from_value(&event).unwrap())
        };

        let warnings = ignored_fields(&[event("a"), event("b")]);
        assert_eq!(warnings.len(), 1);
        assert!(warnings[0].starts_with("controller sites: ") && warnings[0].contains("default/child"));
    }

    #[test]
    fn custom_writers_of_a_claims_status_are_named() {
        let plugin = |resource: &str, source: Value| {
            let needs =
                json!([{"apiGroups": ["resource.k8s.io"], "resources": [resource], "verbs": ["patch"]}]);
            json!({"metadata": {"name": "gpus"}, "spec": {"source": source}, "status": {"needs": needs}})
        };

        assert!(claims(&plugin("resourceclaims/status", json!({}))).unwrap().contains("system:plugin:gpus"));
        assert_eq!(claims(&plugin("resourceclaims", json!({}))), None);
        assert_eq!(claims(&plugin("resourceclaims/status", json!({"builtin": "DynamicResources"}))), None);
    }
}
