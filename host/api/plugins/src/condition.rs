//! The conditions of the plugin system's objects.

use orlop_types::meta::v1::Time;
use orlop_types::{ConditionRef, ConditionStatus, nullable, string_enum};
use serde::{Deserialize, Serialize};

/// An entry of `status.conditions`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// What it is about.
    #[serde(rename = "type")]
    pub type_: ConditionType,
    /// Whether that holds.
    #[serde(default)]
    pub status: ConditionStatus,
    /// Why.
    #[serde(default = "no_reason")]
    pub reason: ConditionReason,
    /// The message for the user.
    #[serde(default, deserialize_with = "nullable")]
    pub message: String,
    /// When `status` last changed.
    pub last_transition_time: Option<Time>,
    /// The generation that it describes.
    #[serde(default)]
    pub observed_generation: i64,
}

impl Condition {
    pub(crate) fn to_ref(&self) -> ConditionRef<'_> {
        ConditionRef {
            type_: self.type_.as_str(),
            status: self.status.as_str(),
            reason: self.reason.as_str(),
            message: &self.message,
            last_transition_time: self.last_transition_time.as_ref().map(|time| time.0),
        }
    }
}

fn no_reason() -> ConditionReason {
    ConditionReason::from("")
}

string_enum! {
    /// The `type` of a condition. Most of a Plugin's conditions exist only while they report something.
    pub enum ConditionType {
        /// True if the spec of a Plugin is in effect.
        Ready,
        /// False while a master reports that the plugin's RBAC objects are insufficient.
        RolesBound,
        /// False if the requested revision has refused its configuration.
        ConfigAccepted,
        /// False if the requested revision has failed on inputs in its trial.
        InputsHandled,
        /// False if the manifest has unknown names.
        NamesKnown,
        /// False if a CRD of the active revision cannot be installed.
        CrdsInstalled = "CRDsInstalled",
        /// False while objects have a stranded finalizer, and unknown while they are being counted.
        FinalizersHandled,
        /// False if the API does not serve a resource as the plugin declares it.
        ResourcesServed,
        /// False if a master deviates from the cluster.
        MastersAgree,
        /// False if an endpoint is not granted, or fails.
        EndpointsReady,
        /// False for a controller whose plans keep failing.
        Progressing,
        /// Reports what a scheduler plugin costs.
        Measured,
        /// False for a built-in admission plugin that does not check every request.
        Enforcing,
        /// True if the active revision takes the place of a built-in plugin.
        ReplacesBuiltin,
        /// The stage `Fetch`.
        Fetched,
        /// The stage `Verify`.
        Verified,
        /// The stage `Compile`.
        Compiled,
        /// The stage `Link`.
        Linked,
        /// The stage `SelfTest`.
        SelfTested,
        /// The stage `Warm`.
        Warmed,
        /// The stage `Shadow`.
        Shadowed,
        /// The stage `Canary`.
        CanaryPassed,
        /// True if the spec of a PluginPolicy or a SchedulerProfile is in effect.
        Accepted,
    }
}

string_enum! {
    /// The `reason` of a condition. The name of a state, or of a failure of a call or an endpoint, can be one too.
    pub enum ConditionReason {
        /// The requested revision is active.
        Activated,
        /// The revision has passed this stage.
        Passed,
        /// A master has not loaded the revision yet.
        Loading,
        /// The revision is in shadow.
        Shadow,
        /// The revision is a canary.
        Canary,
        /// `spec.enabled` is false.
        Disabled,
        /// `spec.revision` overrides a later change of the spec.
        Pinned,
        /// The spec is invalid.
        InvalidSpec,
        /// The module cannot be fetched.
        FetchFailed,
        /// A chunk of the module does not exist.
        ChunkMissing,
        /// The master does not have the program's interpreter.
        InterpreterUnavailable,
        /// The module does not have the digest that the spec requires.
        DigestMismatch,
        /// The module is not signed as the policy requires.
        SignatureRefused,
        /// The code of a program declares something else than its manifest.
        ManifestMismatch,
        /// The module was built for an interface that this release no longer has.
        RetiredWorld,
        /// The plugin lacks a permission.
        Forbidden,
        /// The plugin's permissions could not be checked.
        ReviewFailed,
        /// This installation excludes the plugin.
        NotEnabled,
        /// The policy forbids user plugins, or another plugin has the name.
        NotAllowed,
        /// The object has the name of a built-in plugin that the module cannot replace.
        NameConflict,
        /// The API does not serve a resource that the plugin declares.
        NotServed,
        /// The cluster contradicts what the plugin declares.
        InvalidDeclaration,
        /// A CRD cannot be installed.
        InstallFailed,
        /// Objects have a finalizer that no active revision handles, or would handle after an update.
        StrandedFinalizers,
        /// `spec.revision` names no revision of this plugin.
        RevisionNotFound,
        /// The revision cannot be rolled out as `spec.rollout` specifies.
        RolloutImpossible,
        /// The revision has failed its trial.
        TrialFailed,
        /// The trial could not be run.
        TrialIncomplete,
        /// The revision has failed on some inputs of its trial, and was activated anyway.
        FailuresTolerated,
        /// The revision has failed repeatedly.
        RolledBack,
        /// The revision has exceeded its latency budget.
        TooSlow,
        /// The candidate has exceeded its budget of failures.
        TooManyFailures,
        /// The candidate has exceeded its budget of different results.
        TooManyDifferences,
        /// The candidate cannot be compared with the active revision.
        Incomparable,
        /// A master has suspended the plugin.
        Suspended,
        /// A master cannot load the revision.
        LoadFailed,
        /// Two masters have different policies for the plugin.
        PolicyDiffers,
        /// The plugin has failed on every input so far.
        ProbesFail,
        /// An admission plugin fails on the objects that it reads.
        ContextFails,
        /// A scheduling rule has failed for every pod that it has selected.
        RuleFails,
        /// No plan of a controller completes its writes.
        NoProgress,
        /// The manifest has unknown names.
        UnknownNames,
        /// The spec does not grant an endpoint that the plugin needs.
        NotGranted,
        /// The API server does not know the rules of an attached admission plugin yet.
        RulesNotRegistered,
        /// The API server does not call an attached admission plugin.
        NotEnforced,
        /// The reason of `Measured`.
        Cost,
        /// The reason of `Enforcing`.
        Weakened,
        /// The reason of `ReplacesBuiltin`.
        Replacement,
        /// The whole spec of a PluginPolicy or a SchedulerProfile is in effect.
        InForce,
        /// The spec is in effect, except for the settings that the message lists.
        PartlyInForce,
        /// A file takes precedence over the spec.
        Overridden,
        /// The spec or the module was refused.
        Refused,
        /// A master does not apply the PluginPolicy that the leader has accepted.
        Differs,
    }
}
