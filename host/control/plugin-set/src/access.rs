//! The identity and permissions of plugins.
//!
//! A user plugin acts as `system:plugin:<object>` in the groups `system:plugins` and `system:authenticated`. An action
//! is allowed only if the manifest requests it *and* `spec.grants` or an RBAC role grants it to that user. Watches and
//! lookups are checked during staging. Each write is checked by the host and again by the API server. With
//! `spec.namespaces`, permissions are needed, and grants apply, only in those namespaces.
//!
//! Built-in plugins and their manifests are part of the binary. For them, `spec.grants` defaults to the manifest's
//! permissions, and built-in controllers keep upstream's service accounts.

use super::discovery::Discovery;
use super::object::StageError;
use super::set::{ActivePlugin, PluginSets};
use async_trait::async_trait;
use orlop_apimachinery::user::{GROUP_PLUGINS, PLUGIN_PREFIX, SERVICE_ACCOUNT_PREFIX};
use orlop_apimachinery::{Gvr, UserInfo};
use orlop_client::ApiError;
use orlop_client::authorization::{Attributes, Authorizer, Decision};
use orlop_client::write::{Op, Write};
use orlop_controller_manager::{Declaration, Grant};
use orlop_plugin::manifest::Permission;
use orlop_plugin::{Kind, Manifest};
use orlop_types::resources::CUSTOM_RESOURCE_DEFINITIONS;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

mod denial;
mod reads;
mod requests;
mod review;

pub use denial::is_authorization_denial;
pub use reads::{Denied, Reader, Watched};
pub use requests::Requests;
pub use review::Reviews;

/// Returns the user with this name and its groups: plugin groups for `system:plugin:…` and service account groups for
/// `system:serviceaccount:…`. Other names are the host's own components.
#[must_use]
pub fn user_info(name: &str) -> UserInfo {
    if let Some(object) = name.strip_prefix(PLUGIN_PREFIX) {
        return UserInfo::plugin(object);
    }
    match name.strip_prefix(SERVICE_ACCOUNT_PREFIX).and_then(|rest| rest.split_once(':')) {
        Some((namespace, account)) => {
            // Only built-in controllers act as service accounts here; no token has this group.
            let mut user = UserInfo::service_account(namespace, account, "");
            user.groups.push("system:orlop:controllers".to_owned());
            user
        }
        None => UserInfo::master(name),
    }
}

/// Authorization decisions of the API server.
#[async_trait]
pub trait Access: Send + Sync + 'static {
    /// Whether `user` may `verb` objects of `gvr` in `namespace`, or in all namespaces if that is empty.
    async fn allows(&self, user: &UserInfo, verb: &str, gvr: &Gvr, namespace: &str)
    -> Result<bool, ApiError>;

    /// Like [`Self::allows`], for the objects with one name. An empty name stands for all.
    async fn allows_named(
        &self,
        user: &UserInfo,
        verb: &str,
        gvr: &Gvr,
        namespace: &str,
        _name: &str,
    ) -> Result<bool, ApiError> {
        self.allows(user, verb, gvr, namespace).await
    }
}

/// Allows nothing, so that only `spec.grants` apply.
pub struct GrantsOnly;

#[async_trait]
impl Access for GrantsOnly {
    async fn allows(&self, _user: &UserInfo, _verb: &str, _gvr: &Gvr, _: &str) -> Result<bool, ApiError> {
        Ok(false)
    }
}

/// Returns the permissions that are limited to neither a namespace nor names, as the controller manager's type.
pub fn grants(permissions: &[Permission]) -> Vec<Grant> {
    grants_for(permissions, "", "")
}

/// Returns the permissions that apply to an object. An empty `namespace` or `name` stands for all.
pub fn grants_for(permissions: &[Permission], namespace: &str, name: &str) -> Vec<Grant> {
    let grant = |p: &Permission| Grant {
        api_groups: p.api_groups.clone(),
        resources: p.resources.clone(),
        verbs: p.verbs.clone(),
    };
    permissions.iter().filter(|p| p.reaches(namespace, name)).map(grant).collect()
}

/// Returns the unlimited permissions that two lists have in common.
pub fn both(a: &[Permission], b: &[Permission]) -> Vec<Grant> {
    grants(&intersect(a, b))
}

