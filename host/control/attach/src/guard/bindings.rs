//! Checks that the author of a Plugin holds the roles that are already bound to the plugin's user and groups.
//!
//! Bindings are listed for each write. Such writes are rare, and a cache could miss a new binding.

use super::author::ReviewedAuthor;
use super::unchecked;
use crate::identity::grants_group;
use orlop_apimachinery::json::{list, text};
use orlop_apimachinery::{Gvr, Object, Status, UserInfo};
use orlop_auth::authz::{GROUP, Rule};
use orlop_client::{ListOptions, ResourceRef};
use serde_json::Value;

/// `confined` is the Plugin's `spec.namespaces`.
pub(super) async fn check(author: &ReviewedAuthor<'_>, confined: Option<&[&str]>) -> Result<(), Status> {
    let mut plugin = UserInfo::plugin(&author.request.name);
    plugin.groups.retain(|group| !author.request.user.in_group(group));
    let grants_group = grants_group(&author.request.name);

    for (kind, resource) in [("ClusterRoleBinding", "clusterrolebindings"), ("RoleBinding", "rolebindings")] {
        let bindings = author.client.list(&Gvr::new(GROUP, "v1", resource), &ListOptions::default()).await;
        for binding in bindings.map_err(unchecked)?.items {
            // A confined plugin is in its grants group only for requests in its namespaces.
            let namespace = binding.namespace();
            let has_grants = namespace.is_empty() || confined.is_none_or(|all| all.contains(&namespace));
            let is_plugin = |subject: &Value| match (text(&subject["kind"]), text(&subject["name"])) {
                ("User", name) => name == plugin.name,
                ("Group", name) => plugin.in_group(name) || has_grants && name == grants_group,
                _ => false,
            };

            if list(&binding.value_at("subjects")).iter().any(is_plugin) {
                check_role(author, kind, &binding).await?;
            }
        }
    }
    Ok(())
}

async fn check_role(author: &ReviewedAuthor<'_>, kind: &str, binding: &Object) -> Result<(), Status> {
    let role = binding.value_at("roleRef");
    let (gvr, namespace) = match text(&role["kind"]) {
        "Role" => (Gvr::new(GROUP, "v1", "roles"), binding.namespace()),
        _ => (Gvr::new(GROUP, "v1", "clusterroles"), ""),
    };
    let key = format!("{}/{}", binding.namespace(), binding.name());
    let reason = format!("the {kind} {} applies to the plugin", key.trim_start_matches('/'));

    let role = match author.client.get(ResourceRef::new(&gvr, namespace, text(&role["name"]))).await {
        Err(error) if error.is_not_found() => {
            return Err(
                author.needs_administrator(&format!("write it while {reason} and its role is missing"))
            );
        }
        role => role.map_err(unchecked)?,
    };

    let rules: Option<Vec<Rule>> = serde_json::from_value(role.value_at("rules")).map_err(unchecked)?;
    author.require(&rules.unwrap_or_default(), binding.namespace(), &reason).await
}
