//! Finds the plugin policy for one state of all its parts. Everything here blocks.

use super::last_valid::{LastValid, RefusedFile};
use super::preflight::Preflight;
use super::selection::{Candidates, Selection, Versions};
use super::verdict::Verdict;
use crate::acceptance::{Acceptance, specs};
use orlop_apimachinery::{ErrorChain, Object};
use orlop_plugin_set::PluginSet;
use orlop_plugin_set::policy::{DEFAULT, Owners, Parts, PluginPolicy, PolicyError};
use orlop_policy_file::{PolicyFile, ReadError};
use serde_json::Value;
use std::sync::Arc;

const OVERRIDDEN: &str =
    "the server's plugins.yaml takes precedence; set `precedence: object` in that file to apply this object";

pub(super) struct Evaluation {
    pub(super) file: PolicyFile,
    /// Whether to read the file again.
    pub(super) is_new_file: bool,
    pub(super) object: Option<Arc<Object>>,
    pub(super) host_config: Vec<(String, Value)>,
    pub(super) owners: Owners,
    pub(super) preflight: Preflight,
    /// `None` until the plugins are loaded.
    pub(super) running: Option<Arc<PluginSet>>,
    /// Whether this master decides about the object.
    pub(super) leads: bool,
    /// `None` until a policy is in effect.
    pub(super) last_valid: Option<LastValid>,
}

pub(super) struct Evaluated {
    /// `None` if this master has never had a valid policy.
    pub(super) effective: Option<(LastValid, PluginPolicy)>,
    pub(super) file_error: Option<String>,
    pub(super) acceptance: Acceptance,
}

/// Why the file is not in effect.
#[derive(Debug, thiserror::Error)]
enum FileError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("it does not fit the PluginPolicy object: {0}")]
    Mismatch(String),
    #[error(transparent)]
    Invalid(PolicyError),
}

impl Evaluation {
    pub(super) fn run(self) -> Evaluated {
        let previous = match &self.last_valid {
            Some(last_valid) => {
                self.make(&last_valid.versions).ok().map(|policy| (last_valid.clone(), policy))
            }
            None => self.restore(),
        };

        // The file's copy is replaced only if the file takes effect.
        let mut selected = None;
        let mut refused_file = None;
        let apply = |text: Option<&str>| {
            let text = text.unwrap_or(DEFAULT);
            match selected.insert(self.select(Some(text), previous.as_ref())).file_error.take() {
                None => Ok(()),
                Some(PolicyError::Object { message }) => Err(FileError::Mismatch(message)),
                Some(error) => {
                    if let PolicyError::Plugin { plugin, message } = &error {
                        let text = text.to_owned();
                        refused_file =
                            Some(RefusedFile { text, plugin: plugin.clone(), message: message.clone() });
                    }
                    Err(FileError::Invalid(error))
                }
            }
        };
        let loaded = if self.is_new_file { self.file.load(apply) } else { self.file.reapply(apply) };
        let selection = selected.unwrap_or_else(|| self.select(None, previous.as_ref()));

        let kept = previous.map(|(last_valid, policy)| (last_valid.versions, policy));
        let effective = selection.valid.or(kept).map(|(mut versions, policy)| {
            versions.object.take_if(|_| !policy.allows_object);
            (LastValid { versions, refused_file }, policy)
        });
        let acceptance = match selection.object_error {
            _ if effective.as_ref().is_some_and(|(_, policy)| !policy.allows_object) => {
                Acceptance::Overridden(OVERRIDDEN.to_owned())
            }
            Some(cause) => Acceptance::Refused(cause),
            None => Acceptance::InForce,
        };
        Evaluated {
            effective,
            file_error: loaded.err().map(|error| ErrorChain(&error).to_string()),
            acceptance,
        }
    }

    fn make(&self, Versions { file, object }: &Versions) -> Result<PluginPolicy, PolicyError> {
        PluginPolicy::new(Parts {
            file,
            object: object.as_ref(),
            host_config: &self.host_config,
            owners: &self.owners,
        })
    }

    /// Returns the policy that was in effect before this process started, so that a change made since then is checked like
    /// any other. Without a record, that is the file with the accepted spec.
    fn restore(&self) -> Option<(LastValid, PluginPolicy)> {
        let saved = LastValid::read(&self.file).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the last valid plugin policy");
            None
        });
        let (object, saved_file, refused_file) = match saved {
            Some(LastValid { versions, refused_file }) => {
                (versions.object, Some(versions.file), refused_file)
            }
            None => (self.object.as_deref().and_then(|object| specs(object).1), None, None),
        };

        // An earlier release updates only the copy.
        let copy = self.file.last_valid().ok().flatten();
        let read = |text: Option<&str>| Ok::<_, ReadError>(text.unwrap_or(DEFAULT).to_owned());
        let previous_file =
            saved_file.or_else(|| self.file.without_copy().load(read).ok().filter(|_| copy.is_none()));

        let candidates = Candidates { file: copy, previous_file, objects: vec![object] };
        let (versions, policy) = candidates.select(|versions| self.make(versions)).valid?;
        Some((LastValid { versions, refused_file }, policy))
    }

    fn select(&self, file: Option<&str>, previous: Option<&(LastValid, PluginPolicy)>) -> Selection {
        let last_valid = previous.map(|(last_valid, _)| last_valid);
        let candidates = Candidates {
            file: file.map(str::to_owned),
            previous_file: last_valid.map(|last_valid| last_valid.versions.file.clone()),
            objects: self.objects(last_valid),
        };
        let refused = last_valid.and_then(|it| it.refused_file.as_ref()).filter(|_| self.running.is_none());
        let running = self.running.clone().unwrap_or_default();

        candidates.select(|versions| {
            if let Some(refused) = refused.filter(|refused| refused.text == versions.file)
                && last_valid.is_some_and(|last_valid| last_valid.versions.object == versions.object)
            {
                return Err(PolicyError::Plugin {
                    plugin: refused.plugin.clone(),
                    message: refused.message.clone(),
                });
            }

            let policy = self.make(versions)?;
            match previous {
                Some((_, current)) if *current != policy => {
                    self.preflight.check(&policy, current, &running)?
                }
                _ => {}
            }
            Ok(policy)
        })
    }

    /// Returns the specs that may take effect, newest first.
    fn objects(&self, last_valid: Option<&LastValid>) -> Vec<Option<Value>> {
        let Some(object) = &self.object else { return vec![None] };
        let (spec, accepted) = specs(object);

        // A leader whose file overrides the object accepts no spec.
        let is_overridden = Verdict::latest(object) == Some(Verdict::Overridden);
        let own = last_valid.filter(|_| is_overridden).and_then(|it| it.versions.object.clone());
        let fallback = own.or(accepted);

        // A master without any policy cannot become the leader, so it does not wait for that.
        let obeys = !self.leads && last_valid.is_some();
        if obeys && Verdict::current(object) == Some(Verdict::Refused) || fallback.as_ref() == Some(&spec) {
            vec![fallback]
        } else {
            vec![Some(spec), fallback]
        }
    }
}
