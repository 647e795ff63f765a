//! `MatchResources`: the requests that a policy or a binding matches.
//!
//! Source: `apiserver/pkg/admission/plugin/policy/matching`.

use crate::rule::Rule;
use crate::target::Target;
use orlop_apimachinery::Selector;
use orlop_client::admission::Operation;
use orlop_registry::Row;
use serde_json::Value;

/// A rule that can be restricted to named objects.
struct Named {
    rule: Rule,
    /// Empty matches all names.
    names: Vec<Box<str>>,
}

/// A parsed `MatchResources`.
pub(super) struct Matched {
    rules: Vec<Named>,
    excluded: Vec<Named>,
    is_equivalent: bool,
    pub(super) namespaces: Selector,
    pub(super) objects: Selector,
}

fn list<'v>(value: &'v Value, key: &str) -> impl Iterator<Item = &'v Value> {
    value.get(key).and_then(Value::as_array).into_iter().flatten()
}

impl Named {
    fn read(rule: &Value) -> Self {
        let names = list(rule, "resourceNames").filter_map(Value::as_str).map(Into::into);
        Self { rule: Rule::read(rule), names: names.collect() }
    }

    fn matches(&self, target: &Target<'_>, operation: Operation, row: &Row) -> bool {
        let (sub, namespaced) = (target.subresource_name(), target.row.namespaced);
        self.rule.matches(operation, &row.gvr, sub, namespaced)
            && (self.names.is_empty() || self.names.iter().any(|name| **name == *target.name))
    }
}

impl Matched {
    pub(super) fn read(matched: &Value) -> Self {
        let selector = |key: &str| match matched.get(key).filter(|selector| !selector.is_null()) {
            Some(selector) => Selector::from_label_selector(selector).unwrap_or_default(),
            None => Selector::everything(),
        };
        Self {
            rules: list(matched, "resourceRules").map(Named::read).collect(),
            excluded: list(matched, "excludeResourceRules").map(Named::read).collect(),
            is_equivalent: matched.get("matchPolicy").and_then(Value::as_str) != Some("Exact"),
            namespaces: selector("namespaceSelector"),
            objects: selector("objectSelector"),
        }
    }

    /// Returns the resource version in which the object is evaluated, or `None` if the request does not match. `others`
    /// are the equivalent resources.
    pub(super) fn row(
        &self,
        target: &Target<'_>,
        operation: Operation,
        others: &mut dyn FnMut() -> Vec<Row>,
    ) -> Option<Row> {
        if self.find(&self.excluded, target, operation, others).is_some() {
            return None;
        }
        if self.rules.is_empty() {
            Some(target.row.clone())
        } else {
            self.find(&self.rules, target, operation, others)
        }
    }

    fn find(
        &self,
        rules: &[Named],
        target: &Target<'_>,
        operation: Operation,
        others: &mut dyn FnMut() -> Vec<Row>,
    ) -> Option<Row> {
        if rules.iter().any(|rule| rule.matches(target, operation, target.row)) {
            return Some(target.row.clone());
        }
        if !self.is_equivalent || rules.is_empty() {
            return None;
        }
        let others = others();
        rules.iter().find_map(|rule| others.iter().find(|row| rule.matches(target, operation, row))).cloned()
    }
}
