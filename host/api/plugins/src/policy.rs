//! PluginPolicy and SchedulerProfile, which are cluster-scoped.

use crate::unchecked::{entries, status_of};
use crate::{Condition, ConditionType};
use orlop_apimachinery::Object;
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::resources::{PLUGIN_POLICIES, SCHEDULER_PROFILES};
use orlop_types::{ConditionRef, HasConditions, kind, nullable, string_enum};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The operator's settings for all plugins.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct PluginPolicy {
    /// Standard metadata.
    pub metadata: ObjectMeta,
    /// It has the format of `plugins.yaml`, which `orlop_plugin_set::policy` parses.
    pub spec: Value,
    /// Written by the masters.
    #[serde(deserialize_with = "nullable")]
    pub status: PolicyStatus,
}

kind!(PluginPolicy, PLUGIN_POLICIES, metadata);

/// Changes the scheduler's profile of the same name.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct SchedulerProfile {
    /// Standard metadata.
    pub metadata: ObjectMeta,
    /// It has the format of a profile in the scheduler's configuration, which `orlop_scheduler::config` parses.
    pub spec: Value,
    /// Written by the master that schedules.
    #[serde(deserialize_with = "nullable")]
    pub status: PolicyStatus,
}

kind!(SchedulerProfile, SCHEDULER_PROFILES, metadata);

/// The `status` of a PluginPolicy or a SchedulerProfile.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PolicyStatus {
    /// The generation that the status describes, or 0.
    pub observed_generation: i64,
    /// `Accepted` is first. A master that differs from it adds the condition `<master>/Accepted`.
    #[serde(deserialize_with = "entries")]
    pub conditions: Vec<Condition>,
    /// The last spec that was accepted.
    pub accepted: Option<Value>,
    /// The settings of a SchedulerProfile that have no effect.
    #[serde(deserialize_with = "entries", skip_serializing_if = "Vec::is_empty")]
    pub plugins: Vec<ProfileRemark>,
}

impl PolicyStatus {
    /// Reads only the status of an object of either kind.
    ///
    /// # Errors
    /// If a field has the wrong type.
    pub fn of(object: &Object) -> Result<Self, serde_json::Error> {
        status_of(object)
    }

    /// Returns the condition of this type.
    #[must_use]
    pub fn find(&self, type_: &ConditionType) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.type_ == *type_)
    }
}

impl HasConditions for PolicyStatus {
    fn conditions(&self) -> impl Iterator<Item = ConditionRef<'_>> {
        self.conditions.iter().map(Condition::to_ref)
    }
}

/// An entry of a SchedulerProfile's `status.plugins`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ProfileRemark {
    /// The message for the user.
    pub message: String,
    /// The plugin, or else the field, that it is about.
    pub name: String,
    /// Why the setting has no effect.
    pub reason: RemarkReason,
    /// After a failed trial, it identifies the code and the settings that were tried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
}

string_enum! {
    /// Why a setting of a SchedulerProfile has no effect.
    pub enum RemarkReason {
        /// The configuration file takes precedence.
        Overridden,
        /// No active scheduler plugin has this name.
        NotActive,
        /// Another plugin comes first at one of its extension points.
        NotCalled,
        /// The plugin has failed its trial with the new settings.
        TrialFailed,
    }
}
