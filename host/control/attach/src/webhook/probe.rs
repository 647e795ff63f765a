//! Withholds a new hook until kube-apiserver has reached a webhook, so that a policy that cannot be called rejects nothing.
//!
//! Invariant: a plugin that is registered stays so, and keeps failing closed, whatever a probe shows.

use super::{entries, stored};
use crate::installation::NAME;
use orlop_admission_adapter::hooks::Hook;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::{Api, ApiClient, ApiError, WriteOptions};
use orlop_types::coordination::v1::Lease;
use orlop_types::prelude::*;
use orlop_types::resources::LEASES;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(super) const PATH: &str = "/probe";
/// The message with which the handler denies a probe.
pub(super) const RESPONSE: &str = "the probe has reached Orlop";

const WEBHOOK: &str = "probe.orlop.dev";
const LABEL: &str = "orlop.dev/probe";
const SECRET: &str = "orlop.dev/probe-secret";
const INTERVAL: Duration = Duration::from_secs(10);
const TIMEOUT_SECONDS: u32 = 2;
/// The first probes can precede the API server's view of the configuration, or of the Service's endpoints.
const TOLERATED_FAILURES: u32 = 4;

/// Why a probe did not arrive.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProbeError {
    #[error("it was not called")]
    NotCalled,
    #[error(transparent)]
    Api(ApiError),
}

/// Returns an entry that matches only probes.
pub(super) fn webhook(namespace: &str, client_config: &Value) -> Value {
    json!({
        "name": WEBHOOK,
        "clientConfig": client_config,
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "failurePolicy": "Fail",
        "timeoutSeconds": TIMEOUT_SECONDS,
        "rules": [{ "operations": ["CREATE"], "apiGroups": [LEASES.group], "apiVersions": ["*"], "resources": ["leases"] }],
        "namespaceSelector": { "matchLabels": { "kubernetes.io/metadata.name": namespace } },
        "objectSelector": { "matchLabels": { LABEL: "true" } },
    })
}

/// Makes an API server call the probe's webhook of any replica.
pub(super) async fn send(client: &dyn ApiClient, namespace: &str, secret: &str) -> Result<(), ProbeError> {
    let metadata = json!({ "name": format!("{NAME}-probe"), "labels": { LABEL: "true" }, "annotations": { SECRET: secret } });
    let lease = json!({ "apiVersion": LEASES.api_version(), "kind": "Lease", "metadata": metadata });
    let options = WriteOptions { dry_run: true, ..WriteOptions::default() };

    match Api::<Lease>::namespaced(client, namespace).with_options(&options).create(&lease).await {
        Ok(_) => Err(ProbeError::NotCalled),
        // The API server passes on only the text of a denial.
        Err(ApiError::Status(status)) if status.message.contains(RESPONSE) => Ok(()),
        Err(error) => Err(ProbeError::Api(error)),
    }
}

/// Returns the secret with which a probe was sent.
pub(super) fn secret(lease: &Value) -> Option<String> {
    Lease::from_manifest(lease).ok()?.annotation(SECRET).map(str::to_owned)
}

/// Decides which hooks are registered.
#[derive(Default)]
pub(super) struct Gate {
    /// The plugins that are registered, and whether each fails closed.
    registered: BTreeMap<String, bool>,
    last_arrival: Option<Instant>,
    failures: u32,
    last_error: String,
    /// The other replicas since the key was replaced. `None` if a call may have gone unanswered since.
    replicas: Option<BTreeSet<String>>,
}

impl Gate {
    /// Takes over what any leader has registered, and forgets the plugins without hooks.
    pub(super) fn observe(&mut self, configurations: &[Arc<Object>], hooks: &[Hook]) {
        for configuration in configurations {
            for entry in &stored::entries(configuration) {
                for plugin in entries::plugins(entry) {
                    self.open(plugin, entry.fails_closed());
                }
            }
        }

        self.registered.retain(|plugin, _| hooks.iter().any(|hook| hook.plugin == *plugin));
    }