/// Returns the part of the `requested` permissions that is `granted`.
fn intersect(requested: &[Permission], granted: &[Permission]) -> Vec<Permission> {
    fn common(a: &[String], b: &[String]) -> Vec<String> {
        let mut all = BTreeSet::new();
        for (x, y) in a.iter().flat_map(|x| b.iter().map(move |y| (x, y))) {
            let within = |wide: &String, narrow: &String| {
                wide == narrow
                    || (wide == "*")
                    || wide
                        .strip_prefix("*/")
                        .is_some_and(|sub| narrow.split_once('/').is_some_and(|(_, of)| of == sub))
            };
            if within(x, y) {
                all.insert(y.clone());
            } else if within(y, x) {
                all.insert(x.clone());
            }
        }
        all.into_iter().collect()
    }

    let pairs = requested.iter().flat_map(|x| granted.iter().map(move |y| (x, y)));
    let rules = pairs.filter_map(|(x, y)| {
        let mut resource_names = [x.resource_names.as_slice(), &y.resource_names].concat();
        let is_named = !resource_names.is_empty();
        resource_names.retain(|name| x.reaches(&x.namespace, name) && y.reaches(&y.namespace, name));
        resource_names.sort();
        resource_names.dedup();

        (!is_named || !resource_names.is_empty()).then(|| Permission {
            api_groups: common(&x.api_groups, &y.api_groups),
            resources: common(&x.resources, &y.resources),
            verbs: common(&x.verbs, &y.verbs),
            resource_names,
            namespace: y.namespace.clone(),
        })
    });
    rules.filter(|g| !g.api_groups.is_empty() && !g.resources.is_empty() && !g.verbs.is_empty()).collect()
}

/// Returns an error message if the manifest's permissions `asked` do not cover the write.
pub fn unrequested_write(asked: &[Grant], write: &Write) -> Option<String> {
    let (verb, gvr) = (write.op.verb(), write.gvr());
    let is_asked = |a: &Grant| a.allows(verb, &gvr.group, &gvr.resource, &write.subresource);
    if write.op == Op::Event || asked.iter().any(is_asked) {
        return None;
    }
    let mut resource = gvr.resource.to_string();
    if !write.subresource.is_empty() {
        resource = format!("{resource}/{}", write.subresource);
    }
    Some(format!(
        "the plugin tried to {verb} {resource} of API group \"{}\", which its manifest does not request in permissions",
        gvr.group
    ))
}

/// Like [`unrequested_write`], for the JSON writes that scheduler plugins return.
pub fn refused_write(asked: &[Grant], write: &[u8]) -> Option<String> {
    match serde_json::from_slice(write) {
        Ok(write) => unrequested_write(asked, &write)
            .or_else(|| crate::results::check_scheduler_write(&write).err().map(|error| error.to_string())),
        Err(error) => Some(format!("the plugin requested a malformed write: {error}")),
    }
}

/// Returns the resources that a plugin reads, according to its manifest.
fn shown(manifest: &Manifest) -> Result<BTreeSet<Watched>, StageError> {
    let mut all = BTreeSet::new();
    let mut add = |api_version: &str, resource: &str| {
        if resource.is_empty() {
            all.insert(Gvr::new("*", "*", "*"));
        } else {
            all.insert(Gvr::from_api_version(api_version, resource));
        }
    };
    match manifest.kind {
        Kind::Controller => {
            if let Some(section) = &manifest.controller {
                let declaration = Declaration::parse(&section.0)
                    .map_err(|e| orlop_plugin::PluginError::Incompatible { message: e.to_string() })?;
                all.extend(declaration.read_resources());
            }
        }
        Kind::Admission => {
            let section = manifest.admission.iter();
            section.flat_map(|s| &s.context).for_each(|c| add(&c.api_version, &c.resource));
        }
        Kind::Cloud | Kind::Planner => {}
        Kind::Scheduler => {
            let section = manifest.scheduler.iter();
            section.flat_map(|s| &s.watches).for_each(|w| add(&w.api_version, &w.resource));
        }
    }

    let reads = manifest.queries.iter().flat_map(|queries| &queries.reads).map(|read| Watched {
        gvr: Gvr::from_api_version(&read.api_version, &read.resource),
        namespace: read.namespace.clone(),
        name: read.name.clone(),
    });
    let reads: Vec<_> = reads.filter(|read| !all.contains(&read.gvr)).collect();
    Ok(all.into_iter().map(Watched::all).chain(reads).collect())
}

