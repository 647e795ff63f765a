//! The guard's webhook entry, and the ValidatingAdmissionPolicy that denies the same writes while that entry is missing.
//!
//! kube-apiserver runs mutating webhooks, policies and validating webhooks in turn, and their configuration can change
//! in between. So the guard is in both phases, and the policy requires the mutating entry, which is added last. If that
//! is just being removed, it has already checked the write. If it was just added, the validating entry will.
//!
//! The policy's parameter is the mutating configuration itself, so kube-apiserver reads both from one informer. That
//! informer always runs. For other built-in kinds, it stops for good when the last binding is deleted
//! (kubernetes/kubernetes#130887).
//!
//! A missing parameter denies a request before the policy's conditions can exempt administrators. The binding therefore
//! refers to the configuration only while that exists.

use super::GROUP;
use crate::crds;
use crate::installation::{Installation, NAME};
use crate::webhook::{notify_changes, stored};
use orlop_apimachinery::{ErrorChain, Gvr, Object};
use orlop_client::{Api, ApiClient, ApiError, Patch, WriteOptions};
use orlop_types::admissionregistration::v1::{ParamRef, ValidatingAdmissionPolicyBinding};
use orlop_types::resources::{
    CUSTOM_RESOURCE_DEFINITIONS, MUTATING_WEBHOOK_CONFIGURATIONS, VALIDATING_ADMISSION_POLICIES,
    VALIDATING_ADMISSION_POLICY_BINDINGS,
};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

const WEBHOOK: &str = "guard.orlop.dev";
const DENIAL: &str =
    "only a cluster administrator may write this object while Orlop's webhook is not configured";

/// How often kube-apiserver reloads its policies.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
const LOAD_TIMEOUT: Duration = Duration::from_secs(30);
const RESYNC: Duration = Duration::from_secs(30);

/// Why the guard is not in effect.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    /// Retryable, unless a permission is missing.
    #[error("cannot install the ValidatingAdmissionPolicy {NAME} and its binding")]
    Api(#[source] ApiError),
    #[error(
        "the API server does not enforce the ValidatingAdmissionPolicy {NAME}; enable its admission plugin \
         ValidatingAdmissionPolicy"
    )]
    NotEnforced,
}

/// Returns the guard's entry in both webhook configurations.
pub(crate) fn webhook(installation: &Installation, client_config: &Value) -> Value {
    let conditions = exemptions(installation)
        .map(|(name, exempt)| json!({ "name": name, "expression": format!("!({exempt})") }));
    json!({
        "name": WEBHOOK,
        "clientConfig": client_config,
        "admissionReviewVersions": ["v1"],
        "failurePolicy": "Fail",
        "sideEffects": "NoneOnDryRun",
        "timeoutSeconds": 15,
        "rules": [guarded_writes()],
        "matchConditions": conditions,
    })
}

/// Whether a webhook configuration has the guard's entry.
pub(crate) fn is_in(configuration: &Object) -> bool {
    stored::entries(configuration).iter().any(|entry| entry.name == WEBHOOK)
}

fn guarded_writes() -> Value {
    let plurals = crds::NAMES.iter().filter_map(|name| name.split('.').next());
    let resources: Vec<_> =
        plurals.flat_map(|plural| [plural.to_owned(), format!("{plural}/status")]).collect();
    json!({ "operations": ["CREATE", "UPDATE"], "apiGroups": [GROUP], "apiVersions": ["*"], "resources": resources })
}

