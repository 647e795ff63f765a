//! Checks manifests against policies, by creating them in an empty cluster that has only those policies.
//!
//! The caller starts the [`Cluster`]. [`definitions`] makes it serve the kinds of the manifests, [`policies`] installs the
//! policies, and this module submits the objects one after the other. No controller runs.
//!
//! Invariant: a manifest cannot change how the others are checked, and cannot make the cluster open a connection.

mod definitions;
mod policies;
mod references;
mod report;

use crate::Environment;
use crate::directory::PolicyObjects;
use anyhow::{Context, Result};
use definitions::Resources;
use orlop_apimachinery::patch::{merge_diff, merge_patch};
use orlop_apimachinery::{Gvr, Reason};
use orlop_client::admission::Admission;
use orlop_client::{ApiClient, ApiError, DynamicApi, Patch, WriteOptions};
use orlop_plugin_tools::manifests::Document;
use orlop_types::resources::{CUSTOM_RESOURCE_DEFINITIONS, NAMESPACES, SERVICE_ACCOUNTS};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub use report::{Finding, Outcome, Violation};

const FIELD_MANAGER: &str = "orlop-check";

/// An empty cluster.
pub struct Cluster<'a> {
    /// The client whose requests pass admission.
    pub user: &'a dyn ApiClient,
    /// A client whose requests bypass the admission plugins.
    pub setup: &'a dyn ApiClient,
    /// The admission plugins.
    pub plugins: &'a dyn Admission,
    /// Returns the warnings for `user` since the previous call.
    pub take_warnings: &'a (dyn Fn() -> Vec<String> + Sync),
}

/// When an object is created. Admission of an object may look up those of earlier stages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Namespace,
    /// Classes, accounts and settings.
    Reference,
    /// Services, custom resources, and everything else that a policy for pods may ask for.
    Other,
    Workload,
}

impl Stage {
    fn of(document: &Document) -> Self {
        match (&*document.gvk.group, &*document.gvk.kind) {
            ("", "Namespace") => Self::Namespace,
            ("", "ServiceAccount" | "LimitRange" | "ConfigMap" | "Secret" | "Node" | "PersistentVolume")
            | ("rbac.authorization.k8s.io", "Role" | "ClusterRole") => Self::Reference,
            ("", "Pod" | "ReplicationController") | ("apps" | "batch", _) => Self::Workload,
            (_, kind) if kind.ends_with("Class") => Self::Reference,
            _ => Self::Other,
        }
    }
}

/// Whether an object is admitted without being stored. Webhooks and aggregated APIs would need servers, and a quota its
/// controller. The other kinds would add policies, or weaken those of the directory.
fn is_dry_run(gvr: &Gvr) -> bool {
    match &*gvr.group {
        "admissionregistration.k8s.io" | "apiregistration.k8s.io" => true,
        "orlop.dev" => gvr.resource.starts_with("plugin") || gvr.resource == "policyexceptions",
        "" => gvr.resource == "resourcequotas",
        _ => false,
    }
}

/// Returns the result for each document, in their order. `namespace` is that of the objects that specify none.
///
/// # Errors
/// If a policy cannot run.
pub async fn run(
    environment: &Environment,
    cluster: &Cluster<'_>,
    policies: &PolicyObjects,
    documents: &[Document],
    namespace: &str,
) -> Result<Vec<Finding>> {
    let policies = policies::prepare(environment, cluster.setup, policies).await?;
    let manifests: Vec<_> = policies.iter().map(|policy| &policy.manifest).collect();
    let resources = Resources::define(cluster.setup, &manifests, documents).await?;
    policies::install(environment, cluster.setup, &policies).await?;

    let mut stages: BTreeMap<Stage, Vec<(usize, &Document)>> =
        BTreeMap::from([(Stage::Namespace, Vec::new())]);
    for (index, document) in documents.iter().enumerate() {
        stages.entry(Stage::of(document)).or_default().push((index, document));
    }

    let mut check = Check { cluster, resources, namespace, applied: BTreeMap::new() };
    let mut findings = BTreeMap::new();
    for (stage, members) in stages {
        for (index, document) in members {
            findings.insert(index, check.submit(document).await);
        }
        if stage == Stage::Namespace {
            check.complete_namespaces(documents).await;
        }
        cluster.plugins.refresh_context().await.context("cannot show the objects to the policies")?;
    }
    Ok(findings.into_values().collect())
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ObjectKey {
    group_resource: String,
    namespace: String,
    name: String,
}

struct Check<'a> {
    cluster: &'a Cluster<'a>,
    resources: Resources,
    namespace: &'a str,
    /// The manifests of the objects that have been stored.
    applied: BTreeMap<ObjectKey, Value>,
}

