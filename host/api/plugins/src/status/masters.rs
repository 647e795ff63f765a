//! `status.masters`: what each master reports about a plugin.

use crate::{EndpointProblem, Example, Numbers, PluginState, Stage};
use serde::{Deserialize, Serialize};

/// An entry of `status.masters`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MasterReport {
    /// The name of the master.
    pub name: String,
    /// The stage that the requested revision has reached there.
    pub stage: Stage,
    /// The revision that it runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub active_revision: Option<u64>,
    /// Explains the state.
    pub message: String,
    /// The state of the plugin there.
    pub state: PluginState,
    /// The generation that the report describes.
    pub observed_generation: i64,
    /// The kind of the newest module that the master has loaded.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    /// Why the master cannot load the cluster's active revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load_error: Option<String>,
    /// The failed calls of its active revision.
    pub failures: u64,
    /// Why the leader should roll its active revision back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback_cause: Option<RollbackCause>,
    /// Its own policy for an admission plugin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<AdmissionSettings>,
    /// The results of the revision in shadow or canary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub candidate: Option<CandidateReport>,
    /// The modules and settings that have handled a request or a pod.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub proven: Vec<String>,
    /// The endpoints whose latest request from this master failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<EndpointProblem>,
    /// Whether it cannot load a revision because the plugin's RBAC objects are insufficient.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_roles: bool,
    /// Always true. Without it, the CLI of 0.4.0 assumes that the master knows neither `spec.shadowDigest` nor promotions.
    pub revision_controls: bool,
}

impl MasterReport {
    /// Returns the fields that must be written without delay.
    #[must_use]
    pub fn without_metrics(&self) -> Self {
        let candidate = self.candidate.as_ref().map(|candidate| CandidateReport {
            revision: candidate.revision,
            canary: candidate.canary,
            ..CandidateReport::default()
        });
        Self { message: String::new(), failures: 0, candidate, ..self.clone() }
    }
}

/// Why an active revision must be rolled back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RollbackCause {
    /// Whether it has exceeded its latency budget. Otherwise it has failed.
    pub too_slow: bool,
    /// The message for the user.
    pub message: String,
}

/// What a master's own plugin policy specifies for an admission plugin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AdmissionSettings {
    /// Whether the plugin is called.
    pub enabled: bool,
    /// Whether a failure rejects the request.
    pub fails_closed: bool,
    /// Identifies its configuration.
    pub config_hash: String,
}

/// The results of a candidate in its current stage.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CandidateReport {
    /// The number of the candidate.
    pub revision: u64,
    /// Whether it is a canary. Otherwise it is in shadow.
    pub canary: bool,
    /// Its calls, and those of the active revision.
    pub calls: Numbers,
    /// Its failed calls.
    pub failures: u64,
    /// The message of the last of them.
    pub last_failure: String,
    /// The first inputs with different results.
    pub examples: Vec<Example>,
}
