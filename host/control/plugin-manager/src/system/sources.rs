//! Follows the sources of the policy: `plugins.yaml`, the PluginPolicy object, and configuration from the host.
//!
//! Invariant: a change of any of them either gives a valid policy, or leaves the last valid one in effect.

use super::evaluation::{Evaluated, Evaluation};
use super::last_valid::LastValid;
use super::preflight::Preflight;
use super::verdict::Outcome;
use crate::acceptance::{Acceptance, Watched, specs};
use crate::manager::PluginManager;
use orlop_apimachinery::Object;
use orlop_plugin::Kind;
use orlop_plugin_set::PluginProvider;
use orlop_plugin_set::policy::{DEFAULT, Owners, PluginPolicy, PolicyError};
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
    /// `None` until a policy is in effect.
    last_valid: Option<LastValid>,
    /// What is on disk.
    saved: Option<LastValid>,
    /// `None` before the first evaluation.
    latest: Option<Latest>,
    /// Configuration from the host, by plugin name. The operator's configuration takes precedence.
    pub(crate) host_config: watch::Sender<Vec<(String, Value)>>,
    /// No plugin may be loaded under it before [`Self::start`] has returned.
    pub(crate) policy: watch::Sender<Arc<PluginPolicy>>,
}

/// Everything but the file that an evaluation depends on.
struct Inputs {
    object_changes: u64,
    host_config: Vec<(String, Value)>,
    owners: Owners,
    leads: bool,
    /// The generation of the set of plugins, once they are loaded.
    set: Option<u64>,
}

/// The latest evaluation.
struct Latest {
    inputs: Inputs,
    object: Option<Arc<Object>>,
    acceptance: Acceptance,
    file_error: Option<String>,
}

impl Latest {
    fn is_outdated(&self, inputs: &Inputs) -> bool {
        let Inputs { object_changes, host_config, owners, leads, set } = &self.inputs;

        // A plugin for which a change was refused may have been corrected or deleted.
        let has_refusal = self.file_error.is_some() || matches!(self.acceptance, Acceptance::Refused(_));
        has_refusal && *set != inputs.set
            || *object_changes != inputs.object_changes
            || *host_config != inputs.host_config
            || *owners != inputs.owners
            || *leads != inputs.leads
    }
}

pub(crate) fn parse(file: &PolicyFile) -> Result<PluginPolicy, PolicyError> {
    file.load(|text| PluginPolicy::parse(text.unwrap_or(DEFAULT)))
}

impl PolicySources {
    /// Fails if the file is invalid and has no last valid version.
    pub(crate) fn new(
        file: PolicyFile,
        host_config: Vec<(String, Value)>,
        preflight: Preflight,
    ) -> Result<Self, PolicyError> {
        let copy = file.last_valid().ok().flatten().and_then(|text| PluginPolicy::parse(&text).ok());
        let policy = copy.map_or_else(|| parse(&file.without_copy()), Ok)?;

        Ok(Self {
            file,
            preflight,
            last_valid: None,
            saved: None,
            latest: None,
            host_config: watch::Sender::new(host_config),
            policy: watch::Sender::new(Arc::new(policy)),
        })
    }

    /// Waits until a valid policy is published. Returns `false` at shutdown.
    pub(crate) async fn start(&mut self, objects: &Watched, manager: &PluginManager) -> bool {
        loop {
            let revision = objects.cache.resource_version();
            self.update(objects, manager).await;
            if self.last_valid.is_some() {
                manager.announce_policy(revision);
                self.save().await;
                return true;
            }
            if !objects.next().await {
                return false;
            }
        }
    }

    /// Publishes each valid change, and reports on the object.
    pub(crate) async fn follow(mut self, objects: Watched, manager: &PluginManager) {
        while objects.next().await {
            self.update(&objects, manager).await;

            // Writes wait until the published policy reflects this revision of the store.
            manager.announce_policy(objects.revision());
            self.save().await;
            self.report(&objects, manager).await;
        }
    }

