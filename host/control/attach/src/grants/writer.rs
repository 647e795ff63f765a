//! Writes the RBAC objects of a plugin.
//!
//! Invariant: an object that no Plugin of this name owns is never changed, deleted or bound.

use super::GrantsError;
use super::roles::{PluginRoles, SECRETS_NAMESPACE};
use super::rules::{MAX_ACTIONS, Rules};
use crate::identity::finalizers_group;
use crate::installation::NAME;
use crate::rbac::{Content, RbacObject};
use orlop_apimachinery::{Gvr, Object, Reason};
use orlop_client::{Api, ApiClient, ApiError, DeleteOptions, DynamicApi, ListOptions};
use orlop_plugin::manifest::Permission;
use orlop_types::DecodeError;
use orlop_types::meta::v1::OwnerReference;
use orlop_types::prelude::*;
use orlop_types::rbac::v1::{ClusterRole, Role};
use orlop_types::resources::{CLUSTER_ROLE_BINDINGS, CLUSTER_ROLES, PLUGINS, ROLE_BINDINGS, ROLES};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) static RESOURCES: [&Gvr; 4] = [&CLUSTER_ROLE_BINDINGS, &ROLE_BINDINGS, &CLUSTER_ROLES, &ROLES];

/// The label of the objects, whose value is [`NAME`].
pub(crate) const MANAGED_BY: &str = "app.kubernetes.io/managed-by";

/// The replicas and a command may all write the same objects.
const MAX_ATTEMPTS: usize = 20;

/// What happens to the rules of a ClusterRole that the given revisions do not need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtherRules {
    /// Other revisions may be in use.
    Keep,
    Remove,
}

/// The result of [`Writer::write`].
#[derive(Debug, Default)]
pub struct Changes {
    /// A line for each changed object.
    pub written: Vec<String>,
    /// The failures in single namespaces, which must not affect the others.
    pub skipped: Vec<GrantsError>,
}

/// Writes for one Plugin.
pub struct Writer<'a> {
    pub client: &'a dyn ApiClient,
    pub host_user: &'a str,
    pub plugin: &'a Object,
    pub other_rules: OtherRules,
}

/// Identifies an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ObjectId {
    pub(crate) gvr: Gvr,
    pub(crate) namespace: String,
    pub(crate) name: String,
}

impl ObjectId {
    pub(crate) fn new(gvr: &Gvr, namespace: &str, name: &str) -> Self {
        Self { gvr: gvr.clone(), namespace: namespace.to_owned(), name: name.to_owned() }
    }

    pub(crate) fn api<'a>(&'a self, client: &'a dyn ApiClient) -> DynamicApi<'a> {
        Api::dynamic(client, &self.gvr, &self.namespace).with_field_manager(NAME)
    }

    fn error(&self, source: ApiError) -> GrantsError {
        GrantsError::Write { object: self.to_string(), source: Box::new(source) }
    }
}

impl std::fmt::Display for ObjectId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.gvr.resource, self.name)?;
        if !self.namespace.is_empty() {
            write!(f, " in {}", self.namespace)?;
        }
        Ok(())
    }
}

/// Returns the UID of the Plugin for which an RBAC object was written.
pub(crate) fn owner(object: &Object) -> Option<&str> {
    let plugin = ["orlop:plugin:", "orlop:host:", "orlop:finalizers:", "orlop:reads:"]
        .iter()
        .find_map(|prefix| object.name().strip_prefix(prefix))?;
    let mut owners = object.meta().owner_references.iter();
    let owner = owners.find(|it| {
        *it.api_version == PLUGINS.api_version() && &*it.kind == "Plugin" && &*it.name == plugin
    })?;
    Some(&owner.uid)
}

