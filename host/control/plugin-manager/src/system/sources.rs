//! The sources of the policy: `plugins.yaml`, the PluginPolicy object merged into it, and configuration from the host.

use super::preflight::Preflight;
use crate::acceptance::{Acceptance, Watched, specs};
use orlop_apimachinery::{ErrorChain, Object};
use orlop_plugin_set::policy::{DEFAULT, PluginPolicy, PolicyError};
use orlop_plugin_set::{PluginSet, PluginSets};
use orlop_policy_file::PolicyFile;
use serde_json::Value;
use std::sync::Arc;
use tokio::sync::watch;

/// The name of the only PluginPolicy object.
const NAME: &str = "default";

/// Combines the sources and publishes the policy.
pub(crate) struct PolicySources {
    file: PolicyFile,
    preflight: Preflight,
    /// The parts of the policy in effect.
    parts: Parts,
    /// Configuration from the host, by plugin name. The operator's configuration takes precedence.
    pub(crate) host_config: watch::Sender<Vec<(String, Value)>>,
    pub(crate) policy: watch::Sender<Arc<PluginPolicy>>,
}

#[derive(Clone)]
struct Parts {
    /// The contents of the file.
    text: String,
    of_file: PluginPolicy,
    /// The spec of the object.
    overlay: Option<Value>,
}

impl Parts {
    fn new(text: Option<&str>, overlay: Option<Value>) -> Result<Self, PolicyError> {
        let text = text.unwrap_or(DEFAULT);
        Ok(Self { text: text.to_owned(), of_file: PluginPolicy::parse(text)?, overlay })
    }

    fn policy(&self, host_config: &[(String, Value)]) -> PluginPolicy {
        let overlay = self.overlay.as_ref().filter(|_| self.of_file.allows_object);
        let overlaid = overlay.and_then(|spec| PluginPolicy::overlaid(&self.text, spec).ok());

        let mut policy = overlaid.unwrap_or_else(|| self.of_file.clone());
        for (name, config) in host_config {
            policy.default_config(name, config);
        }
        policy
    }
}

pub(crate) fn parse(file: &PolicyFile) -> Result<PluginPolicy, PolicyError> {
    file.load(|text| PluginPolicy::parse(text.unwrap_or(DEFAULT)))
}

impl PolicySources {
    /// Starts with the file, or with its previous version if the built-in plugins only load under that.
    pub(crate) fn new(
        file: PolicyFile,
        host_config: Vec<(String, Value)>,
        preflight: Preflight,
    ) -> Result<Self, PolicyError> {
        let previous = file.last_valid().ok().flatten().and_then(|text| Parts::new(Some(&text), None).ok());
        let loaded = file.load(|text| {
            let parts = Parts::new(text, None)?;
            if let Some(previous) = &previous {
                preflight.check(
                    &parts.policy(&host_config),
                    &previous.policy(&host_config),
                    &PluginSet::default(),
                )?;
            }
            Ok(parts)
        });

        let parts = match (loaded, previous) {
            (Err(error @ PolicyError::Plugin { .. }), Some(previous)) => {
                tracing::warn!(%error, "plugin policy rejected; keeping the previous one");
                previous
            }
            (loaded, _) => loaded?,
        };
        let policy = watch::Sender::new(Arc::new(parts.policy(&host_config)));
        Ok(Self { file, preflight, parts, host_config: watch::Sender::new(host_config), policy })
    }

    /// Applies the object before any plugin is loaded.
    pub(crate) async fn start(&mut self, objects: &Watched) {
        let Some(object) = objects.cache.get("", NAME) else { return };
        let (_, accepted) = specs(&object);
        self.parts.overlay = accepted;
        self.publish();

        // The spec may have been refused for a custom plugin, which cannot be tried yet.
        let status = object.value_at("status");
        if status["observedGeneration"] != object.meta().generation
            || status["conditions"][0]["reason"] != "Refused"
        {
            self.judge(&object, Arc::default()).await;
        }
    }

