//! `core/v1.NodeSelector`: terms that are ORed, of requirements that are ANDed.
//!
//! Source: `k8s.io/component-helpers/scheduling/corev1/nodeaffinity`.

use super::{Operator, SelectorError, strings};
use serde_json::Value;

/// One condition of a term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeRequirement {
    /// Label key, or `metadata.name` in `matchFields`.
    pub key: Box<str>,
    /// `In`, `NotIn`, `Exists`, `DoesNotExist`, `GreaterThan` or `LessThan`.
    pub operator: Operator,
    /// Values as given.
    pub values: Vec<Box<str>>,
}

/// Conditions that must all hold. A term without any matches no node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeSelectorTerm {
    /// On labels.
    pub expressions: Vec<NodeRequirement>,
    /// On `metadata.name`.
    pub fields: Vec<NodeRequirement>,
}

/// At least one term must match.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeSelector {
    /// The terms.
    pub terms: Vec<NodeSelectorTerm>,
}

impl NodeRequirement {
    fn from_value(value: &Value) -> Result<Self, SelectorError> {
        let operator = match value.get("operator").and_then(Value::as_str).unwrap_or_default() {
            "In" => Operator::In,
            "NotIn" => Operator::NotIn,
            "Exists" => Operator::Exists,
            "DoesNotExist" => Operator::DoesNotExist,
            "Gt" => Operator::GreaterThan,
            "Lt" => Operator::LessThan,
            other => return Err(SelectorError(format!("{other:?} is not a valid node selector operator"))),
        };
        let key = value.get("key").and_then(Value::as_str).unwrap_or_default().into();
        let values = strings(value.get("values")).into_iter().map(String::into_boxed_str).collect();
        Ok(Self { key, operator, values })
    }

    /// Returns whether the requirement has the number and type of values that its operator needs.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        match self.operator {
            Operator::In | Operator::Equals | Operator::NotIn | Operator::NotEquals => {
                !self.values.is_empty()
            }
            Operator::Exists | Operator::DoesNotExist => self.values.is_empty(),
            Operator::GreaterThan | Operator::LessThan => {
                matches!(&self.values[..], [value] if value.parse::<i64>().is_ok())
            }
        }
    }

    /// Returns whether the operator is a negation, and therefore matches nodes without the label.
    #[must_use]
    pub const fn is_negated(&self) -> bool {
        matches!(self.operator, Operator::NotIn | Operator::NotEquals | Operator::DoesNotExist)
    }

    /// Returns whether a label value satisfies the operator's positive form: `In` for `NotIn`, and `Exists`
    /// for `DoesNotExist`. A label index uses this to find nodes, and then applies [`Self::is_negated`].
    #[must_use]
    pub fn selects(&self, value: &str) -> bool {
        let pair = || value.parse::<i64>().ok().zip(self.values.first()?.parse::<i64>().ok());
        match self.operator {
            Operator::In | Operator::Equals | Operator::NotIn | Operator::NotEquals => {
                self.values.iter().any(|v| v.as_ref() == value)
            }
            Operator::Exists | Operator::DoesNotExist => true,
            Operator::GreaterThan => pair().is_some_and(|(l, r)| l > r),
            Operator::LessThan => pair().is_some_and(|(l, r)| l < r),
        }
    }

    /// Returns whether a node satisfies the requirement, given its value for the key.
    #[must_use]
    pub fn matches(&self, value: Option<&str>) -> bool {
        value.is_some_and(|value| self.selects(value)) != self.is_negated()
    }
}

impl NodeSelectorTerm {
    /// A term from JSON.
    ///
    /// # Errors
    /// [`SelectorError`] for an unknown operator.
    pub fn from_value(value: &Value) -> Result<Self, SelectorError> {
        let list = |name: &str| {
            let items = value.get(name).and_then(Value::as_array).into_iter().flatten();
            items.map(NodeRequirement::from_value).collect::<Result<Vec<_>, _>>()
        };
        Ok(Self { expressions: list("matchExpressions")?, fields: list("matchFields")? })
    }

    /// Returns whether the term is non-empty and well formed. The scheduler skips all other terms.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let is_name_field = |field: &NodeRequirement| {
            field.key.as_ref() == "metadata.name"
                && field.values.len() == 1
                && matches!(field.operator, Operator::In | Operator::NotIn)
        };
        (!self.expressions.is_empty() || !self.fields.is_empty())
            && self.expressions.iter().all(NodeRequirement::is_valid)
            && self.fields.iter().all(is_name_field)
    }

    /// Returns whether a node with this name and these labels matches the term.
    #[must_use]
    pub fn matches<'a>(&self, name: &str, label: impl Fn(&str) -> Option<&'a str>) -> bool {
        (!self.expressions.is_empty() || !self.fields.is_empty())
            && self.expressions.iter().all(|r| r.matches(label(&r.key)))
            && self.fields.iter().all(|r| r.matches((r.key.as_ref() == "metadata.name").then_some(name)))
    }
}

impl NodeSelector {
    /// Parses a selector such as `requiredDuringSchedulingIgnoredDuringExecution`.
    ///
    /// # Errors
    /// [`SelectorError`] for an unknown operator.
    pub fn from_value(value: &Value) -> Result<Self, SelectorError> {
        let terms = value.get("nodeSelectorTerms").and_then(Value::as_array).into_iter().flatten();
        Ok(Self { terms: terms.map(NodeSelectorTerm::from_value).collect::<Result<_, _>>()? })
    }

    /// Returns whether a node with this name and these labels matches any term.
    #[must_use]
    pub fn matches<'a>(&self, name: &str, label: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.terms.iter().any(|term| term.matches(name, &label))
    }
}
