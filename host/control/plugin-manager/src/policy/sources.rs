//! The sources of the policy: `plugins.yaml`, the PluginPolicy object merged into it, and configuration from the host.

use super::{DEFAULT, PluginPolicy, PolicyError};
use crate::acceptance::{Acceptance, Watched, specs};
use orlop_apimachinery::{ErrorChain, Object};
use orlop_policy_file::PolicyFile;
use serde_json::Value;
use std::sync::Arc;
use tokio::sync::watch;

/// The name of the only PluginPolicy object.
const NAME: &str = "default";

/// Combines the sources and publishes the policy.
pub(crate) struct PolicySources {
    file: PolicyFile,
    /// The last valid contents of the file.
    text: String,
    of_file: PluginPolicy,
    /// Configuration from the host, by plugin name. The operator's configuration takes precedence.
    pub(crate) host_config: watch::Sender<Vec<(String, Value)>>,
    pub(crate) policy: watch::Sender<Arc<PluginPolicy>>,
}

/// Returns the text and the policy of the file, or the built-in ones.
fn load(file: &PolicyFile) -> Result<(String, PluginPolicy), PolicyError> {
    file.load(|text| {
        let text = text.unwrap_or(DEFAULT);
        Ok((text.to_owned(), PluginPolicy::parse(text)?))
    })
}

impl PolicySources {
    /// Starts with the policy in the file.
    pub(crate) fn new(file: PolicyFile, host_config: Vec<(String, Value)>) -> Result<Self, PolicyError> {
        let (text, of_file) = load(&file)?;
        let host_config = watch::Sender::new(host_config);
        let this =
            Self { file, text, policy: watch::Sender::new(Arc::new(of_file.clone())), of_file, host_config };
        this.publish(None);
        Ok(this)
    }

    /// Applies the file and the object.
    pub(crate) fn apply(&self, objects: &Watched) -> Option<(Arc<Object>, Acceptance)> {
        let object = objects.cache.get("", NAME);
        let (policy, acceptance) = object.as_deref().map(|object| self.judge(object)).unzip();
        self.publish(policy.flatten());
        object.zip(acceptance)
    }

    fn judge(&self, object: &Object) -> (Option<PluginPolicy>, Acceptance) {
        if !self.of_file.allows_object {
            let reason = "the server's plugins.yaml takes precedence; set `precedence: object` in that file to apply this object";
            return (None, Acceptance::Overridden(reason.to_owned()));
        }
        let (spec, accepted) = specs(object);
        match PluginPolicy::overlaid(&self.text, &spec) {
            Ok(policy) => (Some(policy), Acceptance::InForce),
            Err(reason) => (
                accepted.and_then(|spec| PluginPolicy::overlaid(&self.text, &spec).ok()),
                Acceptance::Refused(reason.to_string()),
            ),
        }
    }

    fn publish(&self, of_object: Option<PluginPolicy>) {
        let mut policy = of_object.unwrap_or_else(|| self.of_file.clone());
        for (name, config) in &*self.host_config.borrow() {
            policy.default_config(name, config);
        }
        if policy != **self.policy.borrow() {
            self.policy.send_replace(Arc::new(policy));
        }
    }

    /// Returns whether the file is valid.
    fn reload_file(&mut self, objects: &Watched) -> bool {
        match load(&self.file) {
            Ok(loaded) => {
                (self.text, self.of_file) = loaded;
                tracing::info!("plugin policy reloaded");
                true
            }
            Err(error) => {
                let error = ErrorChain(&error).to_string();
                tracing::warn!(error, "plugin policy rejected; keeping the previous one");
                objects.announce(NAME, "FileRefused", error);
                false
            }
        }
    }

    /// Publishes each valid change. `leads` returns whether this master writes the object's status.
    pub(crate) async fn follow(mut self, objects: Watched, leads: impl Fn() -> bool) {
        let mut seen = None;
        let mut judged = None;
        let mut host = self.host_config.subscribe();
        while objects.next().await {
            let is_reloaded = self.file.has_changed() && self.reload_file(&objects);
            if is_reloaded || seen != Some(objects.cache.changes()) || host.has_changed().unwrap_or(false) {
                host.mark_unchanged();
                seen = Some(objects.cache.changes());
                judged = self.apply(&objects);
            }
            if let Some((object, acceptance)) = judged.as_ref().filter(|_| leads()) {
                objects.tell(object, acceptance).await;
            }
        }
    }
}