    /// Applies the object's spec if it is valid.
    async fn judge(&mut self, object: &Object, set: Arc<PluginSet>) -> Acceptance {
        if !self.parts.of_file.allows_object {
            let reason = "the server's plugins.yaml takes precedence; set `precedence: object` in that file to apply this object";
            return Acceptance::Overridden(reason.to_owned());
        }
        let (spec, _) = specs(object);
        if let Err(error) = PluginPolicy::overlaid(&self.parts.text, &spec) {
            return Acceptance::Refused(error.to_string());
        }

        let parts = Parts { overlay: Some(spec), ..self.parts.clone() };
        let check = self.checker(set);
        let checked = tokio::task::spawn_blocking(move || check(&parts).map(|()| parts)).await;
        match checked {
            Ok(Ok(parts)) => self.parts = parts,
            Ok(Err(error)) => return Acceptance::Refused(error.to_string()),
            Err(error) => return Acceptance::Refused(error.to_string()),
        }
        self.publish();
        Acceptance::InForce
    }

    /// Returns a blocking function that checks the change to other parts.
    fn checker(&self, set: Arc<PluginSet>) -> impl FnOnce(&Parts) -> Result<(), PolicyError> + use<> {
        let preflight = self.preflight.clone();
        let host_config = self.host_config.borrow().clone();
        let current = self.policy.borrow().clone();
        move |parts| {
            let policy = parts.policy(&host_config);
            if policy == *current { Ok(()) } else { preflight.check(&policy, &current, &set) }
        }
    }

    fn publish(&self) {
        let policy = self.parts.policy(&self.host_config.borrow());
        if policy != **self.policy.borrow() {
            self.policy.send_replace(Arc::new(policy));
        }
    }

    /// Returns why the file is rejected.
    async fn reload_file(&mut self, set: Arc<PluginSet>) -> Option<PolicyError> {
        let file = self.file.clone();
        let overlay = self.parts.overlay.clone();
        let check = self.checker(set);
        let load = move || {
            file.load(|text| Parts::new(text, overlay).and_then(|parts| check(&parts).map(|()| parts)))
        };

        match tokio::task::spawn_blocking(load).await.ok()? {
            Ok(parts) => self.parts = parts,
            Err(error) => return Some(error),
        }
        tracing::info!("plugin policy reloaded");
        None
    }

    /// Publishes each valid change. `leads` returns whether this master writes the object's status.
    pub(crate) async fn follow(
        mut self,
        objects: Watched,
        sets: PluginSets,
        is_loaded: watch::Receiver<bool>,
        leads: impl Fn() -> bool,
    ) {
        let mut seen = None;
        let mut judged = None;
        let mut file_error = None;
        let mut generation = 0;

        while objects.next().await {
            self.publish();
            if !*is_loaded.borrow() {
                continue;
            }

            // A plugin for which a change was refused may have been corrected or deleted.
            let set = sets.borrow().clone();
            let has_new_set = std::mem::replace(&mut generation, set.generation) != set.generation;
            let is_new_file = self.file.has_changed();
            if is_new_file || has_new_set && matches!(file_error, Some(PolicyError::Plugin { .. })) {
                file_error = self.reload_file(set.clone()).await;
                seen = None;
            }
            if let Some(error) = file_error.as_ref().filter(|_| is_new_file) {
                let error = ErrorChain(error).to_string();
                tracing::warn!(error, "plugin policy rejected; keeping the previous one");
                objects.announce(NAME, "FileRefused", error);
            }

            let changes = Some(objects.cache.changes());
            if std::mem::replace(&mut seen, changes) != changes
                || has_new_set && matches!(judged, Some((_, Acceptance::Refused(_))))
            {
                judged = match objects.cache.get("", NAME) {
                    Some(object) => Some((object.clone(), self.judge(&object, set).await)),
                    None => None,
                };
                self.parts.overlay.take_if(|_| judged.is_none());
                self.publish();
            }
            if let Some((object, acceptance)) = judged.as_ref().filter(|_| leads()) {
                objects.tell(object, acceptance).await;
            }
        }
    }
}
