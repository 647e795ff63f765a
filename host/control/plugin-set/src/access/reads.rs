//! Checks that a user plugin may read the resources that it declares.

use super::{Access, grants, shown};
use crate::discovery::Discovery;
use crate::object::StageError;
use orlop_apimachinery::{Gvr, UserInfo};
use orlop_plugin::Manifest;
use orlop_plugin::manifest::Permission;
use std::collections::BTreeSet;

/// The revision to check.
pub struct Reader<'a> {
    pub object: &'a str,
    pub manifest: &'a Manifest,
    pub grants: &'a [Permission],
    pub namespaces: Option<&'a BTreeSet<String>>,
}

/// Where a plugin lacks a permission.
#[derive(Debug)]
pub enum Denied {
    /// Where `spec.grants` would apply.
    Grantable,
    /// The plugin is confined, and the resource is cluster-scoped.
    ClusterScoped,
}

impl Denied {
    /// Returns the end of the error message.
    pub(crate) fn advice(&self, object: &str, gvr: &Gvr) -> String {
        match self {
            Self::Grantable => format!(
                "; grant that in spec.grants ({{apiGroups: [\"{}\"], resources: [{}], verbs: [list, watch]}}), with a \
                 ClusterRoleBinding, or with `orlop plugin grant {object}`",
                gvr.group, gvr.resource
            ),
            Self::ClusterScoped => {
                "; with spec.namespaces, a cluster-scoped resource needs a ClusterRoleBinding".to_owned()
            }
        }
    }
}

impl Reader<'_> {
    pub async fn check(&self, access: &dyn Access, discovery: &Discovery) -> Result<(), StageError> {
        let mut unknown = None;
        for gvr in shown(self.manifest)? {
            let is_confinable = self.is_confinable(&gvr, discovery);
            for verb in ["list", "watch"] {
                let denied = self.denial(access, verb, &gvr, is_confinable == Some(true)).await;
                let Some(denied) = denied.map_err(|error| StageError::Review(Box::new(error)))? else {
                    continue;
                };

                let gvr = Box::new(gvr.clone());
                if is_confinable.is_some() {
                    return Err(StageError::Forbidden { object: self.object.to_owned(), verb, gvr, denied });
                }
                // This does not stop a running revision, so it must not hide a denial.
                unknown = Some(StageError::UnknownScope(gvr));
            }
        }
        unknown.map_or(Ok(()), Err)
    }

    /// Whether the plugin sees only the objects of its namespaces, or `None` if the resource's scope is unknown.
    fn is_confinable(&self, gvr: &Gvr, discovery: &Discovery) -> Option<bool> {
        if self.namespaces.is_none() || gvr.resource == "*" {
            return Some(false);
        }
        if super::is_namespaces(&gvr.group, &gvr.resource) {
            return Some(true);
        }
        discovery
            .is_namespaced(gvr)
            .or_else(|| super::defines_namespaced(self.manifest, &gvr.group, &gvr.resource))
    }

    async fn denial(
        &self,
        access: &dyn Access,
        verb: &str,
        gvr: &Gvr,
        is_confinable: bool,
    ) -> Result<Option<Denied>, orlop_client::ApiError> {
        let user = UserInfo::plugin(self.object);
        let is_grantable = self.namespaces.is_none() || is_confinable;
        let is_granted = is_grantable
            && grants(self.grants).iter().any(|grant| grant.allows(verb, &gvr.group, &gvr.resource, ""));

        // RoleBindings do not count. Deleting one, or its namespace, would stop the plugin in all other namespaces.
        if is_granted || access.allows(&user, verb, gvr, "").await? {
            return Ok(None);
        }
        Ok(Some(if is_grantable { Denied::Grantable } else { Denied::ClusterScoped }))
    }
}