    /// Whether the latest probe is too old to show that the registered hooks are called.
    pub(super) fn is_due(&self) -> bool {
        self.failures > 0 || self.last_arrival.is_none_or(|time| time.elapsed() >= INTERVAL)
    }

    /// Forgets the failures, because this replica sends no probes.
    pub(super) fn pause(&mut self) {
        self.failures = 0;
        self.last_arrival = None;
        self.replicas = None;
    }

    /// Returns true once after each outage or loss of a replica, when calls arrive again.
    pub(super) fn take_recovery(&mut self, replicas: BTreeSet<String>) -> bool {
        if self.failures > 0 || self.last_arrival.is_none() {
            return false;
        }

        let is_unbroken = self.replicas.as_ref().is_some_and(|known| *known == replicas);
        self.replicas = Some(replicas);
        !is_unbroken
    }

    fn open(&mut self, plugin: String, fails_closed: bool) {
        *self.registered.entry(plugin).or_default() |= fails_closed;
    }

    pub(super) fn withholds(&self, hook: &Hook) -> bool {
        self.admit(hook).as_ref() != Some(hook)
    }

    /// Returns the form in which a hook may be registered.
    pub(super) fn admit(&self, hook: &Hook) -> Option<Hook> {
        if entries::rules(hook).is_empty() {
            return Some(hook.clone());
        }

        let may_fail_closed = *self.registered.get(&hook.plugin)?;
        Some(Hook { fails_closed: hook.fails_closed && may_fail_closed, ..hook.clone() })
    }

    /// Admits `hooks` if a dry run reaches the probe's webhook.
    pub(super) async fn probe(&mut self, client: &dyn ApiClient, namespace: &str, hooks: &[&Hook]) {
        if let Err(error) = send(client, namespace, "").await {
            self.failures += 1;
            self.replicas = None;
            self.last_error = ErrorChain(&error).to_string();
            return;
        }

        self.failures = 0;
        self.last_arrival = Some(Instant::now());
        for hook in hooks {
            self.open(hook.plugin.clone(), hook.fails_closed);
        }
    }

    /// Returns why no plugin is called, once it is unlikely to pass by itself.
    pub(super) fn problem(&self) -> Option<String> {
        (self.failures > TOLERATED_FAILURES).then(|| {
            format!(
                "it is not called, because the API server cannot reach Orlop's webhook; check its address, and the \
                 firewalls between them: {}",
                self.last_error
            )
        })
    }
}

pub(super) fn is_in(configuration: &Object) -> bool {
    stored::entries(configuration).iter().any(|entry| entry.name == WEBHOOK)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hook(plugin: &str) -> Hook {
        let rule = json!({ "operations": ["CREATE"], "apiGroups": [""], "resources": ["pods"] });
        let rules = vec![serde_json::from_value(rule).unwrap()];
        Hook { plugin: plugin.to_owned(), rules, fails_closed: true, ..Hook::default() }
    }

    #[test]
    fn without_a_probe_a_hook_is_as_strict_as_it_was_stored() {
        let webhooks = json!([
            { "failurePolicy": "Fail", "clientConfig": { "service": { "path": "/mutate/plugins/a/b/0123" } } },
            { "failurePolicy": "Ignore", "clientConfig": { "url": "https://orlop:9443/validate/plugins/c/0123" } },
        ]);
        let stored =
            Object::from_value(&json!({ "metadata": { "name": NAME }, "webhooks": webhooks })).unwrap();
        let hooks = ["a", "b", "c", "new"].map(hook);
        let mut gate = Gate::default();

        gate.observe(&[Arc::new(stored)], &hooks);
        // Another client removes the webhooks.
        gate.observe(&[], &hooks);

        let admitted = hooks.map(|hook| gate.admit(&hook).map(|hook| hook.fails_closed));
        assert_eq!(admitted, [Some(true), Some(true), Some(false), None]);
    }
}
