//! `spec.namespaces`

use orlop_apimachinery::Object;
use orlop_plugin::Kind;
use orlop_plugin_set::Facts;
use orlop_plugin_set::object::{SpecError, check_namespaces};
use serde::Deserialize;
use std::collections::BTreeSet;

/// Returns the namespaces that both a revision and the `current` spec allow. `None` means all.
pub(super) fn effective(facts: &Facts, current: Option<&BTreeSet<String>>) -> Option<BTreeSet<String>> {
    let current = current.filter(|_| is_supported(facts.kind) && !facts.spec.is_builtin());
    match (facts.spec.namespaces.as_ref(), current) {
        (Some(recorded), Some(current)) => Some(recorded & current),
        (recorded, current) => recorded.or(current).cloned(),
    }
}

pub(super) const fn is_supported(kind: Kind) -> bool {
    matches!(kind, Kind::Controller | Kind::Admission)
}

/// Reads the field, even if the rest of the spec is invalid.
pub(super) fn parse(object: &Object) -> Result<Option<BTreeSet<String>>, SpecError> {
    #[derive(Deserialize)]
    struct Fields {
        spec: Spec,
    }
    #[derive(Deserialize)]
    struct Spec {
        namespaces: Option<BTreeSet<String>>,
    }

    let fields: Fields = object.parse().map_err(|error| SpecError::Syntax { message: error.to_string() })?;
    check_namespaces(fields.spec.namespaces.as_ref())?;
    Ok(fields.spec.namespaces)
}
