//! Decides which roles a plugin may bind. A manifest can name roles, but only the operator can allow all of them.

use crate::Progress;
use crate::permissions::{format_rule, is_delegation, split};
use anyhow::{Result, ensure};
use orlop_plugin::manifest::Permission;
use orlop_plugin_set::access;

const RBAC: &str = "rbac.authorization.k8s.io";
const ROLES: [&str; 2] = ["clusterroles", "roles"];
/// What `*` stands for, without `bind` and `escalate`.
const ORDINARY_VERBS: [&str; 8] =
    ["get", "list", "watch", "create", "update", "patch", "delete", "deletecollection"];

/// The roles that the operator lets a plugin bind.
#[derive(Clone, Debug, Default)]
pub struct BindOptions {
    pub bind: Vec<Role>,
    pub bind_any_role: bool,
}

/// A Role or a ClusterRole.
#[derive(Clone, Debug)]
pub struct Role {
    resource: &'static str,
    name: String,
}

/// Parses `clusterrole/NAME` or `role/NAME`.
pub fn parse_role(text: &str) -> Result<Role, &'static str> {
    let (kind, name) = text.split_once('/').unwrap_or_default();
    let resource = ROLES.into_iter().find(|plural| plural.trim_end_matches('s').eq_ignore_ascii_case(kind));
    match resource {
        Some(resource) if !name.is_empty() && name != "*" => Ok(Role { resource, name: name.to_owned() }),
        _ => Err("expected clusterrole/NAME or role/NAME"),
    }
}

impl BindOptions {
    pub(crate) const fn is_set(&self) -> bool {
        self.bind_any_role || !self.bind.is_empty()
    }

    /// Returns the plugin's grants without that for any role, if `--bind` replaces such a grant.
    pub(crate) fn narrow(&self, granted: &[Permission]) -> Option<Vec<Permission>> {
        let is_replaced = !self.bind.is_empty() && granted.iter().any(covers_any_role);
        is_replaced.then(|| without_any_role(granted.to_vec()))
    }

    /// Returns the part of the requested rules to grant.
    pub(crate) fn select(&self, requested: Vec<Permission>) -> Result<Vec<Permission>> {
        if self.bind_any_role {
            ensure!(
                requested.iter().any(covers_any_role),
                "--bind-any-role: the plugin does not request that"
            );
            return Ok(requested);
        }

        let mut named = Vec::new();
        for Role { resource, name } in &self.bind {
            ensure!(
                access::grants_for(&requested, "", name)
                    .iter()
                    .any(|it| it.allows("bind", RBAC, resource, "")),
                "--bind: the plugin does not request to bind {resource} named {name:?}"
            );
            named.push(Permission {
                api_groups: vec![RBAC.to_owned()],
                resources: vec![(*resource).to_owned()],
                verbs: vec!["bind".to_owned()],
                resource_names: vec![name.clone()],
                ..Permission::default()
            });
        }
        Ok([without_any_role(requested), named].concat())
    }

    /// Notes how to name roles, if the plugin would otherwise have none that it may bind.
    pub(crate) fn note_omission(
        &self,
        requested: &[Permission],
        granted: &[Permission],
        progress: &dyn Progress,
    ) {
        let binds = |rule: &Permission| rule.verbs.iter().any(|verb| verb == "bind") || covers_any_role(rule);
        let omitted: Vec<_> =
            requested.iter().filter(|rule| covers_any_role(rule)).map(format_rule).collect();

        if !self.is_set() && !omitted.is_empty() && !granted.iter().any(binds) {
            progress.note(&format!(
                "no role may be bound yet, because the plugin names none ({}); name them in its `binds` or with \
                 --bind clusterrole/NAME, or pass --bind-any-role",
                omitted.join("; ")
            ));
        }
    }
}

/// Whether a rule allows `bind` or `escalate` without naming the roles.
pub(crate) fn covers_any_role(rule: &Permission) -> bool {
    access::grants_for(std::slice::from_ref(rule), &rule.namespace, "").iter().any(|grant| {
        ROLES.iter().any(|roles| ["bind", "escalate"].iter().any(|verb| grant.allows(verb, RBAC, roles, "")))
    })
}

/// Removes `bind` and `escalate` from the rules that do not name their roles.
pub(crate) fn without_any_role(rules: Vec<Permission>) -> Vec<Permission> {
    let (wide, mut kept): (Vec<_>, Vec<_>) = rules.into_iter().partition(covers_any_role);

    for mut rule in split(&wide) {
        if covers_any_role(&rule) {
            if rule.verbs.iter().any(|verb| verb == "*") {
                rule.verbs = ORDINARY_VERBS.map(str::to_owned).into();
            }
            rule.verbs.retain(|verb| !is_delegation(verb));
        }
        if !rule.verbs.is_empty() {
            kept.push(rule);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn granted(flags: &BindOptions, requested: &Value) -> Result<Vec<String>> {
        let rules = flags.select(serde_json::from_value(requested.clone())?)?;
        Ok(rules.iter().map(|rule| format_rule(rule).replace(&format!(".{RBAC}"), "")).collect())
    }

    fn bind(role: &str) -> BindOptions {
        BindOptions { bind: vec![parse_role(role).unwrap()], bind_any_role: false }
    }

    #[test]
    fn only_the_operator_can_allow_any_role() {
        let unnamed =
            json!([{"apiGroups": [RBAC], "resources": ["roles"], "verbs": ["bind", "create", "escalate"]}]);
        let any = BindOptions { bind: Vec::new(), bind_any_role: true };

        assert_eq!(granted(&BindOptions::default(), &unnamed).unwrap(), ["create roles"]);
        assert_eq!(granted(&bind("role/a"), &unnamed).unwrap(), ["create roles", "bind roles named a"]);
        assert_eq!(granted(&any, &unnamed).unwrap(), ["bind, create, escalate roles"]);
        assert!(granted(&bind("clusterrole/a"), &unnamed).is_err());
        assert!(granted(&any, &json!([])).is_err());
    }

    #[test]
    fn the_roles_that_a_manifest_names_are_granted_and_no_others() {
        let named =
            json!([{"apiGroups": [RBAC], "resources": ["roles"], "verbs": ["bind"], "resourceNames": ["a"]}]);
        assert_eq!(granted(&BindOptions::default(), &named).unwrap(), ["bind roles named a"]);
        assert!(granted(&bind("role/b"), &named).is_err());
    }

    #[test]
    fn a_wildcard_does_not_include_bind() {
        let all = json!([{"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]}]);
        assert_eq!(
            granted(&BindOptions::default(), &all).unwrap(),
            [format!("{} *.*", ORDINARY_VERBS.join(", "))]
        );
    }

    #[test]
    fn a_role_needs_a_kind_and_a_name() {
        for text in ["view", "clusterrole/", "clusterrole/*", "user/a"] {
            assert!(parse_role(text).is_err(), "{text}");
        }
    }
}
