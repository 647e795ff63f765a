//! The status of a Plugin.

pub(crate) mod audit;
pub(crate) mod finalizers;
pub(crate) mod history;
pub(crate) mod masters;
pub(crate) mod rollout;

use crate::unchecked::{entries, or_default, section, status_of};
use crate::{
    ActiveHistory, AuditStatus, CanaryStatus, Condition, ConditionType, Finalizer, MasterReport, ShadowStatus,
};
use orlop_apimachinery::Object;
use orlop_types::resources::PLUGINS;
use orlop_types::{ConditionRef, DecodeError, HasConditions, nullable, string_enum};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;

/// `status`
///
/// It serializes as the leader's merge patch, in which an absent value removes its field. That leaves out the sections
/// that have other writers: `masters`, `audit` and `sharedLists`.
///
/// Every status that the API accepts must be readable, or no master would know which revision to enforce. So a field
/// whose type is narrower than its schema, such as an unsigned number, counts as absent if its value does not fit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PluginStatus {
    /// The generation that the status describes, or 0.
    pub observed_generation: i64,
    /// `None` until a master has reported.
    pub state: Option<PluginState>,
    /// The stage that the requested revision has reached.
    pub stage: Option<Stage>,
    /// Explains the state.
    #[serde(deserialize_with = "nullable")]
    pub message: String,
    /// The digest of the active revision's module, or empty.
    #[serde(deserialize_with = "nullable")]
    pub active_digest: String,
    /// The number of the revision that every master must run.
    #[serde(deserialize_with = "section")]
    pub active_revision: Option<u64>,
    /// Read it with [`Plugin::active_history`](crate::Plugin::active_history), which checks that it is current.
    #[serde(deserialize_with = "section")]
    pub active_history: Option<ActiveHistory>,
    /// The requests that an admission plugin checks: an `orlop_plugin_set::scope::Scope`.
    pub admission: Option<Value>,
    /// The number of the revision in shadow or canary.
    #[serde(deserialize_with = "section")]
    pub candidate_revision: Option<u64>,
    /// The target of an automatic rollback.
    #[serde(deserialize_with = "section")]
    pub standby_revision: Option<u64>,
    /// The endpoints that are not granted, or fail on any master.
    #[serde(deserialize_with = "entries", serialize_with = "null_if_empty")]
    pub endpoints: Vec<EndpointProblem>,
    /// The name of an `orlop_plugin::Kind`, or empty if no module has been read.
    #[serde(deserialize_with = "nullable")]
    pub kind: String,
    /// What `spec.revision` overrides.
    #[serde(deserialize_with = "section")]
    pub pin: Option<PinRecord>,
    /// Its name in profiles and policies.
    #[serde(deserialize_with = "nullable")]
    pub plugin: String,
    /// Read them with [`Self::recorded_finalizers`].
    #[serde(deserialize_with = "entries", serialize_with = "null_if_empty")]
    pub finalizers: Vec<Finalizer>,
    /// The failed calls on all masters.
    #[serde(deserialize_with = "or_default")]
    pub failures: u64,
    /// The profiles that enable a scheduler plugin, or `None` while the scheduler does not know it.
    #[serde(deserialize_with = "section")]
    pub profiles: Option<Vec<String>>,
    /// The permissions that its newest revision needs: a list of `orlop_plugin::manifest::Permission`.
    pub needs: Option<Value>,
    /// The results of the latest shadow.
    #[serde(deserialize_with = "section")]
    pub shadow: Option<ShadowStatus>,
    /// The results of the latest canary.
    #[serde(deserialize_with = "section")]
    pub canary: Option<CanaryStatus>,
    /// The report of each master. The most recent one is last.
    #[serde(deserialize_with = "entries", skip_serializing)]
    pub masters: Vec<MasterReport>,
    /// `Ready` is first.
    #[serde(deserialize_with = "entries")]
    pub conditions: Vec<Condition>,
    /// The controller name of a custom plugin. The status keeps it while the active revision is not loaded.
    #[serde(deserialize_with = "section", skip_serializing_if = "Option::is_none")]
    pub controller: Option<String>,
    /// The results of the continuous audit.
    #[serde(deserialize_with = "section", skip_serializing)]
    pub audit: Option<AuditStatus>,
    /// The lists of all namespaces that an admission plugin queries. Only the admission adapter reads them.
    #[serde(skip_serializing)]
    pub shared_lists: Option<Value>,
}

