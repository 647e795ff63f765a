//! Watches the resources that a plugin audits, as far as it is entitled to read them.

use super::{AuditedResource, Auditor, report};
use crate::table::{Table, TableFactory};
use orlop_apimachinery::{Gvr, Object, UserInfo};
use orlop_client::ApiError;
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::access::{self, Access};
use orlop_plugin_set::audit::VERBS;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

const LIST_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Targets {
    plugin: Arc<ActivePlugin>,
    access: Arc<dyn Access>,
    tables: TableFactory,
    watched: Vec<Target>,
    gap: Option<String>,
}

struct Target {
    resource: Arc<AuditedResource>,
    table: Table,
}

/// An object to check.
pub(super) struct Subject {
    pub(super) resource: Arc<AuditedResource>,
    pub(super) object: Arc<Object>,
}

impl Targets {
    pub(super) const fn new(
        plugin: Arc<ActivePlugin>,
        access: Arc<dyn Access>,
        tables: TableFactory,
    ) -> Self {
        Self { plugin, access, tables, watched: Vec::new(), gap: None }
    }

    /// Why some objects are missing or outdated.
    pub(super) fn gap(&self) -> Option<&str> {
        self.gap.as_deref()
    }

    /// Follows the served resources and the plugin's permissions. Returns whether the resources or the gap changed.
    pub(super) async fn update(&mut self, auditor: &Auditor) -> Result<bool, ApiError> {
        let mut readable = Vec::new();
        let mut forbidden = Vec::new();
        for resource in auditor.resources().await? {
            if self.may_read(&resource.api.gvr).await? {
                readable.push(resource);
            } else {
                forbidden.push(resource.api.gvr.group_resource());
            }
        }

        let mut gaps = Vec::new();
        if !forbidden.is_empty() {
            gaps.push(format!(
                "the plugin lacks permissions; run `orlop plugin grant {}` to let it list and watch {}",
                self.plugin.object,
                forbidden.join(", ")
            ));
        } else if readable.is_empty() {
            gaps.push("no rule of the plugin matches the creation or update of a stored resource".to_owned());
        }

        let has_changed = self.watch(readable);
        for Target { table, .. } in &self.watched {
            match tokio::time::timeout(LIST_TIMEOUT, table.refresh("", Instant::now())).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => gaps.push(error.to_string()),
                Err(_) => gaps.push(format!("timed out listing {}", table.gvr().group_resource())),
            }
        }

        let gap = (!gaps.is_empty()).then(|| report::abbreviated(&gaps.join("; ")));
        Ok(std::mem::replace(&mut self.gap, gap) != self.gap || has_changed)
    }

    /// Watches exactly these resources, and returns whether that is a change.
    fn watch(&mut self, mut resources: Vec<AuditedResource>) -> bool {
        let before = self.watched.len();
        self.watched.retain(|target| resources.contains(&target.resource));
        resources.retain(|resource| self.watched.iter().all(|target| *target.resource != *resource));
        let has_changed = self.watched.len() != before || !resources.is_empty();

        for resource in resources {
            let table = self.tables.for_resource(&resource.api.gvr, "");
            self.watched.push(Target { resource: Arc::new(resource), table });
        }
        has_changed
    }

    async fn may_read(&self, gvr: &Gvr) -> Result<bool, ApiError> {
        let user = UserInfo::plugin(&self.plugin.object);
        let grants = access::grants(&self.plugin.grants);
        let everywhere = BTreeSet::from([String::new()]);

        for verb in VERBS {
            if self.plugin.builtin
                || grants.iter().any(|grant| grant.allows(verb, &gvr.group, &gvr.resource, ""))
            {
                continue;
            }
            for namespace in self.plugin.namespaces().unwrap_or(&everywhere) {
                if !self.access.allows(&user, verb, gvr, namespace).await? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Returns the namespaces whose objects were found, changed or deleted since the previous call.
    pub(super) fn take_changed_namespaces(&self) -> BTreeSet<String> {
        self.watched.iter().flat_map(|target| target.table.lock().take_changed_namespaces()).collect()
    }

    /// Returns the objects of a namespace, or the cluster-scoped ones if it is empty.
    pub(super) fn subjects(&self, namespace: &str) -> Vec<Subject> {
        let targets =
            self.watched.iter().filter(|target| target.resource.api.namespaced != namespace.is_empty());
        let subjects = targets.flat_map(|target| {
            let objects = target.table.lock().objects(namespace);
            objects.into_iter().map(|object| Subject { resource: target.resource.clone(), object })
        });
        subjects.collect()
    }
}