impl Writer<'_> {
    /// Creates, updates and deletes objects until they match `roles`.
    ///
    /// # Errors
    /// See [`GrantsError`].
    pub async fn write(&self, roles: &PluginRoles) -> Result<Changes, GrantsError> {
        let mut changes = Changes::default();
        for _ in 1..MAX_ATTEMPTS {
            match self.write_once(roles.clone(), &mut changes).await {
                Err(error) if is_race(&error) => changes.skipped.clear(),
                result => return result.map(|()| changes),
            }
        }
        self.write_once(roles.clone(), &mut changes).await.map(|()| changes)
    }

    async fn write_once(&self, mut roles: PluginRoles, changes: &mut Changes) -> Result<(), GrantsError> {
        let mut existing = self.read(&roles).await?;
        let reads_role = roles.reads_role();
        if self.other_rules == OtherRules::Keep {
            self.keep_rules(&existing, "", &roles.plugin_role(), &mut roles.plugin)?;
            self.keep_rules(&existing, "", &roles.host_role(), &mut roles.host)?;
            self.keep_rules(&existing, "", &finalizers_group(&roles.name), &mut roles.finalizing)?;
            for (namespace, rules) in &mut roles.reads {
                self.keep_rules(&existing, namespace, &reads_role, rules)?;
            }
            existing.retain(|id, _| id.name != reads_role || roles.reads.contains_key(&id.namespace));
        }

        for wanted in roles.rbac_objects(self.host_user) {
            let id = ObjectId::new(wanted.resource, wanted.metadata.namespace(), wanted.metadata.name());
            match self.put(&id, wanted, existing.remove(&id)).await {
                Ok(change) => changes.written.extend(change.map(|change| format!("{id} {change}"))),
                Err(error)
                    if (id.gvr.resource == "rolebindings" || id.name == reads_role) && !is_race(&error) =>
                {
                    changes.skipped.push(error)
                }
                Err(error) => return Err(error),
            }
        }

        for (id, object) in &existing {
            if owner(object).is_some() {
                self.delete(id, object).await?;
                changes.written.push(format!("{id} deleted"));
            }
        }
        Ok(())
    }

    async fn read(&self, roles: &PluginRoles) -> Result<BTreeMap<ObjectId, Arc<Object>>, GrantsError> {
        let mut found = BTreeMap::new();
        for (name, namespace) in [
            (roles.plugin_role(), ""),
            (finalizers_group(&roles.name), ""),
            (roles.reads_role(), ""),
            (roles.host_role(), SECRETS_NAMESPACE),
        ] {
            for gvr in RESOURCES {
                let namespace = if gvr.resource.starts_with("cluster") { "" } else { namespace };
                let options = ListOptions::fields(format!("metadata.name={name}"));

                let list = Api::dynamic(self.client, gvr, namespace).list_matching(&options).await;
                let list = list.map_err(|error| ObjectId::new(gvr, namespace, &name).error(error))?;
                found.extend(list.into_iter().map(|it| (ObjectId::new(gvr, it.namespace(), &name), it)));
            }
        }
        Ok(found)
    }

    fn keep_rules(
        &self,
        existing: &BTreeMap<ObjectId, Arc<Object>>,
        namespace: &str,
        name: &str,
        rules: &mut Rules,
    ) -> Result<(), GrantsError> {
        let id = ObjectId::new(if namespace.is_empty() { &CLUSTER_ROLES } else { &ROLES }, namespace, name);
        if let Some(role) = existing.get(&id).filter(|role| owner(role) == Some(self.plugin.uid())) {
            rules.add_rules(&permissions(role).map_err(|error| id.error(error.into()))?);
        }
        if rules.0.len() > MAX_ACTIONS { Err(GrantsError::TooMany) } else { Ok(()) }
    }

    /// Returns the word for the change, if there is one.
    async fn put(
        &self,
        id: &ObjectId,
        mut wanted: RbacObject,
        existing: Option<Arc<Object>>,
    ) -> Result<Option<&'static str>, GrantsError> {
        wanted.metadata.labels = Some([(MANAGED_BY.to_owned(), NAME.to_owned())].into());
        wanted.metadata.owner_references = Some(vec![OwnerReference {
            api_version: PLUGINS.api_version(),
            kind: "Plugin".to_owned(),
            name: self.plugin.name().to_owned(),
            uid: self.plugin.uid().to_owned(),
            ..OwnerReference::default()
        }]);

        if let Some(existing) = existing {
            let uid = owner(&existing).ok_or_else(|| GrantsError::Foreign(id.to_string()))?;
            if uid == self.plugin.uid() {
                if existing.parse::<Content>().is_ok_and(|content| content == wanted.content) {
                    return Ok(None);
                }

                // Other labels are dropped, because they could aggregate the new rules into another role.
                wanted.metadata.resource_version = Some(existing.meta().resource_version.to_string());
                let updated = id.api(self.client).replace(&id.name, &wanted).await;
                return updated.map(|_| Some("configured")).map_err(|error| id.error(error));
            }

            // It belongs to a deleted Plugin, and the garbage collector may be about to delete it.
            self.delete(id, &existing).await?;
        }

        let created = id.api(self.client).create(&wanted).await;
        created.map(|_| Some("created")).map_err(|error| id.error(error))
    }

    async fn delete(&self, id: &ObjectId, object: &Object) -> Result<(), GrantsError> {
        let deleted = id.api(self.client).delete_with(&id.name, &DeleteOptions::if_uid(object.uid())).await;
        deleted.map(drop).map_err(|error| id.error(error))
    }
}

/// Returns the rules of a Role or a ClusterRole.
fn permissions(role: &Object) -> Result<Vec<Permission>, DecodeError> {
    let rules = if role.namespace().is_empty() {
        ClusterRole::decode(role)?.rules
    } else {
        Role::decode(role)?.rules
    };
    let permissions = rules.into_iter().flatten().map(|rule| Permission {
        api_groups: rule.api_groups.unwrap_or_default(),
        resources: rule.resources.unwrap_or_default(),
        verbs: rule.verbs,
        resource_names: rule.resource_names.unwrap_or_default(),
        namespace: String::new(),
    });
    Ok(permissions.collect())
}

fn is_race(error: &GrantsError) -> bool {
    matches!(error, GrantsError::Write { source, .. } if source.is_conflict() || source.is(Reason::AlreadyExists))
}
