//! Matching tolerations against taints.
//!
//! The types borrow their fields, so any representation of a pod or node can use them without allocating.
//! An absent field is the empty string. Source: `k8s.io/api/core/v1` (`ToleratesTaint`).

use crate::json::key::text;
use serde_json::Value;

/// The fields of a taint that take part in matching.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Taint<'a> {
    /// The taint's key.
    pub key: &'a str,
    /// The taint's value.
    pub value: &'a str,
    /// `NoSchedule`, `PreferNoSchedule` or `NoExecute`.
    pub effect: &'a str,
}

/// The fields of a toleration that take part in matching.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Toleration<'a> {
    /// The key to match. An empty key matches every key, with either operator.
    pub key: &'a str,
    /// `Exists` or `Equal`. Empty means `Equal`.
    pub operator: &'a str,
    /// The value that `Equal` compares.
    pub value: &'a str,
    /// The effect to match. An empty effect matches every effect.
    pub effect: &'a str,
}

impl<'a> Taint<'a> {
    /// Borrows from an item of a node's `spec.taints`.
    #[must_use]
    pub fn from_value(taint: &'a Value) -> Self {
        Self { key: text(taint, "key"), value: text(taint, "value"), effect: text(taint, "effect") }
    }
}

impl<'a> Toleration<'a> {
    /// Borrows from an item of a pod's `spec.tolerations`.
    #[must_use]
    pub fn from_value(toleration: &'a Value) -> Self {
        Self {
            key: text(toleration, "key"),
            operator: text(toleration, "operator"),
            value: text(toleration, "value"),
            effect: text(toleration, "effect"),
        }
    }

    /// Returns whether the toleration matches the taint.
    ///
    /// Unknown operators match nothing. That includes `Lt` and `Gt`, whose feature gate is off by default.
    #[must_use]
    pub fn tolerates(&self, taint: &Taint<'_>) -> bool {
        self.applies_to(taint.key, taint.effect)
            && match self.operator {
                "" | "Equal" => self.value == taint.value,
                "Exists" => true,
                _ => false,
            }
    }

    /// Returns whether the key and effect match, ignoring operator and value.
    ///
    /// This is the test that the `DefaultTolerationSeconds` admission plugin uses.
    #[must_use]
    pub fn applies_to(&self, key: &str, effect: &str) -> bool {
        (self.effect.is_empty() || self.effect == effect) && (self.key.is_empty() || self.key == key)
    }
}

/// Returns whether any item of the JSON array `tolerations` matches the taint.
#[must_use]
pub fn any_tolerates(tolerations: &Value, taint: &Taint<'_>) -> bool {
    crate::json::items(tolerations).any(|toleration| Toleration::from_value(toleration).tolerates(taint))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn key_effect_and_value_must_match() {
        let taint = json!({"key": "gpu", "value": "1", "effect": "NoSchedule"});
        for (toleration, expected) in [
            (json!({"key": "gpu", "value": "1"}), true),
            (json!({"key": "gpu", "operator": "Equal", "value": "2"}), false),
            (json!({"key": "gpu", "operator": "Exists", "effect": "NoSchedule"}), true),
            (json!({"key": "gpu", "operator": "Exists", "effect": "NoExecute"}), false),
            (json!({"key": "ssd", "operator": "Exists"}), false),
            (json!({"operator": "Exists"}), true),
            (json!({"value": "1"}), true),
            (json!({}), false),
            (json!({"key": "gpu", "operator": "Gt", "value": "0"}), false),
        ] {
            assert_eq!(
                any_tolerates(&json!([toleration]), &Taint::from_value(&taint)),
                expected,
                "{toleration}"
            );
        }
        assert!(!any_tolerates(&Value::Null, &Taint::default()));
    }
}