impl Check<'_> {
    async fn submit(&mut self, document: &Document) -> Finding {
        let gvr = match self.resources.find(&document.gvk) {
            Ok(resource) => resource.gvr.clone(),
            Err(reason) => return Finding::unchecked(document, reason),
        };
        let namespace = self.namespace_of(document);
        references::create(self.cluster.setup, document, &namespace).await;
        let result = self.apply(&gvr, &namespace, document).await;

        // The objects in a denied Namespace, and those that need its labels, are still checked.
        if result.is_err() && gvr == NAMESPACES {
            let namespaces = DynamicApi::dynamic(self.cluster.setup, &NAMESPACES, "");
            let _ = namespaces.create(&body(document, "")).await;
        }

        let mut finding = Finding::new(document, namespace, result, &(self.cluster.take_warnings)());
        finding.notes.extend(self.resources.note(&document.gvk));
        finding
    }

    /// Returns the empty string for an object that is not known to be namespaced.
    fn namespace_of(&self, document: &Document) -> String {
        let is_namespaced = self.resources.find(&document.gvk).is_ok_and(|resource| resource.namespaced);
        match document.namespace() {
            _ if !is_namespaced => String::new(),
            "" => self.namespace.to_owned(),
            own => own.to_owned(),
        }
    }

    /// Creates an object or, as `kubectl apply` does, patches it with the changes since its previous manifest.
    async fn apply(&mut self, gvr: &Gvr, namespace: &str, document: &Document) -> Result<(), ApiError> {
        let options = WriteOptions {
            field_manager: FIELD_MANAGER.to_owned(),
            dry_run: is_dry_run(gvr),
            strict: true,
            ..WriteOptions::default()
        };
        let api = DynamicApi::dynamic(self.cluster.user, gvr, namespace).with_options(&options);
        let name = document.name();
        let body = body(document, namespace);

        // A CRD had to be stored before the policies were loaded. Admission comes before this conflict.
        if *gvr == CUSTOM_RESOURCE_DEFINITIONS {
            return match api.create(&body).await {
                Err(error) if !error.is(Reason::AlreadyExists) => Err(error),
                _ => Ok(()),
            };
        }

        let key = ObjectKey {
            group_resource: gvr.group_resource(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        };
        if name.is_empty() || api.get_opt(name).await?.is_none() {
            api.create(&body).await?;
        } else {
            let patch = self.applied.get(&key).map_or_else(|| body.clone(), |old| merge_diff(old, &body));
            api.patch(name, Patch::merge(patch)).await?;
        }

        if !options.dry_run {
            self.applied.insert(key, body);
        }
        Ok(())
    }

    /// Creates the Namespaces that the manifests lack, and the ServiceAccount that a controller would add to each.
    async fn complete_namespaces(&self, documents: &[Document]) {
        let names: BTreeSet<String> = documents.iter().map(|document| self.namespace_of(document)).collect();

        // An object that exists is kept. If a name is invalid, the objects in that namespace report it.
        for name in names.iter().filter(|name| !name.is_empty()) {
            let namespace = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name } });
            let _ = DynamicApi::dynamic(self.cluster.setup, &NAMESPACES, "").create(&namespace).await;

            let account =
                json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": { "name": "default" } });
            let _ = DynamicApi::dynamic(self.cluster.setup, &SERVICE_ACCOUNTS, name).create(&account).await;
        }
    }
}

/// Returns an object for a request, without the fields that only another cluster could know.
fn body(document: &Document, namespace: &str) -> Value {
    let namespace = (!namespace.is_empty()).then_some(namespace);
    let metadata =
        json!({ "namespace": namespace, "resourceVersion": null, "uid": null, "managedFields": null });

    let mut body = document.value.clone();
    merge_patch(&mut body, &json!({ "metadata": metadata }));
    body
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_types::resources::{PLUGINS, PODS, POLICY_EXCEPTIONS, VALIDATING_WEBHOOK_CONFIGURATIONS};

    #[test]
    fn objects_follow_those_that_admission_looks_up() {
        let stages = [
            ("v1", "Namespace"),
            ("scheduling.k8s.io/v1", "PriorityClass"),
            ("v1", "Service"),
            ("v1", "Pod"),
        ]
        .map(|(api_version, kind)| {
            let text = json!({ "apiVersion": api_version, "kind": kind, "metadata": { "name": "a" } });
            Stage::of(&orlop_plugin_tools::manifests::parse("f", text.to_string().as_bytes()).unwrap()[0])
        });

        assert!(stages.is_sorted_by(|a, b| a < b), "{stages:?}");
    }

    #[test]
    fn a_manifest_does_not_configure_admission() {
        assert!(
            [&PLUGINS, &POLICY_EXCEPTIONS, &VALIDATING_WEBHOOK_CONFIGURATIONS].into_iter().all(is_dry_run)
        );
        assert!(!is_dry_run(&PODS));
    }
}
