//! Checks that the author of a Plugin holds the roles that are already bound to the plugin's user and groups.
//!
//! Bindings are listed for each write. Such writes are rare, and a cache could miss a new binding.

use super::author::ReviewedAuthor;
use super::unchecked;
use crate::identity::grants_group;
use orlop_apimachinery::{Object, Status, UserInfo};
use orlop_auth::authz::Rule;
use orlop_client::Api;
use orlop_types::rbac::v1::{RoleRef, Subject};
use orlop_types::resources::{CLUSTER_ROLE_BINDINGS, CLUSTER_ROLES, ROLE_BINDINGS, ROLES};
use serde::Deserialize;

/// A RoleBinding or a ClusterRoleBinding.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Binding {
    role_ref: RoleRef,
    subjects: Option<Vec<Subject>>,
}

/// A Role or a ClusterRole, with its rules as the authorizer has them.
#[derive(Deserialize)]
struct Role {
    rules: Option<Vec<Rule>>,
}

/// `confined` is the Plugin's `spec.namespaces`.
pub(super) async fn check(author: &ReviewedAuthor<'_>, confined: Option<&[&str]>) -> Result<(), Status> {
    let mut plugin = UserInfo::plugin(&author.request.name);
    plugin.groups.retain(|group| !author.request.user.in_group(group));
    let grants_group = grants_group(&author.request.name);

    for (kind, resource) in [("ClusterRoleBinding", &CLUSTER_ROLE_BINDINGS), ("RoleBinding", &ROLE_BINDINGS)]
    {
        for binding in Api::dynamic(author.client, resource, "").list().await.map_err(unchecked)? {
            let Binding { role_ref, subjects } = binding.parse().map_err(unchecked)?;

            // A confined plugin is in its grants group only for requests in its namespaces.
            let namespace = binding.namespace();
            let has_grants = namespace.is_empty() || confined.is_none_or(|all| all.contains(&namespace));
            let is_plugin = |subject: &Subject| match (subject.kind.as_str(), subject.name.as_str()) {
                ("User", name) => name == plugin.name,
                ("Group", name) => plugin.in_group(name) || has_grants && name == grants_group,
                _ => false,
            };

            if subjects.iter().flatten().any(is_plugin) {
                check_role(author, kind, &binding, &role_ref).await?;
            }
        }
    }
    Ok(())
}

async fn check_role(
    author: &ReviewedAuthor<'_>,
    kind: &str,
    binding: &Object,
    role: &RoleRef,
) -> Result<(), Status> {
    let roles = match role.kind.as_str() {
        "Role" => Api::dynamic(author.client, &ROLES, binding.namespace()),
        _ => Api::dynamic(author.client, &CLUSTER_ROLES, ""),
    };
    let key = format!("{}/{}", binding.namespace(), binding.name());
    let reason = format!("the {kind} {} applies to the plugin", key.trim_start_matches('/'));

    let Some(role) = roles.get_opt(&role.name).await.map_err(unchecked)? else {
        return Err(author.needs_administrator(&format!("write it while {reason} and its role is missing")));
    };
    let Role { rules } = role.parse().map_err(unchecked)?;
    author.require(&rules.unwrap_or_default(), binding.namespace(), &reason).await
}