impl PluginStatus {
    /// Reads only the status of a Plugin.
    ///
    /// # Errors
    /// If a field has the wrong type.
    pub fn of(plugin: &Object) -> Result<Self, DecodeError> {
        status_of(plugin).map_err(|source| DecodeError::new(&PLUGINS, plugin, source))
    }

    /// Whether it reports this state.
    #[must_use]
    pub fn is(&self, state: &PluginState) -> bool {
        self.state.as_ref() == Some(state)
    }

    /// Returns the condition of this type.
    #[must_use]
    pub fn find(&self, type_: &ConditionType) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.type_ == *type_)
    }
}

impl HasConditions for PluginStatus {
    fn conditions(&self) -> impl Iterator<Item = ConditionRef<'_>> {
        self.conditions.iter().map(Condition::to_ref)
    }
}

fn null_if_empty<T: Serialize, S: Serializer>(list: &[T], to: S) -> Result<S::Ok, S::Error> {
    (!list.is_empty()).then_some(list).serialize(to)
}

string_enum! {
    /// `status.state`
    #[derive(Default)]
    pub enum PluginState {
        /// The requested revision is being staged. The previous one stays active.
        #[default]
        Loading,
        /// The requested revision is called, and its results are compared with the active one's.
        Shadow,
        /// The requested revision decides a share of the inputs.
        Canary,
        /// The requested revision is active.
        Active,
        /// The requested revision is active, but it keeps failing, or a master deviates.
        Degraded,
        /// The requested revision is a controller that cannot start until the API serves its resources.
        Waiting,
        /// The requested revision was refused, and the previous one stays active.
        Refused,
        /// The requested revision failed too often or exceeded a budget, and the previous one replaced it.
        RolledBack,
        /// The plugin keeps failing and has no fallback. It is retried periodically.
        Suspended,
        /// The object disables the plugin.
        Disabled,
    }
}

string_enum! {
    /// The stages of a revision, in their order. Only the status of a `PluginRevision` has the last three.
    #[derive(Default)]
    pub enum Stage {
        /// A program waits for this master's build of its interpreter.
        Interpreter,
        /// The module is being fetched.
        #[default]
        Fetch,
        /// Digest, signature, manifest, permissions and configuration are checked.
        Verify,
        /// The module is compiled or loaded from the cache.
        Compile,
        /// The imports are resolved.
        Link,
        /// An instance is created and runs its self-test.
        SelfTest,
        /// More instances are created, so that the first call is fast.
        Warm,
        /// The revision is called with real input, without effect.
        Trial,
        /// The revision is called, and its results are compared.
        Shadow,
        /// The revision decides a share of the inputs.
        Canary,
        /// The revision decides all inputs.
        Active,
        /// The revision finishes its calls in progress.
        Drain,
        /// The revision is ready to take over again.
        Standby,
        /// The revision is no longer in use.
        Retired,
        /// The revision was refused.
        Refused,
        /// The revision was abandoned or rolled back.
        RolledBack,
    }
}

/// An entry of `status.endpoints`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EndpointProblem {
    /// The endpoint's name, or its URL if it has none.
    pub name: String,
    /// CamelCase.
    pub reason: String,
    /// The latest error. It contains neither credentials nor the path of a request.
    pub message: String,
    /// The master that has the problem, unless all have it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub master: String,
}

/// `status.pin`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PinRecord {
    /// The number of the pinned revision.
    pub revision: u64,
    /// The annotation of the rollback, or `None` if the pin lasts until a user removes it.
    pub rollback: Option<String>,
    /// Identifies the fields that the pin has overridden from the start.
    pub spec_hash: String,
    /// The fields in which that spec differed from the revision, each with its hash.
    pub reverted: Vec<(String, String)>,
}