/// Returns named CEL expressions for the writes that are not checked. The cost limit allows two authorizer checks in each.
fn exemptions(installation: &Installation) -> [(&'static str, String); 3] {
    // The policy outlives the installation, after which somebody else could create a ServiceAccount of that name.
    let host = format!(
        "request.userInfo.username == {} && authorizer.group('{}').resource('{}').name('{NAME}').check('patch').allowed()",
        json!(installation.user),
        VALIDATING_ADMISSION_POLICIES.group,
        VALIDATING_ADMISSION_POLICIES.resource,
    );
    let administrator = "authorizer.group('*').resource('*').check('*').allowed()";

    // It removes finalizers and owner references. An annotation can hold the module.
    let garbage_collector = "request.userInfo.username in \
        ['system:serviceaccount:kube-system:generic-garbage-collector', 'system:kube-controller-manager'] \
        && request.operation == 'UPDATE' && !has(request.subResource) \
        && object.?spec == oldObject.?spec \
        && object.metadata.?annotations == oldObject.metadata.?annotations";

    [
        ("exclude-orlop", host),
        ("exclude-administrators", administrator.to_owned()),
        ("exclude-garbage-collector", garbage_collector.to_owned()),
    ]
}

fn policy_spec(installation: &Installation) -> Value {
    // The policy also denies a dry run that creates the CRD, which shows that it is loaded before Plugins can exist.
    let probe = json!({
        "operations": ["CREATE"], "apiGroups": [CUSTOM_RESOURCE_DEFINITIONS.group], "apiVersions": ["*"], "resources": [CUSTOM_RESOURCE_DEFINITIONS.resource],
        "resourceNames": [crds::PLUGINS],
    });
    let is_guarded = format!("request.resource.group == '{GROUP}'");
    let conditions = exemptions(installation).map(|(name, exempt)| {
        json!({ "name": name, "expression": format!("{is_guarded} ? !({exempt}) : request.dryRun") })
    });
    let has_webhook = format!(
        "{is_guarded} && params != null && has(params.webhooks) \
         && params.webhooks.exists(w, w.name == '{WEBHOOK}' && w.failurePolicy == 'Fail')"
    );

    json!({
        "failurePolicy": "Fail",
        "paramKind": { "apiVersion": MUTATING_WEBHOOK_CONFIGURATIONS.api_version(), "kind": "MutatingWebhookConfiguration" },
        "matchConstraints": { "resourceRules": [guarded_writes(), probe] },
        "matchConditions": conditions,
        "validations": [{ "expression": has_webhook, "message": DENIAL, "reason": "Forbidden" }],
    })
}

/// Applies the policy and its binding. If the CRDs do not exist yet, it waits until the policy is enforced.
///
/// # Errors
/// See [`InstallError`].
pub async fn install(client: &dyn ApiClient, installation: &Installation) -> Result<(), InstallError> {
    let failed = |error: ApiError| {
        if error.is_not_found() { InstallError::NotEnforced } else { InstallError::Api(error) }
    };

    let has_crds = exists(client, &CUSTOM_RESOURCE_DEFINITIONS, crds::PLUGINS).await.map_err(failed)?;
    let objects = [
        (&VALIDATING_ADMISSION_POLICIES, "ValidatingAdmissionPolicy", policy_spec(installation)),
        (
            &VALIDATING_ADMISSION_POLICY_BINDINGS,
            "ValidatingAdmissionPolicyBinding",
            json!({ "policyName": NAME, "validationActions": ["Deny"] }),
        ),
    ];
    for (gvr, kind, spec) in objects {
        if has_crds && !exists(client, gvr, NAME).await.map_err(failed)? {
            tracing::warn!(
                gvk = kind,
                name = NAME,
                "a part of the guard was missing; review the existing Plugins"
            );
        }

        let object = json!({ "apiVersion": gvr.api_version(), "kind": kind, "metadata": { "name": NAME }, "spec": spec });
        Api::dynamic(client, gvr, "").with_field_manager(NAME).apply(NAME, &object).await.map_err(failed)?;
    }

    let has_configuration = installation.endpoint.is_some()
        && exists(client, &MUTATING_WEBHOOK_CONFIGURATIONS, NAME).await.map_err(failed)?;
    set_parameter(client, has_configuration).await.map_err(failed)?;
    if has_crds {
        return Ok(());
    }

    let deadline = Instant::now() + LOAD_TIMEOUT;
    while !is_enforced(client).await.map_err(failed)? {
        if Instant::now() > deadline {
            return Err(InstallError::NotEnforced);
        }
        tokio::time::sleep(RELOAD_INTERVAL / 2).await;
    }

    // The other API servers cannot be asked.
    tokio::time::sleep(RELOAD_INTERVAL).await;
    Ok(())
}

async fn is_enforced(client: &dyn ApiClient) -> Result<bool, ApiError> {
    let crd = json!(crds::definition(crds::PLUGINS));
    let dry_run = WriteOptions { field_manager: NAME.to_owned(), dry_run: true, ..WriteOptions::default() };
    match Api::dynamic(client, &CUSTOM_RESOURCE_DEFINITIONS, "")
        .with_options(&dry_run)
        .apply(crds::PLUGINS, &crd)
        .await
    {
        Err(error) if error.to_string().contains(DENIAL) => Ok(true),
        // The previous binding is still loaded.
        Err(error) if error.to_string().contains("failed to configure") => Ok(false),
        Err(error) => Err(error),
        // Another replica may have seen the denial and created the CRD.
        Ok(_) => exists(client, &CUSTOM_RESOURCE_DEFINITIONS, crds::PLUGINS).await,
    }
}

/// Updates the binding whenever the webhook configuration is created or deleted, until it is dropped.
pub async fn maintain(client: Arc<dyn ApiClient>, installation: Installation) {
    if installation.endpoint.is_none() {
        return std::future::pending().await;
    }

    let changed = Arc::new(Notify::new());
    let (configurations, watching) =
        notify_changes(client.clone(), &MUTATING_WEBHOOK_CONFIGURATIONS, "", NAME, changed.clone());
    let maintaining = async {
        configurations.synced().await;
        loop {
            if let Err(error) = set_parameter(&*client, !configurations.is_empty()).await {
                tracing::warn!(error = %ErrorChain(&error), "cannot update the binding of the guard's policy");
            }
            tokio::select! {
                () = changed.notified() => {}
                () = orlop_polling::tick(RESYNC) => {}
            }
        }
    };
    tokio::select! {
        () = watching => {}
        () = maintaining => {}
    }
}

/// Lets only administrators write, even without a webhook configuration. It takes effect within about a second.
///
/// # Errors
/// If the binding exists and cannot be updated.
pub async fn restrict_to_administrators(client: &dyn ApiClient) -> Result<(), ApiError> {
    match set_parameter(client, false).await {
        Err(error) if error.is_not_found() => Ok(()),
        result => result,
    }
}

async fn set_parameter(client: &dyn ApiClient, has_configuration: bool) -> Result<(), ApiError> {
    let bindings = Api::<ValidatingAdmissionPolicyBinding>::all(client).with_field_manager(NAME);
    let wanted = has_configuration.then(|| ParamRef {
        name: Some(NAME.to_owned()),
        parameter_not_found_action: Some("Deny".to_owned()),
        ..ParamRef::default()
    });
    if bindings.get(NAME).await?.spec.param_ref == wanted {
        return Ok(());
    }

    // Unlike an apply, this cannot recreate the binding after an uninstall.
    bindings.patch(NAME, Patch::merge(json!({ "spec": { "paramRef": wanted } }))).await.map(drop)
}

async fn exists(client: &dyn ApiClient, gvr: &Gvr, name: &str) -> Result<bool, ApiError> {
    Ok(Api::dynamic(client, gvr, "").get_opt(name).await?.is_some())
}
