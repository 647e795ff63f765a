//! Reads the conditions of all kinds in one way. Most of Kubernetes' kinds have their own type for them.

use crate::meta::v1::Condition;
use crate::{HasStatus, apiextensions, apiregistration, apps, batch, core, string_enum};
use jiff::Timestamp;
use serde_json::Value;

/// What Go reads for a time that is missing or null.
const ZERO_TIME: &str = "0001-01-01T00:00:00Z";

string_enum! {
    /// The `status` of a condition.
    #[derive(Default)]
    pub enum ConditionStatus {
        /// The condition holds.
        True,
        /// The condition does not hold.
        False,
        /// Its writer cannot tell.
        #[default]
        Unknown,
    }
}

/// The fields that all conditions have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConditionRef<'a> {
    /// Such as `Ready`.
    pub type_: &'a str,
    /// `True`, `False` or `Unknown`.
    pub status: &'a str,
    /// Empty if the condition has none.
    pub reason: &'a str,
    /// Empty if the condition has none.
    pub message: &'a str,
    /// When the status last changed.
    pub last_transition_time: Option<Timestamp>,
}

impl ConditionRef<'_> {
    /// Whether the status is `True`.
    #[must_use]
    pub fn is_true(&self) -> bool {
        self.status == ConditionStatus::True.as_str()
    }

    /// Whether the status is `False`. An `Unknown` condition is neither true nor false.
    #[must_use]
    pub fn is_false(&self) -> bool {
        self.status == ConditionStatus::False.as_str()
    }
}

/// An object, a status or a list with conditions.
pub trait HasConditions {
    /// All conditions, in their order.
    fn conditions(&self) -> impl Iterator<Item = ConditionRef<'_>>;

    /// The condition of this type.
    fn condition(&self, type_: &str) -> Option<ConditionRef<'_>> {
        self.conditions().find(|condition| condition.type_ == type_)
    }

    /// Whether the condition of this type exists and is true.
    fn is_condition_true(&self, type_: &str) -> bool {
        self.condition(type_).is_some_and(|condition| condition.is_true())
    }
}

impl HasConditions for [Condition] {
    fn conditions(&self) -> impl Iterator<Item = ConditionRef<'_>> {
        self.iter().map(|condition| ConditionRef {
            type_: &condition.type_,
            status: &condition.status,
            reason: &condition.reason,
            message: &condition.message,
            last_transition_time: Some(condition.last_transition_time.0),
        })
    }
}

/// Returns an object's JSON with a `lastTransitionTime` in each condition, or `None` if it has no conditions.
pub(crate) fn with_transition_times(json: &[u8]) -> Option<Vec<u8>> {
    let mut object: Value = serde_json::from_slice(json).ok()?;
    let conditions = object.pointer_mut("/status/conditions")?.as_array_mut()?;

    for condition in conditions.iter_mut().filter_map(Value::as_object_mut) {
        let time = condition.entry("lastTransitionTime").or_insert(Value::Null);
        if time.is_null() {
            *time = ZERO_TIME.into();
        }
    }
    Some(object.to_string().into_bytes())
}

/// Implements [`HasConditions`] for a list of conditions, and for the kind that has them in its status.
macro_rules! conditions {
    ($($condition:ty $(: $kind:ty)?,)+) => {$(
        impl HasConditions for [$condition] {
            fn conditions(&self) -> impl Iterator<Item = ConditionRef<'_>> {
                self.iter().map(|condition| ConditionRef {
                    type_: &condition.type_,
                    status: &condition.status,
                    reason: condition.reason.as_deref().unwrap_or_default(),
                    message: condition.message.as_deref().unwrap_or_default(),
                    last_transition_time: condition.last_transition_time.as_ref().map(|time| time.0),
                })
            }
        }

        $(impl HasConditions for $kind {
            fn conditions(&self) -> impl Iterator<Item = ConditionRef<'_>> {
                self.status().conditions.as_deref().unwrap_or_default().conditions()
            }
        })?
    )+};
}

conditions! {
    apiextensions::v1::CustomResourceDefinitionCondition,
    apiregistration::v1::APIServiceCondition: apiregistration::v1::APIService,
    apps::v1::DeploymentCondition: apps::v1::Deployment,
    apps::v1::ReplicaSetCondition: apps::v1::ReplicaSet,
    batch::v1::JobCondition: batch::v1::Job,
    crate::certificates::v1::CertificateSigningRequestCondition: crate::certificates::v1::CertificateSigningRequest,
    core::v1::NamespaceCondition: core::v1::Namespace,
    core::v1::NodeCondition: core::v1::Node,
    core::v1::PersistentVolumeClaimCondition: core::v1::PersistentVolumeClaim,
    core::v1::PodCondition: core::v1::Pod,
}