/// Returns all permissions that a plugin needs, for its declared reads and its requested writes.
#[must_use]
pub fn needs(manifest: &Manifest) -> Vec<Permission> {
    let crds = (!manifest.custom_resource_definitions.is_empty()).then(crd_permission);
    shown(manifest)
        .into_iter()
        .flatten()
        .map(|watched| watched.permission())
        .chain(manifest.permissions.iter().cloned())
        .chain(crds)
        .collect()
}

/// Returns the permission with which the host installs the CRDs of a module.
#[must_use]
pub fn crd_permission() -> Permission {
    Permission {
        api_groups: vec![CUSTOM_RESOURCE_DEFINITIONS.group.to_string()],
        resources: vec![CUSTOM_RESOURCE_DEFINITIONS.resource.to_string()],
        verbs: vec!["create".to_owned(), "update".to_owned()],
        ..Permission::default()
    }
}

/// Whether the host may `verb` CRDs for a plugin. Of a confined plugin's grants, the API server checks only those that
/// name the group of CRDs in the whole cluster, so `*` does not count.
pub(crate) async fn may_install_crds(
    access: &dyn Access,
    plugin: &ActivePlugin,
    verb: &str,
) -> Result<bool, ApiError> {
    let is_granted = grants(&plugin.grants).iter().any(|grant| {
        let is_cluster_wide = plugin.namespaces().is_none()
            || grant.api_groups.iter().any(|group| **group == *CUSTOM_RESOURCE_DEFINITIONS.group);
        is_cluster_wide
            && grant.allows(
                verb,
                &CUSTOM_RESOURCE_DEFINITIONS.group,
                &CUSTOM_RESOURCE_DEFINITIONS.resource,
                "",
            )
    });
    Ok(is_granted
        || access.allows(&UserInfo::plugin(&plugin.object), verb, &CUSTOM_RESOURCE_DEFINITIONS, "").await?)
}

/// Whether this is the resource of Namespaces, of which a confined plugin can read its own.
#[must_use]
pub fn is_namespaces(group: &str, resource: &str) -> bool {
    group.is_empty() && resource == "namespaces"
}

/// Whether a resource is namespaced, if the module has its CRD.
fn defines_namespaced(manifest: &Manifest, group: &str, resource: &str) -> Option<bool> {
    let name = format!("{resource}.{group}");
    let crd = crate::crds::declared(manifest).find(|crd| crd.name == name)?;
    Some(crd.is_namespaced)
}

/// Whether a grant covers a request that the host makes for a plugin. It deletes a collection by listing it and deleting
/// each object.
fn authorizes(grant: &Grant, verb: &str, group: &str, resource: &str, subresource: &str) -> bool {
    grant.allows(verb, group, resource, subresource)
        || matches!(verb, "list" | "delete") && grant.allows("deletecollection", group, resource, subresource)
}

/// Authorizes running user plugins according to their `spec.grants`.
pub struct PluginAuthorizer {
    sets: PluginSets,
    discovery: Arc<Discovery>,
}

impl PluginAuthorizer {
    pub const fn new(sets: PluginSets, discovery: Arc<Discovery>) -> Self {
        Self { sets, discovery }
    }

    /// Whether a request stays within the plugin's namespaces.
    fn is_in_scope(&self, plugin: &ActivePlugin, a: &Attributes<'_>) -> bool {
        let Some(namespaces) = plugin.namespaces() else { return true };
        if is_namespaces(a.group, a.resource) {
            return a.verb == "get" && namespaces.contains(a.name);
        }

        // The API server checks this in the namespace of the RoleBinding, even for a ClusterRole.
        if a.verb == "bind" {
            return namespaces.contains(a.namespace);
        }

        namespaces.contains(a.namespace) && self.is_namespaced(a)
    }

    /// An in-process request for a cluster-scoped resource can name a namespace too.
    fn is_namespaced(&self, a: &Attributes<'_>) -> bool {
        let api_version = format!("{}/{}", a.group, a.version);
        let gvr = Gvr::from_api_version(api_version.trim_start_matches('/'), a.resource);
        self.discovery.is_namespaced(&gvr) == Some(true)
    }

    fn given(&self, user: &UserInfo) -> Vec<Arc<ActivePlugin>> {
        let Some(object) = user.name.strip_prefix(PLUGIN_PREFIX).filter(|_| user.in_group(GROUP_PLUGINS))
        else {
            return Vec::new();
        };
        let set = self.sets.borrow();
        let candidate = set.candidates.get(object).map(|c| c.plugin.clone());
        set.plugins.get(object).cloned().into_iter().chain(candidate).collect()
    }
}

