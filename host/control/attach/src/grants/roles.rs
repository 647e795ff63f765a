//! Computes the RBAC objects of a plugin. Pure.

use super::GrantsError;
use super::rules::{MAX_ACTIONS, Rules};
use crate::identity::{finalizers_group, grants_group};
use crate::rbac::RbacObject;
use orlop_apimachinery::UserInfo;
use orlop_apimachinery::user::GROUP_PLUGINS;
use orlop_plugin::{Kind, Manifest};
use orlop_plugin_api::Namespaces;
use orlop_plugin_manager::finalizers;
use orlop_plugin_set::access::{Requests, Watched, grants};
use orlop_plugin_set::crds;
use orlop_plugin_set::object::PluginSpec;
use orlop_types::resources::CUSTOM_RESOURCE_DEFINITIONS;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const GROUP: &str = "rbac.authorization.k8s.io";
pub(super) const SECRETS_NAMESPACE: &str = "kube-system";

const READ: &[&str] = &["get", "list", "watch"];

/// The permissions that some revisions of a plugin need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct PluginRoles {
    pub(super) name: String,
    pub(super) namespaces: Option<BTreeSet<String>>,
    /// For the plugin's group.
    pub(super) plugin: Rules,
    /// For the [`finalizers_group`] of a confined plugin, in all namespaces.
    pub(super) finalizing: Rules,
    /// For the host, which cannot run the plugin without them.
    pub(super) host: Rules,
    /// Like `host`, for the reads that are limited to a namespace.
    pub(super) reads: BTreeMap<String, Rules>,
    /// For the host's work on CRDs, audits, endpoints and finalizers, whose failures have their own place in the status.
    pub(super) optional: Rules,
    /// For the host, in [`SECRETS_NAMESPACE`].
    pub(super) secrets: Rules,
}

impl PluginRoles {
    /// Starts with the namespaces and endpoints of the current spec, which apply to all revisions.
    #[must_use]
    pub fn new(name: &str, current: &PluginSpec) -> Self {
        let mut roles =
            Self { name: name.to_owned(), namespaces: current.namespaces.clone(), ..Self::default() };
        for endpoint in &current.endpoints {
            if !endpoint.secret_name.is_empty() {
                roles.secrets.add(&["get"], "", "secrets", Some(&endpoint.secret_name));
            }
            for service in endpoint.services() {
                roles.optional.add(&["get"], "", "services", Some(&service));
            }
        }
        roles
    }

    /// Adds what a revision of a custom plugin needs.
    ///
    /// # Errors
    /// [`GrantsError::TooMany`]
    pub fn add(&mut self, manifest: &Manifest, spec: &PluginSpec) -> Result<(), GrantsError> {
        let requests = Requests::new(manifest, spec);
        for Watched { gvr, namespace, name } in &requests.reads {
            let rules = match namespace.as_str() {
                "" => &mut self.host,
                _ if self.namespaces.as_ref().is_some_and(|allowed| !allowed.contains(namespace)) => continue,
                _ => self.reads.entry(namespace.clone()).or_default(),
            };
            rules.add(READ, &gvr.group, &gvr.resource, Some(name.as_str()).filter(|name| !name.is_empty()));
        }

        let is_scheduler_client = manifest
            .scheduler
            .as_ref()
            .is_some_and(|section| !section.watches.is_empty() || !manifest.permissions.is_empty());
        if is_scheduler_client {
            // A spec that confines it is refused, and this revision keeps running.
            self.namespaces = None;
        }
        if is_scheduler_client || manifest.kind == Kind::Controller {
            self.plugin.add_rules(&requests.granted);
            self.plugin.add(&["create", "patch", "update"], "", "events", None);

            self.host.add(&["impersonate"], "", "users", Some(&UserInfo::plugin(&self.name).name));
            self.host.add(&["impersonate"], "", "groups", Some(GROUP_PLUGINS));
            self.host.add(&["impersonate"], "", "groups", Some(&grants_group(&self.name)));
        }

        if self.namespaces.is_some() && !requests.finalizing.is_empty() {
            self.finalizing.add_rules(&requests.finalizing);
            self.optional.add(&["impersonate"], "", "groups", Some(&finalizers_group(&self.name)));
            self.optional.add(&["get"], "", "namespaces", None);
        }

        // The host removes a stranded finalizer itself, because the revision that was allowed to is gone.
        let finalizing = grants(&requests.finalizing);
        for finalizer in finalizers::declared(manifest, &Namespaces::default()) {
            if finalizing.iter().any(|grant| grant.allows("patch", &finalizer.group, &finalizer.resource, ""))
            {
                self.optional.add(&["patch"], &finalizer.group, &finalizer.resource, None);
            }
        }

        for crd in crds::declared(manifest) {
            self.add_crd(&crd.name);
        }
        if let Some(mut audited) = requests.audit {
            for rule in &mut audited {
                rule.verbs.push("get".to_owned());
            }
            self.optional.add_rules(&audited);

            for reports in ["policyreports", "clusterpolicyreports"] {
                self.optional.add(
                    &[READ, &["create", "update", "delete"]].concat(),
                    "wgpolicyk8s.io",
                    reports,
                    None,
                );
                self.add_crd(&format!("{reports}.wgpolicyk8s.io"));
            }
        }

        if self.plugin.0.len() + self.host.0.len() + self.optional.0.len() > MAX_ACTIONS {
            return Err(GrantsError::TooMany);
        }
        Ok(())
    }

