//! What this master has to say about a plugin.
//!
//! A report begins with the verdict of the plugin's lifecycle. Its health, the cluster and the other masters then add
//! findings, which can change its state. [`patch`] turns it into the status of the Plugin, and [`writer`] writes that.

mod conditions;
pub(super) mod patch;
pub(super) mod writer;

use super::lifecycle::Deviation;
use super::lifecycle::verdict::{ACTIVE, Stages};
use super::observed::Agreed;
use crate::finalizers::tracker::Summary;
use orlop_plugin::Kind;
use orlop_plugin::manifest::Permission;
use orlop_plugin_api::{ConditionReason, EndpointProblem, Finalizer, MasterReport, PinRecord, PluginState};
use orlop_plugin_set::declarations::Mismatch;

/// The field manager of the plugin manager's writes.
pub(crate) const MANAGER: &str = "orlop-plugin-manager";

pub(super) const NO_PROGRESS: &str = "objects keep failing, and no plan completes its writes";
pub(super) const CONTEXT_FAILS: &str = "it fails on its list of the objects of all namespaces, so requests are rejected; \
    correct the plugin, or delete the object that it cannot handle";

/// See the module.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct PluginReport {
    pub(super) state: PluginState,
    pub(super) reason: ConditionReason,
    pub(super) message: String,
    pub(super) stages: Stages,
    pub(super) names: Names,
    pub(super) revisions: Revisions,
    pub(super) findings: Findings,
    pub(super) failures: u64,
    /// The finalizers of the revisions that decide.
    pub(super) finalizers: Vec<Finalizer>,
    /// The profiles that enable it, or `None` while the scheduler does not know it.
    pub(super) profiles: Option<Vec<String>>,
    /// The permissions that its newest revision needs.
    pub(super) needs: Vec<Permission>,
    pub(super) pin: Option<PinRecord>,
    /// The object's generation, or 0 if it has not been reconciled yet.
    pub(super) generation: i64,
    /// The generation that is being staged, or 0.
    pub(super) loading: i64,
    /// This master's entry in `status.masters`.
    pub(super) own: MasterReport,
    /// Whether the object's status lacks this master's entry, or the leader's last decision.
    pub(super) is_outdated: bool,
    pub(super) author: Author,
}

/// How much of the status this master writes.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Author {
    /// Only its own entry.
    Follower,
    /// All but the entries of other masters.
    Leader {
        /// The cluster's active revision.
        agreed: Box<Agreed>,
        /// The former members whose entries it removes.
        departed: Vec<String>,
    },
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Names {
    pub(super) kind: &'static str,
    /// Its name in profiles and policies.
    pub(super) plugin: String,
    /// The controller name of a custom plugin.
    pub(super) controller: Option<String>,
}

/// The numbers of `PluginRevision`s, or 0 for none.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Revisions {
    pub(super) active: u64,
    pub(super) active_digest: String,
    pub(super) candidate: u64,
    pub(super) standby: u64,
}

/// What can be true in any state. Each becomes a condition.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Findings {
    /// Whether the pin keeps changes of the spec from taking effect.
    pub(super) is_overridden: bool,
    /// Whether a revision cannot be loaded because the plugin's RBAC objects are insufficient.
    pub(super) lacks_roles: bool,
    /// Whether the requested revision has refused its configuration.
    pub(super) refuses_config: bool,
    /// The reason and the message of the failures in the requested revision's trial.
    pub(super) trial_failures: Option<(ConditionReason, String)>,
    /// The unknown names in the manifest.
    pub(super) unknown: String,
    /// Why a CRD of the active revision is not installed.
    pub(super) crd_error: Option<String>,
    /// The finalizers that the deciding revisions do not handle.
    pub(super) stranded: Summary,
    /// Which of its resources are not served as it declares them, and the effect. Empty if all are.
    pub(super) unserved: String,
    /// The most serious way in which masters deviate, and a message that names them.
    pub(super) deviation: Option<(Deviation, String)>,
    /// The endpoints that are not granted, or fail on any master.
    pub(super) endpoints: Vec<EndpointProblem>,
    /// Whether the active revision is a controller whose plans keep failing, whatever the state of a newer one.
    pub(super) makes_no_progress: bool,
    /// What a custom scheduler plugin has cost for the latest pods.
    pub(super) cost: Option<String>,
    /// For a built-in admission plugin, why it does not check every request.
    pub(super) weakened: Option<String>,
    /// If the active revision takes the place of a built-in plugin, the message of that condition.
    pub(super) replaces: Option<String>,
}

impl PluginReport {
    pub(super) const fn leads(&self) -> bool {
        matches!(self.author, Author::Leader { .. })
    }

