//! Passes typed fields to Kubernetes' rules for quantities, selectors and taints, which `orlop-apimachinery` implements.

use crate::QuantityText;
use crate::core::v1::{Taint, Toleration};
use crate::meta::v1::LabelSelector;
use orlop_apimachinery::resources::ResourceList;
use orlop_apimachinery::selector::SelectorError;
use orlop_apimachinery::{Quantity, Selector, toleration};
use serde_json::json;
use std::collections::BTreeMap;

/// Parses a quantity. The API server stores no invalid ones.
#[must_use]
pub fn quantity(text: &QuantityText) -> Option<Quantity> {
    Quantity::parse(&text.0).ok()
}

/// Parses a list such as `resources.requests`.
#[must_use]
pub fn resource_list(list: Option<&BTreeMap<String, QuantityText>>) -> ResourceList {
    let entries = list.into_iter().flatten();
    entries.filter_map(|(name, amount)| Some((name.clone(), quantity(amount)?))).collect()
}

/// Compiles a label selector. An absent one selects nothing, and an empty one everything.
///
/// # Errors
/// If it has an unknown operator or an impossible value.
pub fn selector(selector: Option<&LabelSelector>) -> Result<Selector, SelectorError> {
    Selector::from_label_selector(&json!(selector))
}

/// Whether one of the tolerations matches the taint.
#[must_use]
pub fn tolerates(tolerations: &[Toleration], taint: &Taint) -> bool {
    let taint = toleration::Taint {
        key: &taint.key,
        value: taint.value.as_deref().unwrap_or_default(),
        effect: &taint.effect,
    };

    tolerations.iter().any(|it| {
        let toleration = toleration::Toleration {
            key: it.key.as_deref().unwrap_or_default(),
            operator: it.operator.as_deref().unwrap_or_default(),
            value: it.value.as_deref().unwrap_or_default(),
            effect: it.effect.as_deref().unwrap_or_default(),
        };
        toleration.tolerates(&taint)
    })
}
