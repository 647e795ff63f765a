//! Names the plugins that have too wide a grant, or that rely on an exception which this release removes.

use super::readable;
use anyhow::Result;
use orlop_client::{Api, HttpsClient, ListOptions};
use orlop_plugin_admin::permissions;
use orlop_plugin_api::Plugin;
use orlop_plugin_set::access;
use orlop_types::core::v1::Event;
use orlop_types::prelude::*;
use serde_json::json;
use std::collections::BTreeMap;

pub(super) async fn warnings(client: &HttpsClient) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    for plugin in Api::<Plugin>::all(client).list_each(&ListOptions::default()).await? {
        let Some(plugin) = readable(plugin, &mut warnings) else { continue };
        warnings.extend(any_role(&plugin).into_iter().chain(claims(&plugin)));
    }

    let events = Api::<Event>::all(client).list_each(&ListOptions::fields("reason=FieldIgnored")).await?;
    let events: Vec<_> = events.filter_map(|event| readable(event, &mut warnings)).collect();
    warnings.extend(ignored_fields(&events));
    Ok(warnings)
}

/// Returns a warning for each controller that has recently lost a part of a write, with one of its Events.
fn ignored_fields(events: &[Event]) -> Vec<String> {
    let controller = |event: &Event| event.source.as_ref()?.component.clone();
    let by_controller: BTreeMap<_, _> =
        events.iter().map(|event| (controller(event).unwrap_or_default(), event)).collect();

    let warning = |(controller, event): (String, &Event)| {
        format!(
            "controller {controller}: a write will fail that now succeeds with the Event {}.\n  Change the plugin so \
             that it writes this field separately",
            json!(event.message)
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
fn claims(plugin: &Plugin) -> Option<String> {
    let needs = access::grants(&permissions::needed(plugin).ok()?);
    let writes_status = needs.iter().any(|rule| {
        ["patch", "update"]
            .iter()
            .any(|verb| rule.allows(verb, "resource.k8s.io", "resourceclaims", "status"))
    });

    (writes_status && plugin.spec.source.builtin.is_none()).then(|| {
        format!(
            "plugin {0}: `resourceclaims/status` will no longer let it change allocations, reservations or the status of \
             devices.\n  If it does, bind the user system:plugin:{0} to a ClusterRole with `patch` and `update` on \
             resourceclaims/binding, or with `arbitrary-node:patch` and `arbitrary-node:update` on resourceclaims/driver",
            plugin.name()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn a_controller_with_ignored_fields_is_named_once() {
        let event = |name: &str| {
            let message = "`status` in the write of services default/child";
            let event =
                json!({"metadata": {"name": name}, "source": {"component": "sites"}, "message": message});
            Event::from_manifest(&event).unwrap()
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
            let plugin =
                json!({"metadata": {"name": "gpus"}, "spec": {"source": source}, "status": {"needs": needs}});
            Plugin::from_manifest(&plugin).unwrap()
        };

        assert!(claims(&plugin("resourceclaims/status", json!({}))).unwrap().contains("system:plugin:gpus"));
        assert_eq!(claims(&plugin("resourceclaims", json!({}))), None);
        assert_eq!(claims(&plugin("resourceclaims/status", json!({"builtin": "DynamicResources"}))), None);
    }
}