#[async_trait]
impl Authorizer for PluginAuthorizer {
    async fn authorize(&self, user: &UserInfo, a: &Attributes<'_>) -> Decision {
        let mut given = self.given(user);
        if given.is_empty() || a.resource.is_empty() {
            return Decision::NoOpinion(String::new());
        }
        let is_event = a.resource == "events" && ["create", "patch", "update"].contains(&a.verb);
        let namespace = if a.verb == "bind" || self.is_namespaced(a) { a.namespace } else { "" };
        let allows = |permissions: &[Permission]| {
            let grants = grants_for(permissions, namespace, a.name);
            grants.iter().any(|g| authorizes(g, a.verb, a.group, a.resource, a.subresource))
        };

        // Events about cluster-scoped objects, such as the plugin's own Namespaces, are stored in `default`.
        given.retain(|plugin| is_event && a.namespace == "default" || self.is_in_scope(plugin, a));
        if given.iter().any(|p| is_event || allows(&p.grants) && allows(&p.manifest().permissions)) {
            return Decision::Allow("spec.grants of the plugin".to_owned());
        }
        Decision::NoOpinion(String::new())
    }

    async fn rules(&self, user: &UserInfo, namespace: &str) -> (Vec<Value>, Vec<Value>, bool) {
        let mut given = self.given(user);
        given.retain(|plugin| plugin.namespaces().is_none_or(|namespaces| namespaces.contains(namespace)));
        let grants = given.iter().flat_map(|p| p.grants.clone());
        let grants = grants.filter(|p| p.namespace.is_empty() || p.namespace == namespace);
        let rules = grants.map(|p| json!(Permission { namespace: String::new(), ..p })).collect();
        (rules, Vec::new(), false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest() -> Manifest {
        let manifest = json!({
            "manifestVersion": 1, "name": "m", "kind": "admission", "world": "orlop:admission/admission@2.0.0",
            "admission": {
                "phases": ["validate"],
                "rules": [{ "operations": ["CREATE"], "apiGroups": [""], "resources": ["pods"] }],
                "context": [{ "name": "quotas", "apiVersion": "apps/v1", "resource": "deployments" }],
            },
        });
        Manifest::parse(manifest.to_string().as_bytes()).unwrap()
    }

    async fn check_reads(
        access: &dyn Access,
        object: &str,
        manifest: &Manifest,
        grants: &[Permission],
    ) -> Result<(), StageError> {
        Reader { object, manifest, grants, namespaces: None }.check(access, &Discovery::default()).await
    }

    fn permission(resource: &str, verbs: &[&str]) -> Permission {
        Permission {
            api_groups: vec!["apps".into()],
            resources: vec![resource.into()],
            verbs: verbs.iter().map(|v| (*v).to_owned()).collect(),
            ..Permission::default()
        }
    }

    #[tokio::test]
    async fn reading_a_resource_requires_a_grant() {
        let manifest = manifest();
        let none = check_reads(&GrantsOnly, "mine", &manifest, &[]).await.unwrap_err();
        assert_eq!(none.reason().as_str(), "Forbidden");
        let text = none.to_string();
        assert!(
            text.contains("deployments of API group \"apps\", which system:plugin:mine may not list"),
            "{text}"
        );
        let half = [permission("deployments", &["list"])];
        assert!(check_reads(&GrantsOnly, "mine", &manifest, &half).await.is_err());
        let whole = [permission("deployments", &["list", "watch"])];
        assert!(check_reads(&GrantsOnly, "mine", &manifest, &whole).await.is_ok());

        struct Role;
        #[async_trait]
        impl Access for Role {
            async fn allows(
                &self,
                user: &UserInfo,
                _verb: &str,
                gvr: &Gvr,
                _: &str,
            ) -> Result<bool, ApiError> {
                Ok(user.name == "system:plugin:mine"
                    && user.in_group("system:plugins")
                    && gvr.resource == "deployments")
            }
        }
        assert!(check_reads(&Role, "mine", &manifest, &[]).await.is_ok());
        assert!(check_reads(&Role, "other", &manifest, &[]).await.is_err());
    }

    #[test]
    fn a_grant_to_delete_a_collection_covers_the_requests_that_do_it() {
        let granted = grants(&[permission("deployments", &["deletecollection"])]);
        for (verb, expected) in [("list", true), ("delete", true), ("watch", false), ("patch", false)] {
            assert_eq!(authorizes(&granted[0], verb, "apps", "deployments", ""), expected, "{verb}");
        }
    }

    fn rule(groups: &[&str], resources: &[&str], verbs: &[&str]) -> Permission {
        let texts = |list: &[&str]| list.iter().map(|t| (*t).to_owned()).collect();
        Permission {
            api_groups: texts(groups),
            resources: texts(resources),
            verbs: texts(verbs),
            ..Permission::default()
        }
    }

    #[tokio::test]
    async fn a_limited_read_needs_a_grant_that_covers_it() {
        let manifest = json!({
            "manifestVersion": 1, "name": "m", "kind": "controller", "world": "orlop:handler/controller@1.0.0",
            "controller": { "name": "m", "start": ["tick"] },
            "queries": { "reads": [{ "apiVersion": "v1", "resource": "secrets", "namespace": "a", "name": "key" }] },
        });
        let manifest = Manifest::parse(manifest.to_string().as_bytes()).unwrap();
        let grant = |namespace: &str, name: Option<&str>| Permission {
            namespace: namespace.to_owned(),
            resource_names: Vec::from_iter(name.map(str::to_owned)),
            ..rule(&[""], &["secrets"], &["list", "watch"])
        };
        assert_eq!(needs(&manifest), [grant("a", Some("key"))]);

        for (grant, is_enough) in [
            (grant("a", Some("key")), true),
            (grant("a", None), true),
            (grant("", None), true),
            (grant("b", Some("key")), false),
            (grant("a", Some("other")), false),
        ] {
            let result = check_reads(&GrantsOnly, "m", &manifest, std::slice::from_ref(&grant)).await;
            assert_eq!(result.is_ok(), is_enough, "{grant:?}");
        }

        // A later revision that reads more cannot use the grant.
        let mut wider = manifest;
        wider.queries.as_mut().unwrap().reads[0].name.clear();
        assert!(check_reads(&GrantsOnly, "m", &wider, &[grant("a", Some("key"))]).await.is_err());
    }

    #[test]
    fn names_are_intersected() {
        let bind = |names: &[&str]| Permission {
            resource_names: names.iter().map(|name| (*name).to_owned()).collect(),
            ..rule(&["rbac.authorization.k8s.io"], &["clusterroles"], &["bind"])
        };

        assert_eq!(intersect(&[bind(&[])], &[bind(&["view"])]), [bind(&["view"])]);
        assert_eq!(intersect(&[bind(&["view"])], &[bind(&[])]), [bind(&["view"])]);
        assert_eq!(intersect(&[bind(&["view", "edit"])], &[bind(&["admin", "view"])]), [bind(&["view"])]);
        assert_eq!(intersect(&[bind(&["view"])], &[bind(&["edit"])]), []);
    }

    #[test]
    fn permissions_are_intersected() {
        let asked = [
            rule(&[""], &["pods", "pods/status", "secrets"], &["create", "delete", "patch"]),
            rule(&["apps"], &["*"], &["*"]),
        ];
        let given = [
            rule(&["*"], &["pods", "*/status"], &["create", "patch", "update"]),
            rule(&["apps"], &["deployments"], &["delete"]),
        ];
        let common = both(&asked, &given);
        let allows = |verb, group, resource, sub| common.iter().any(|g| g.allows(verb, group, resource, sub));
        assert!(allows("create", "", "pods", ""));
        assert!(allows("patch", "", "pods", "status"));
        assert!(allows("delete", "apps", "deployments", ""));
        assert!(
            allows("update", "apps", "pods", ""),
            "both allow it, though by different rules of the first list"
        );
        for (verb, group, resource, sub) in [
            ("delete", "", "pods", ""),
            ("update", "", "pods", ""),
            ("create", "", "secrets", ""),
            ("delete", "apps", "replicasets", ""),
            ("create", "batch", "pods", ""),
        ] {
            assert!(!allows(verb, group, resource, sub), "{verb} {group} {resource} {sub}");
        }
        assert!(both(&asked, &[]).is_empty());
        assert_eq!(both(&asked, &asked).iter().filter(|g| g.allows("create", "", "secrets", "")).count(), 1);
    }
}
