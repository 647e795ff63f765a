//! Keeps the privileged pods of operators running, now that tenants get the level `baseline`.
//!
//! Existing workloads record no tenant, so the built-in controllers still create their pods. A label is needed only
//! where a ServiceAccount creates such pods itself and counts as a tenant, or where their owner has no recorded author.

use super::{Setting, is_refusal};
use orlop_apimachinery::user::SERVICE_ACCOUNT_PREFIX;
use orlop_apimachinery::{Object, UserInfo};
use orlop_client::{Api, ApiClient, ApiError, WriteOptions};
use orlop_pod_security::{ENFORCE_LABEL, Level, WORKLOADS, checks};
use orlop_types::authorization::v1::SubjectAccessReview;
use orlop_types::core::v1::{Namespace, Pod};
use orlop_types::kind;
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::prelude::*;
use orlop_types::rbac::v1::{RoleBinding, Subject};
use orlop_types::resources::{NAMESPACES, PODS};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A namespace without a level, that has a pod which tenants can no longer create.
#[derive(Debug)]
pub struct Affected {
    pub namespace: String,
    /// One of those pods.
    pub pod: Arc<Object>,
    /// What that pod violates.
    pub reasons: String,
    /// The level that allows all of those pods.
    pub level: Level,
    /// The kind of an owner of those pods for which the API server records no author.
    unrecorded_owner: Option<String>,
}

/// A pod with its whole spec, for a faithful copy.
#[derive(Deserialize)]
struct PodCopy {
    metadata: ObjectMeta,
    spec: Map<String, Value>,
}

kind!(PodCopy, PODS);

/// Returns the namespaces without a level that have pods which the default for tenants forbids.
///
/// # Errors
/// If the cluster cannot be read.
pub async fn affected(client: &dyn ApiClient) -> Result<Vec<Affected>, ApiError> {
    let mut found = Vec::new();
    for namespace in Api::<Namespace>::all(client).undecoded().list().await? {
        if namespace.name() == "kube-system" || namespace.label(ENFORCE_LABEL).is_some() {
            continue;
        }

        let pods = Api::<Pod>::namespaced(client, namespace.name()).undecoded().list().await?;
        let forbidden = pods.into_iter().filter_map(|pod| {
            let value = pod.to_unmanaged_value();
            let violations = checks::evaluate_for_tenant(&value);
            let reasons = (!violations.is_empty()).then(|| checks::reasons(&violations))?;
            let level = checks::level_allowing(&value);
            let unrecorded_owner = unrecorded_owner(&pod);
            Some(Affected { namespace: namespace.name().to_owned(), pod, reasons, level, unrecorded_owner })
        });
        found.extend(forbidden.min_by_key(|it| (it.level, it.unrecorded_owner.is_none())));
    }
    Ok(found)
}

fn unrecorded_owner(pod: &Object) -> Option<String> {
    let mut core = pod.meta().owner_references.iter().filter(|owner| &*owner.api_version == "v1");
    let owner =
        core.find(|owner| !matches!(&*owner.kind, "Namespace" | "Node" | "Pod" | "ReplicationController"))?;
    Some(owner.kind.to_string())
}

pub(super) async fn settings(client: &dyn ApiClient) -> Result<Vec<Setting>, ApiError> {
    let mut settings = Vec::new();
    for Affected { namespace, pod, reasons, level, unrecorded_owner } in affected(client).await? {
        let operator = unrecorded_owner.map(|kind| format!("the controller of a {kind}"));
        let Some(account) = untrusted_creator(client, &namespace).await?.or(operator) else { continue };

        // The label would override a stricter default that the operator has configured.
        if !is_admitted(client, &pod).await? {
            continue;
        }

        settings.push(Setting {
            description: format!(
                "namespace {namespace} gets the label {ENFORCE_LABEL}={level}, because {account} may have to create \
                 pods like {} ({reasons}).\n  Remove the label if it does not, and if tenants use the namespace",
                pod.name()
            ),
            resource: &NAMESPACES,
            namespace: String::new(),
            name: namespace,
            patch: json!({"metadata": {"labels": {ENFORCE_LABEL: level.to_string()}}}),
        });
    }
    Ok(settings)
}

/// Returns the namespace and name of a ServiceAccount that a subject of a RoleBinding in `namespace` includes.
fn account_of(subject: &Subject, namespace: &str) -> Option<(String, String)> {
    let name = subject.name.as_str();
    let (home, name) = match subject.kind.as_str() {
        "ServiceAccount" => (subject.namespace.as_deref().unwrap_or(namespace), name),
        "Group" if name == "system:serviceaccounts" => (namespace, "default"),
        "Group" => (name.strip_prefix("system:serviceaccounts:")?, "default"),
        _ => name.strip_prefix(SERVICE_ACCOUNT_PREFIX)?.split_once(':')?,
    };
    Some((home.to_owned(), name.to_owned()))
}

/// Returns a ServiceAccount that can create pods or workloads in the namespace, but not in `kube-system`.
async fn untrusted_creator(client: &dyn ApiClient, namespace: &str) -> Result<Option<String>, ApiError> {
    let mut accounts = BTreeSet::new();
    for binding in Api::<RoleBinding>::namespaced(client, namespace).list().await? {
        accounts
            .extend(binding.subjects.iter().flatten().filter_map(|subject| account_of(subject, namespace)));
    }

    for (home, name) in accounts {
        let account = UserInfo::service_account(&home, &name, "");
        if runs_pods(client, &account, namespace).await?
            && !runs_pods(client, &account, "kube-system").await?
        {
            return Ok(Some(account.name));
        }
    }
    Ok(None)
}

async fn runs_pods(client: &dyn ApiClient, user: &UserInfo, namespace: &str) -> Result<bool, ApiError> {
    for (group, resource) in WORKLOADS {
        let attributes =
            json!({"verb": "create", "group": group, "resource": resource, "namespace": namespace});
        let review = json!({
            "apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview",
            "spec": {"user": user.name, "groups": user.groups, "resourceAttributes": attributes},
        });

        if Api::<SubjectAccessReview>::all(client).review(&review).await?.status().allowed {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether PodSecurity lets an administrator create a copy of the pod today. A full quota, for example, does not count.
async fn is_admitted(client: &dyn ApiClient, pod: &Object) -> Result<bool, ApiError> {
    let PodCopy { metadata, mut spec } = PodCopy::decode(pod)?;
    spec.remove("ephemeralContainers");
    let metadata = json!({"generateName": "migration-", "labels": metadata.labels});
    let copy = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});

    let dry_run = WriteOptions { dry_run: true, ..WriteOptions::default() };
    match Api::<Pod>::namespaced(client, pod.namespace()).with_options(&dry_run).create(&copy).await {
        Ok(_) => Ok(true),
        Err(error) if is_refusal(&error) => Ok(!error.to_string().contains("violates PodSecurity")),
        Err(error) => Err(error),
    }
}