    /// Notes that a pinned revision runs instead of what the rest of the spec describes.
    pub(super) fn note_pin(&mut self, pin: Option<&PinRecord>, is_overriding: bool) {
        self.pin = pin.cloned();
        self.findings.is_overridden = is_overriding;

        let Some(PinRecord { revision, rollback, .. }) = pin.filter(|_| self.state == PluginState::Active)
        else {
            return;
        };
        let note = match (is_overriding, rollback) {
            (true, _) => format!(
                "but the spec has changed and is not in effect, because spec.revision pins revision {revision}; \
                 remove that field, or run `orlop plugin rollback --undo`"
            ),
            (false, Some(_)) => format!("rolled back to revision {revision} until the spec changes"),
            (false, None) => format!("pinned to revision {revision} by spec.revision"),
        };
        self.message = format!("{}, {note}", self.message);
    }

    /// Notes that the plugin is active but part of its manifest has no effect.
    pub(super) fn note_unknown_names(&mut self, names: &[String]) {
        self.findings.unknown = names.join("; ");
        if !names.is_empty() && self.state == PluginState::Active && self.message == ACTIVE {
            self.message =
                format!("active, but parts of the manifest have no effect: {}", self.findings.unknown);
        }
    }

    /// Notes that the controller is loaded, but is not run.
    pub(super) fn note_pause(&mut self, cause: &Mismatch) {
        if matches!(self.state, PluginState::Active | PluginState::Degraded) {
            self.state = PluginState::Waiting;
            self.reason = if cause.is_error() {
                ConditionReason::InvalidDeclaration
            } else {
                ConditionReason::NotServed
            };
            self.message = format!("the controller does not run: {cause}");
        }
    }

    /// Notes the declarations that are not true of the cluster. A controller waits for the resources that it reads; other
    /// plugins are called without their objects.
    pub(super) fn note_mismatches(&mut self, kind: Kind, mismatches: &[Mismatch]) {
        if mismatches.is_empty() {
            return;
        }

        let lacks_input = mismatches.iter().any(|it| matches!(it, Mismatch::NotServed(_)));
        let is_waiting = kind == Kind::Controller && lacks_input;
        let error = mismatches.iter().find(|it| it.is_error());
        let effect = match kind {
            Kind::Controller if is_waiting => "the controller cannot start",
            Kind::Controller => "the controller cannot write such objects",
            _ => "the plugin receives no such objects",
        };
        self.findings.unserved = error.map(ToString::to_string).unwrap_or_else(|| {
            let resources: Vec<_> = mismatches.iter().filter_map(Mismatch::unserved).collect();
            format!(
                "the API does not serve {}, so {effect}; install the CustomResourceDefinition, or correct the plugin",
                resources.join(", ")
            )
        });

        let is_starting = self.state == PluginState::Active
            || self.state == PluginState::Waiting && self.reason == ConditionReason::NotServed;
        if is_starting && (is_waiting || error.is_some()) {
            self.state = if is_waiting { PluginState::Waiting } else { PluginState::Degraded };
            self.reason = if error.is_some() {
                ConditionReason::InvalidDeclaration
            } else {
                ConditionReason::NotServed
            };
            self.message.clone_from(&self.findings.unserved);
        } else {
            self.note_uncalled(&self.findings.unserved.clone());
        }
    }

    /// Notes which profiles enable a scheduler plugin. Only those call it.
    pub(super) fn note_profiles(&mut self, profiles: Option<&Vec<String>>) {
        self.profiles = profiles.cloned();
        if profiles.is_some_and(Vec::is_empty)
            && matches!(self.state, PluginState::Active | PluginState::Shadow | PluginState::Canary)
        {
            self.message.push_str(", but no profile enables it: see `orlop plugin enable`");
        }
    }

    /// Notes that the plugin is loaded but the configuration prevents some or all calls.
    pub(super) fn note_uncalled(&mut self, why: &str) {
        if matches!(self.state, PluginState::Active | PluginState::Shadow | PluginState::Canary) {
            self.message = format!("{}, but {why}", self.message);
        }
    }

    /// Marks the plugin as suspended while the breaker is open.
    pub(super) fn suspend(&mut self, last: Option<(&'static str, String)>) {
        let (reason, error) = last.unwrap_or(("Failed", String::new()));
        self.state = PluginState::Suspended;
        self.reason = reason.into();
        self.message =
            format!("suspended after repeated failures, last: {error}; it is retried periodically");
        self.message.push_str(match self.names.kind {
            "admission" => {
                ". Apply a fixed version, exclude the affected objects with spec.objectSelector or \
                 spec.namespaceSelector, or admit requests with spec.failurePolicy: Ignore"
            }
            "scheduler" => {
                ". Apply a fixed version, or let pods be scheduled with spec.failurePolicy: Ignore"
            }
            _ => ". Apply a fixed version, or disable the plugin with spec.enabled: false",
        });
    }

    /// Whether a spec is being staged on which a status for `observed_generation` has no verdict. Retries and restarts do
    /// not count.
    const fn is_loading(&self, observed_generation: i64) -> bool {
        self.loading > self.generation && self.loading > observed_generation
    }
}
