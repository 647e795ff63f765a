//! The sources of the policy: `plugins.yaml`, the PluginPolicy object merged into it, and configuration from the host.

use super::{DEFAULT, PluginPolicy, PolicyError};
use crate::acceptance::{Acceptance, Watched, specs};
use orlop_apimachinery::{ErrorChain, Object};
use serde_json::Value;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::watch;

/// The name of the only PluginPolicy object.
const NAME: &str = "default";

/// Combines the sources and publishes the policy.
pub(crate) struct PolicySources {
    path: Option<PathBuf>,
    /// The last valid contents of the file.
    text: String,
    of_file: PluginPolicy,
    /// Configuration from the host, by plugin name. The operator's configuration takes precedence.
    pub(crate) host_config: watch::Sender<Vec<(String, Value)>>,
    pub(crate) policy: watch::Sender<Arc<PluginPolicy>>,
}

/// Reads the file, or returns the built-in policy if there is none.
fn read(path: Option<&PathBuf>) -> Result<String, PolicyError> {
    let Some(path) = path.filter(|path| path.exists()) else { return Ok(DEFAULT.to_owned()) };
    std::fs::read_to_string(path).map_err(|source| PolicyError::File { path: path.clone(), source })
}

impl PolicySources {
    /// Starts with the policy in the file.
    pub(crate) fn new(path: Option<PathBuf>, host_config: Vec<(String, Value)>) -> Result<Self, PolicyError> {
        let text = read(path.as_ref())?;
        let of_file = PluginPolicy::parse(&text)?;
        let host_config = watch::Sender::new(host_config);
        let this =
            Self { path, text, policy: watch::Sender::new(Arc::new(of_file.clone())), of_file, host_config };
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

    /// Returns whether the file has changed.
    fn reload_file(&mut self) -> Result<bool, PolicyError> {
        let text = read(self.path.as_ref())?;
        if text == self.text {
            return Ok(false);
        }
        self.of_file = PluginPolicy::parse(&text)?;
        self.text = text;
        Ok(true)
    }

    /// Publishes each valid change. `leads` returns whether this master writes the object's status.
    pub(crate) async fn follow(mut self, objects: Watched, leads: impl Fn() -> bool) {
        let (mut seen, mut judged, mut refusal) = (None, None, None);
        let mut host = self.host_config.subscribe();
        while objects.next().await {
            let read = self.reload_file().map_err(|error| ErrorChain(&error).to_string());
            if read == Ok(true)
                || seen != Some(objects.cache.changes())
                || host.has_changed().unwrap_or(false)
            {
                host.mark_unchanged();
                seen = Some(objects.cache.changes());
                judged = self.apply(&objects);
            }
            match &read {
                Ok(is_new) if *is_new || refusal.is_some() => tracing::info!("plugin policy reloaded"),
                Err(error) if refusal.as_ref() != Some(error) => {
                    tracing::warn!(error, "plugin policy rejected; keeping the previous one");
                    objects.announce(NAME, "FileRefused", error.clone());
                }
                _ => {}
            }
            refusal = read.err();
            if let Some((object, acceptance)) = judged.as_ref().filter(|_| leads()) {
                objects.tell(object, acceptance).await;
            }
        }
    }
}
