//! Tries a new revision of a policy on existing objects, and on the requests that have recently created them.

use super::auditor::Purpose;
use super::sample::{self, Input};
use super::{AuditedResource, Auditor};
use async_trait::async_trait;
use orlop_apimachinery::{Object, Reason};
use orlop_client::ApiClient;
use orlop_client::admission::AdmissionRequest;
use orlop_plugin::admission::AdmissionWorld;
use orlop_plugin::{PluginError, Runtime, Slot};
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::exceptions::Exceptions;
use orlop_plugin_set::trial::{
    Attempt, Failures, Outcome, RecentRequests, Trial, TrialError, TrialRunner, Verdict, decide,
};
use serde_json::{Map, Value};
use std::sync::Arc;
use std::time::Instant;

/// Runs the trials of admission plugins.
pub struct PolicyTrials {
    pub runtime: Arc<Runtime>,
    /// Lists the objects, and what the plugins read.
    pub client: Arc<dyn ApiClient>,
    /// Whether the API server is another process, whose types may have fields that this release does not know.
    pub is_external: bool,
}

#[async_trait]
impl TrialRunner for PolicyTrials {
    async fn run(&self, trial: Trial) -> Result<Vec<Attempt>, TrialError> {
        let Some(mut candidate) = self.auditor(&trial.candidate)? else { return Ok(Vec::new()) };
        let mut active = trial.active.as_ref().map(|active| self.auditor(active)).transpose()?.flatten();

        // Slow lists must not let a revision pass without any call.
        let began = Instant::now();
        candidate.set_exceptions(self.exceptions().await?.for_plugin(&trial.candidate.object));
        let sample =
            sample::choose(&self.client, &trial.candidate, &mut candidate).await.map_err(incomplete)?;
        let known = match &active {
            Some(active) => active.resources().await.map_err(incomplete)?,
            None => Vec::new(),
        };
        let deadline = trial.deadline + began.elapsed();

        let recent = &trial.active.as_ref().unwrap_or(&trial.candidate).health.recent;

        let mut attempts = Vec::new();
        for (resource, object) in sample.iter().take_while(|_| Instant::now() < deadline) {
            let Some(mut result) = candidate.attempt(resource, object).await else { continue };
            if result.is_err()
                && let Some(active) = &mut active
                && fails_too(active, &known, resource, object).await
            {
                continue;
            }
            if result.is_ok()
                && let Some(active) = &mut active
                && let Some(creation) = recent.creation_of(object)
            {
                result = repeat(&mut candidate, active, &creation).await;
            }

            let failure = match result {
                Ok(()) => None,
                Err(error) => Some(describe(&mut candidate, resource, object, &error).await),
            };
            attempts.push(Attempt {
                namespace: object.namespace().to_owned(),
                object: name(resource, object),
                outcome: failure.map_or(Outcome::Handled, Outcome::Failed),
            });
        }

        if let Verdict::Refused(failures) = decide(self.client.as_ref(), &attempts).await? {
            log_example(candidate, &sample, recent, &failures).await;
        }
        Ok(attempts)
    }
}

impl PolicyTrials {
    /// A host that may not read the exceptions applies none.
    async fn exceptions(&self) -> Result<Exceptions, TrialError> {
        match Exceptions::list(&*self.client).await {
            Err(error) if error.is(Reason::Forbidden) => Ok(Exceptions::default()),
            listed => listed.map_err(incomplete),
        }
    }

    /// Returns `None` for a revision that decides no requests.
    fn auditor(&self, plugin: &ActivePlugin) -> Result<Option<Auditor>, TrialError> {
        let selection = plugin.selection();
        if selection.is_audit_only || plugin.manifest().admission.is_none() {
            return Ok(None);
        }

        let linked = self.runtime.link::<AdmissionWorld>(&plugin.compiled, plugin.options.clone());
        let slot = Slot::new(Arc::new(linked.map_err(incomplete)?));
        let purpose = Purpose::Trial { checks_fields: !self.is_external && !plugin.builtin };
        Ok(Some(
            Auditor::new(slot, selection, self.client.clone(), None)
                .with_purpose(purpose)
                .with_muted_log(true),
        ))
    }
}

fn incomplete(error: impl std::error::Error + Send + Sync + 'static) -> TrialError {
    TrialError(error.into())
}

/// Fails if only the candidate cannot mutate an object in the form in which it was created.
async fn repeat(
    candidate: &mut Auditor,
    active: &mut Auditor,
    creation: &AdmissionRequest,
) -> Result<(), PluginError> {
    match candidate.mutate(creation).await {
        Err(error) if active.mutate(creation).await.is_ok() => Err(error),
        _ => Ok(()),
    }
}

/// `known` are the resources of the active revision. The object may be of a version that the revision does not receive.
async fn fails_too(
    active: &mut Auditor,
    known: &[AuditedResource],
    resource: &AuditedResource,
    object: &Arc<Object>,
) -> bool {
    let Some(own) = known.iter().find(|known| known.api.gvr == resource.api.gvr) else { return false };
    active.receives(own, object).await && matches!(active.attempt(own, object).await, Some(Err(_)))
}

/// Returns the text of an error for the status. An error about a Secret may quote its values, so it is replaced by the error
/// about a copy without them.
async fn describe(
    candidate: &mut Auditor,
    resource: &AuditedResource,
    object: &Object,
    error: &PluginError,
) -> String {
    if !is_secret(resource) {
        return error.to_string();
    }

    candidate.drop_instance();
    let repeated = match without_values(object) {
        Some(blank) => candidate.attempt(resource, &blank).await,
        None => None,
    };
    match repeated {
        Some(Err(error)) => format!("{error} (repeated without the Secret's values)"),
        _ => format!("{} (the message is omitted, because it may quote the Secret)", error.reason()),
    }
}

/// Repeats the call that a refusal reports, so that the plugin's log has its output and traceback.
async fn log_example(
    candidate: Auditor,
    sample: &[Input],
    recent: &RecentRequests,
    Failures { object, error, .. }: &Failures,
) {
    let mut candidate = candidate.with_muted_log(false);
    let example = sample.iter().find(|(resource, stored)| name(resource, stored) == *object);

    if let Some((resource, stored)) = example.filter(|(resource, _)| !is_secret(resource)) {
        let is_handled = matches!(candidate.attempt(resource, stored).await, Some(Ok(())));
        if let Some(creation) = recent.creation_of(stored).filter(|_| is_handled) {
            candidate.mutate(&creation).await.ok();
        }
    }
    candidate.log_error(&format!("the trial failed on {object}: {error}"));
}

fn is_secret(resource: &AuditedResource) -> bool {
    resource.api.gvr.group.is_empty() && resource.api.gvr.resource == "secrets"
}

/// Annotations are emptied too, because kubectl copies the whole object into one.
fn without_values(secret: &Object) -> Option<Arc<Object>> {
    let mut secret = secret.to_value();
    for path in ["/data", "/metadata/annotations"] {
        for value in
            secret.pointer_mut(path).and_then(Value::as_object_mut).into_iter().flat_map(Map::values_mut)
        {
            *value = "".into();
        }
    }
    Object::from_value(&secret).ok().map(Arc::new)
}

fn name(resource: &AuditedResource, object: &Object) -> String {
    let kind = resource.api.gvk.kind.to_lowercase();
    match object.namespace() {
        "" => format!("{kind} {}", object.name()),
        namespace => format!("{kind} {namespace}/{}", object.name()),
    }
}