    async fn update(&mut self, objects: &Watched, manager: &PluginManager) {
        let is_loaded = *manager.complete().borrow();
        let running = is_loaded.then(|| manager.sets().borrow().clone());
        let inputs = Inputs {
            object_changes: objects.cache.changes(),
            host_config: self.host_config.borrow().clone(),
            owners: manager.names().owners(),
            leads: is_loaded && manager.leads_for(Kind::Controller),
            set: running.as_ref().map(|set| set.generation),
        };

        // An edit waits for the plugins that are being loaded, so that it is checked against them.
        let may_edit = is_loaded || self.last_valid.is_none();
        let is_new_file = self.latest.is_none() || may_edit && self.file.has_changed();
        if !is_new_file && !self.latest.as_ref().is_some_and(|latest| latest.is_outdated(&inputs)) {
            return;
        }

        let object = objects.cache.get("", NAME);
        let evaluation = Evaluation {
            file: self.file.clone(),
            is_new_file,
            object: object.clone(),
            host_config: inputs.host_config.clone(),
            owners: inputs.owners.clone(),
            preflight: self.preflight.clone(),
            running,
            leads: inputs.leads,
            last_valid: self.last_valid.clone(),
        };
        let evaluated = tokio::task::spawn_blocking(move || evaluation.run()).await;
        let Evaluated { effective, file_error, acceptance } = evaluated.unwrap_or_else(|error| Evaluated {
            effective: None,
            file_error: None,
            acceptance: Acceptance::Refused(error.to_string()),
        });

        if let Some((last_valid, policy)) = effective {
            self.publish(last_valid, policy);
        }
        if let Some(error) = &file_error {
            self.report_file(objects, error);
        }
        self.latest = Some(Latest { inputs, object, acceptance, file_error });
    }

    fn publish(&mut self, last_valid: LastValid, policy: PluginPolicy) {
        if self.last_valid.as_ref().is_some_and(|old| old.versions.file != last_valid.versions.file) {
            tracing::info!("plugin policy reloaded");
        }
        if policy != **self.policy.borrow() {
            self.policy.send_replace(Arc::new(policy));
        }
        self.last_valid = Some(last_valid);
    }

    /// A write that fails is retried by the next call.
    async fn save(&mut self) {
        if self.last_valid == self.saved {
            return;
        }
        let Some(last_valid) = self.last_valid.clone() else { return };

        let file = self.file.clone();
        let write = tokio::task::spawn_blocking(move || last_valid.write(&file).map(|()| last_valid));
        match write.await.unwrap_or_else(|error| Err(error.into())) {
            Ok(saved) => self.saved = Some(saved),
            Err(error) => {
                tracing::warn!(%error, "cannot save the plugin policy for the next start; will retry")
            }
        }
    }

    fn report_file(&self, objects: &Watched, error: &str) {
        if self.latest.as_ref().is_some_and(|latest| latest.file_error.as_deref() == Some(error)) {
            return;
        }

        if self.last_valid.is_some() {
            tracing::warn!(error, "plugin policy rejected; keeping the previous one");
        } else {
            tracing::error!(
                error,
                "this master has no valid plugin policy, and loads no plugins until plugins.yaml is fixed"
            );
        }
        objects.announce(NAME, "FileRefused", error.to_owned());
    }

    async fn report(&self, objects: &Watched, manager: &PluginManager) {
        let Some(Latest { inputs, object: Some(object), acceptance, .. }) = &self.latest else { return };
        let in_effect = self.last_valid.as_ref().and_then(|last_valid| last_valid.versions.object.as_ref());
        let mut outcome = Outcome { acceptance: acceptance.clone(), in_effect };
        if !inputs.leads {
            return outcome.report_as_follower(objects, object, manager.masters()).await;
        }

        if outcome.acceptance == Acceptance::InForce {
            let policy = self.policy.borrow().clone();
            let (spec, _) = specs(object);
            let mut remarks = policy.ineffective_names(&spec, &manager.names().installed());
            remarks.extend(manager.deviations(&policy, &spec));
            outcome.acceptance = outcome.acceptance.with_remarks(remarks);
        }
        outcome.report_as_leader(objects, object, manager.masters()).await;
    }
}
