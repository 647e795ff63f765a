//! Keeps the fields that other clients have added to children, now that some kinds are exclusive by default.
//!
//! A workload may depend on such a field, for example on a rule that someone has added to a NetworkPolicy.

use super::Setting;
use orlop_apimachinery::user::PLUGIN_PREFIX;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{Api, ApiClient, ApiError};
use orlop_controller_manager::foreign_fields::{self, EXCLUSIVE_BY_DEFAULT, SHARED_CHILDREN};
use orlop_types::resources::PLUGINS;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// One plugin's children with foreign fields.
#[derive(Default)]
struct Affected {
    resources: BTreeSet<String>,
    children: Vec<String>,
}

pub(super) async fn settings(client: &dyn ApiClient) -> Result<Vec<Setting>, ApiError> {
    let mut by_plugin = BTreeMap::new();
    for resource in &EXCLUSIVE_BY_DEFAULT {
        let objects = Api::dynamic(client, resource, "").list().await?;
        for child in &objects {
            add(&mut by_plugin, resource, child);
        }
    }

    let mut settings = Vec::new();
    for (name, affected) in by_plugin {
        // An annotation that exists, even an empty one, is the operator's decision.
        let plugin = Api::dynamic(client, &PLUGINS, "").get_opt(&name).await?;
        if plugin.is_some_and(|plugin| plugin.annotation(SHARED_CHILDREN).is_none()) {
            settings.push(setting(name, affected));
        }
    }
    Ok(settings)
}

fn add(by_plugin: &mut BTreeMap<String, Affected>, resource: &Gvr, child: &Object) {
    for user in foreign_fields::plugins_of(child) {
        let plugin = user.replacen(PLUGIN_PREFIX, "", 1);
        let fields = foreign_fields::find(&child.to_value(), &user, &plugin);
        if fields.is_empty() {
            continue;
        }

        let path = format!("{}/{}", child.namespace(), child.name());
        let affected = by_plugin.entry(plugin).or_default();
        affected.resources.insert(resource.group_resource());
        affected.children.push(format!(
            "{} {} ({})",
            resource.resource,
            path.trim_start_matches('/'),
            foreign_fields::describe(&fields)
        ));
    }
}

fn setting(plugin: String, Affected { resources, children }: Affected) -> Setting {
    let resources = Vec::from_iter(resources).join(",");
    Setting {
        description: format!(
            "plugin {plugin} gets the annotation {SHARED_CHILDREN}={resources}, because other clients have added fields \
             to its children: {}.\n  To have those fields removed, run `kubectl annotate plugin {plugin} --overwrite \
             {SHARED_CHILDREN}=`",
            children.join("; ")
        ),
        resource: &PLUGINS,
        namespace: String::new(),
        name: plugin,
        patch: json!({"metadata": {"annotations": {SHARED_CHILDREN: resources}}}),
    }
}
