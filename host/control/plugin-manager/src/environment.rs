//! The settings that let the plugin system share a cluster with another control plane.

use async_trait::async_trait;
use orlop_client::ApiError;
use orlop_plugin::{Kind, Manifest};
use orlop_plugin_set::object::{Builtins, EmbeddedModule, PluginSpec, StageError};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Which plugins run, and how the processes that run them coordinate. The default is that of an Orlop cluster.
#[derive(Clone)]
pub struct Environment {
    pub leases: Leases,
    /// Plugins of other kinds are refused.
    pub kinds: Vec<Kind>,
    /// Selects built-in plugins of those kinds by object name and kind. `None` keeps all built-in plugins.
    pub builtin_filter: Option<fn(&str, Kind) -> bool>,
    pub prerequisites: Option<Arc<dyn Prerequisites>>,
    /// See [`orlop_scheduler::SchedulerOptions::secondary`].
    pub secondary_scheduler: Option<String>,
    /// Whether a member's entry in `status.masters` is removed with its Lease, because its name does not come back.
    pub prunes_reports: bool,
}

/// The Leases for leader election and membership.
#[derive(Clone)]
pub struct Leases {
    pub namespace: String,
    pub scheduler: &'static str,
    pub controllers: &'static str,
    /// The label of the members' Leases, which have the annotations of [`orlop_client::lease::apiserver`].
    pub member_label: &'static str,
}

/// What a custom plugin needs from the cluster, in addition to its own permissions.
#[async_trait]
pub trait Prerequisites: Send + Sync {
    /// Called when a revision is staged, and every ten seconds while it is loaded. The manager waits for the latter.
    async fn check(&self, revision: &Revision<'_>) -> Result<(), PrerequisiteError>;
}

/// A revision of a custom plugin.
pub struct Revision<'a> {
    /// The name of the Plugin.
    pub object: &'a str,
    pub uid: &'a str,
    pub manifest: &'a Manifest,
    pub spec: &'a PluginSpec,
    /// The namespaces to which it is confined now.
    pub namespaces: Option<&'a BTreeSet<String>>,
}

/// Why a revision cannot start. Both cases are retried.
#[derive(Debug, thiserror::Error)]
pub enum PrerequisiteError {
    /// A running revision stops. An admission plugin's failure policy then applies.
    #[error("{0}")]
    Missing(String),
    /// A running revision keeps running.
    #[error(transparent)]
    Unknown(#[from] ApiError),
}

impl Default for Environment {
    fn default() -> Self {
        Self {
            leases: Leases::default(),
            kinds: Kind::ALL.to_vec(),
            builtin_filter: None,
            prerequisites: None,
            secondary_scheduler: None,
            prunes_reports: false,
        }
    }
}

impl Default for Leases {
    fn default() -> Self {
        Self {
            namespace: "kube-system".to_owned(),
            scheduler: "kube-scheduler",
            controllers: "kube-controller-manager",
            member_label: orlop_client::lease::apiserver::LABEL,
        }
    }
}

impl Environment {
    pub(crate) fn select_builtins(&self, embedded: Builtins) -> Builtins {
        let Some(filter) = self.builtin_filter else { return embedded };
        let is_selected = |(name, module): &(&str, EmbeddedModule)| {
            module
                .manifest()
                .is_some_and(|manifest| self.kinds.contains(&manifest.kind) && filter(name, manifest.kind))
        };

        // This leaks once per process.
        embedded.iter().copied().filter(is_selected).collect::<Vec<_>>().leak()
    }

    pub(crate) fn check_kind(&self, kind: Kind) -> Result<(), StageError> {
        if self.kinds.contains(&kind) {
            return Ok(());
        }

        let enabled: Vec<_> = self.kinds.iter().map(|kind| kind.as_str()).collect();
        Err(StageError::KindNotEnabled { kind: kind.as_str(), enabled: enabled.join(", ") })
    }

    pub(crate) async fn check_prerequisites(&self, revision: &Revision<'_>) -> Result<(), StageError> {
        let Some(prerequisites) = &self.prerequisites else { return Ok(()) };
        prerequisites.check(revision).await.map_err(|error| match error {
            PrerequisiteError::Missing(message) => StageError::Prerequisite(message),
            PrerequisiteError::Unknown(error) => StageError::Review(Box::new(error)),
        })
    }
}
