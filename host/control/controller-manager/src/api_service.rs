//! A view of an APIService.

use orlop_types::apiregistration::v1::APIServiceCondition;
use orlop_types::resources::API_SERVICES;
use orlop_types::{HasConditions, kind, nullable};
use serde::Deserialize;
use serde::de::IgnoredAny;

/// Whether an APIService has a server behind it, and how good a choice that is.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Registration {
    spec: Spec,
    #[serde(deserialize_with = "nullable")]
    status: Status,
}

kind!(Registration, API_SERVICES);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    service: Option<IgnoredAny>,
    version_priority: Option<i64>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    #[serde(deserialize_with = "nullable")]
    conditions: Vec<APIServiceCondition>,
}

impl Registration {
    /// False for the APIService that a CRD or a built-in group registers.
    pub(crate) const fn is_aggregated(&self) -> bool {
        self.spec.service.is_some()
    }

    /// Among the versions of a group, the greatest is preferred.
    pub(crate) fn rank(&self) -> (bool, Option<i64>) {
        (self.status.conditions.is_condition_true("Available"), self.spec.version_priority)
    }
}