    fn add_crd(&mut self, name: &str) {
        self.optional.add(
            &["create", "patch", "update"],
            &CUSTOM_RESOURCE_DEFINITIONS.group,
            &CUSTOM_RESOURCE_DEFINITIONS.resource,
            Some(name),
        );
    }

    /// Whether the plugin needs no RBAC objects.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.reads.is_empty()
            && [&self.plugin, &self.host, &self.optional, &self.secrets]
                .iter()
                .all(|rules| rules.0.is_empty())
    }

    pub(super) fn plugin_role(&self) -> String {
        format!("orlop:plugin:{}", self.name)
    }

    pub(super) fn host_role(&self) -> String {
        format!("orlop:host:{}", self.name)
    }

    pub(super) fn reads_role(&self) -> String {
        format!("orlop:reads:{}", self.name)
    }

    /// The namespaces in which the plugin's role is bound. An empty name is the whole cluster.
    pub(super) fn scopes(&self) -> Vec<&str> {
        self.namespaces.as_ref().map_or_else(|| vec![""], |all| all.iter().map(String::as_str).collect())
    }

    /// Returns the objects, each role before its bindings. Those that let the host start a new plugin are last.
    #[must_use]
    pub fn objects(&self, host_user: &str) -> Vec<Value> {
        self.rbac_objects(host_user).iter().map(|object| json!(object)).collect()
    }

    pub(super) fn rbac_objects(&self, host_user: &str) -> Vec<RbacObject> {
        let group = |name: &str| json!({ "apiGroup": GROUP, "kind": "Group", "name": name });
        let finalizers = finalizers_group(&self.name);
        let user = json!({ "apiGroup": GROUP, "kind": "User", "name": host_user });
        let host = Rules(&self.host.0 | &self.optional.0);
        let reads = self.reads.iter().flat_map(|(namespace, rules)| {
            bound_role(&self.reads_role(), namespace, rules, &user, &[namespace])
        });

        [
            bound_role(
                &self.plugin_role(),
                "",
                &self.plugin,
                &group(&grants_group(&self.name)),
                &self.scopes(),
            ),
            bound_role(&finalizers, "", &self.finalizing, &group(&finalizers), &[""]),
            bound_role(&self.host_role(), SECRETS_NAMESPACE, &self.secrets, &user, &[SECRETS_NAMESPACE]),
            reads.collect(),
            bound_role(&self.host_role(), "", &host, &user, &[""]),
        ]
        .concat()
    }
}

fn bound_role(
    name: &str,
    namespace: &str,
    rules: &Rules,
    subject: &Value,
    scopes: &[&str],
) -> Vec<RbacObject> {
    if rules.0.is_empty() {
        return Vec::new();
    }

    let role = RbacObject::role(namespace, name, rules.to_value());
    let bindings = scopes.iter().map(|namespace| role.binding(namespace, subject));
    std::iter::once(role.clone()).chain(bindings).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::json::text;

    fn objects(spec: Value) -> Vec<Value> {
        let manifest = json!({
            "manifestVersion": 1, "name": "m", "kind": "controller", "world": "orlop:controller/controller@1.0.0",
            "permissions": [{ "apiGroups": [""], "resources": ["pods"], "verbs": ["deletecollection"] }],
            "controller": {
                "name": "m",
                "watches": [{ "apiVersion": "v1", "resource": "configmaps", "keys": [{ "by": "self" }] }],
            },
        });
        let spec = serde_json::from_value(spec).unwrap();

        let mut roles = PluginRoles::new("m", &spec);
        roles.add(&Manifest::parse(manifest.to_string().as_bytes()).unwrap(), &spec).unwrap();
        roles.objects("host")
    }

    #[test]
    fn a_role_has_only_what_is_both_requested_and_granted() {
        assert!(!json!(objects(json!({}))).to_string().contains("pods"));

        let all = objects(json!({ "grants": [{ "apiGroups": ["*"], "resources": ["*"], "verbs": ["*"] }] }));
        assert_eq!(all[0]["rules"][1]["verbs"], json!(["delete", "deletecollection", "list"]));
        assert!(!json!(all).to_string().contains('*'));
    }

    #[test]
    fn a_confined_plugin_is_bound_only_in_its_namespaces() {
        let all = objects(json!({ "namespaces": ["a", "b"] }));

        let bindings = all.iter().filter(|object| object["subjects"][0]["name"] == "orlop:grants:m");
        assert_eq!(bindings.map(|it| text(&it["metadata"]["namespace"])).collect::<Vec<_>>(), ["a", "b"]);
    }
}
