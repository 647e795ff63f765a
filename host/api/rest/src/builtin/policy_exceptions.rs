//! Lets only those who could change a policy grant an exception from it.
//!
//! A plugin is checked like any other user, so a grant to write PolicyExceptions is not enough for it either.

use super::plugin_grants::{Author, PluginWrite};
use orlop_apimachinery::json::{list, text};
use orlop_apimachinery::{Gvr, Status};
use orlop_auth::authz::Attributes;
use orlop_types::resources::PLUGINS;
use serde_json::Value;
use std::collections::BTreeSet;

/// The creation or update of a `PolicyException`.
#[derive(Clone, Copy)]
pub struct ExceptionWrite<'a> {
    pub author: &'a dyn Author,
    pub gvr: &'a Gvr,
    pub name: &'a str,
    pub new: &'a Value,
    pub old: Option<&'a Value>,
}

impl<'a> ExceptionWrite<'a> {
    /// Returns the names of the Plugins whose exceptions change. Garbage collection changes only the metadata.
    #[must_use]
    pub fn policies(&self) -> BTreeSet<&'a str> {
        if self.old.is_some_and(|old| old["spec"] == self.new["spec"]) {
            return BTreeSet::new();
        }

        let versions = self.old.into_iter().chain([self.new]);
        versions.flat_map(|version| list(&version["spec"]["policies"])).map(text).collect()
    }

    /// Rejects the write unless its author could change each of the [`Self::policies`].
    ///
    /// # Errors
    /// 403 with the missing permissions.
    pub async fn check(&self) -> Result<(), Status> {
        for policy in self.policies() {
            self.check_policy(policy).await?;
        }
        Ok(())
    }

    /// Checks that the author could change one policy, and returns its Plugin if that exists.
    ///
    /// # Errors
    /// 403 with the missing permissions.
    pub async fn check_policy(&self, policy: &str) -> Result<Option<Value>, Status> {
        if !self.may("update", policy).await? && !self.may("patch", policy).await? {
            let why = format!(
                "an exception from the policy {policy:?} needs the permission to update or patch that Plugin"
            );
            return Err(Status::forbidden(self.gvr, self.name, &why));
        }

        // Even disabling a plugin needs the permissions that it is granted.
        let Some(plugin) = self.author.plugin(policy).await? else { return Ok(None) };
        let change =
            PluginWrite { author: self.author, gvr: &PLUGINS, name: policy, new: &plugin, old: None };
        change.check_grants().await.map_err(|mut status| {
            status.message = format!(
                "{}\nAn exception needs the permissions to change the Plugin {policy}.",
                status.message
            );
            status
        })?;
        Ok(Some(plugin))
    }

    async fn may(&self, verb: &str, policy: &str) -> Result<bool, Status> {
        let Gvr { group, version, resource } = &PLUGINS;
        self.author
            .may(&Attributes { verb, group, version, resource, name: policy, ..Attributes::default() })
            .await
    }
}
