//! Decides whether a constraint applies to an object, by Gatekeeper's rules for `spec.match`.

use crate::flow::Selection;
use crate::json::{string, text};
use crate::program::Match;
use crate::review::Review;
use anyhow::{Result, ensure};
use regorus::Value;

/// What the criteria see of an object.
pub(crate) struct Subject<'a> {
    group: &'a str,
    kind: &'a str,
    metadata: &'a Value,
    is_namespace: bool,
    /// A Namespace is in itself. Other cluster-scoped objects are in none.
    namespace: Option<&'a str>,
}

impl<'a> Subject<'a> {
    /// `review` provides the fields that the object lacks.
    pub(crate) fn new(object: &'a Value, review: &'a Value) -> Self {
        let group = match string(&object["apiVersion"]) {
            Some(api_version) => api_version.split_once('/').map_or("", |(group, _)| group),
            None => text(&review["kind"]["group"]),
        };
        let kind = string(&object["kind"]).unwrap_or_else(|| text(&review["kind"]["kind"]));
        let metadata = &object["metadata"];

        let is_namespace = group.is_empty() && kind == "Namespace";
        let namespace = if is_namespace {
            Some(text(&metadata["name"]))
        } else {
            [&review["namespace"], &metadata["namespace"]].into_iter().map(text).find(|name| !name.is_empty())
        };
        Self { group, kind, metadata, is_namespace, namespace }
    }

    /// An update matches by either version, so that removing a label does not evade a constraint.
    pub(crate) fn all(review: &'a Review) -> Vec<Self> {
        let mut subjects = vec![Self::new(&review.value["object"], &review.value)];
        if let old @ Value::Object(_) = &review.value["oldObject"] {
            subjects.push(Self::new(old, &review.value));
        }
        subjects
    }

    pub(crate) fn is_in(&self, namespaces: &[String]) -> bool {
        self.namespace.is_some_and(|name| namespaces.iter().any(|pattern| matches_wildcard(pattern, name)))
    }

    fn matches(&self, criteria: &Match, namespace: &Value) -> Result<bool> {
        let is_namespaced = self.namespace.is_some() && !self.is_namespace;
        let other_scope = if is_namespaced { "Cluster" } else { "Namespaced" };

        let is_match = (criteria.kinds.is_empty()
            || criteria.kinds.iter().any(|kinds| kinds.contains(self.group, self.kind)))
            && criteria.scope != other_scope
            && (criteria.namespaces.is_empty()
                || self.namespace.is_none()
                || self.is_in(&criteria.namespaces))
            && !self.is_in(&criteria.excluded_namespaces)
            && criteria.label_selector.as_ref().is_none_or(|selector| selects(selector, self.metadata))
            && self.has_name(&criteria.name);

        match &criteria.namespace_selector {
            Some(selector) if is_match && self.is_namespace => Ok(selects(selector, self.metadata)),
            Some(selector) if is_match && is_namespaced => {
                ensure!(
                    *namespace != Value::Null,
                    "unable to match constraints: namespace selector for namespace-scoped object but missing Namespace"
                );
                Ok(selects(selector, &namespace["metadata"]))
            }
            _ => Ok(is_match),
        }
    }

    fn has_name(&self, pattern: &str) -> bool {
        pattern.is_empty()
            || matches_wildcard(pattern, text(&self.metadata["name"]))
            || (pattern.ends_with('*') && matches_wildcard(pattern, text(&self.metadata["generateName"])))
    }
}

pub(crate) fn matches_any(criteria: &Match, subjects: &[Subject<'_>], namespace: &Value) -> Result<bool> {
    subjects.iter().try_fold(false, |found, subject| Ok(found || subject.matches(criteria, namespace)?))
}

/// Returns the fields of an object that a [`Subject`] reads for these criteria, except for the name of a Namespace.
pub(crate) fn selection<'a>(criteria: impl Iterator<Item = &'a Match>) -> Selection {
    let mut object = Selection::default();
    object.field("apiVersion");
    object.field("kind");
    let metadata = object.field("metadata");
    metadata.field("namespace");

    for criteria in criteria {
        if !criteria.name.is_empty() {
            metadata.field("name");
            metadata.field("generateName");
        }
        for key in criteria.label_selector.iter().chain(&criteria.namespace_selector).flat_map(label_keys) {
            metadata.field("labels").field(key);
        }
    }
    object
}

fn label_keys(selector: &serde_json::Value) -> impl Iterator<Item = &str> {
    let labels = selector["matchLabels"].as_object().into_iter().flat_map(|labels| labels.keys());
    let expressions = selector["matchExpressions"].as_array().into_iter().flatten();
    labels.map(String::as_str).chain(expressions.filter_map(|expression| expression["key"].as_str()))
}

fn matches_wildcard(pattern: &str, name: &str) -> bool {
    match (pattern.starts_with('*'), pattern.trim_matches('*'), pattern.ends_with('*')) {
        (true, part, true) => name.contains(part),
        (true, suffix, false) => name.ends_with(suffix),
        (false, prefix, true) => name.starts_with(prefix),
        (false, whole, false) => name == whole,
    }
}

/// Evaluates a label selector that the build has validated. Depending on `orlop-apimachinery` for this would compile
/// that crate once more.
fn selects(selector: &serde_json::Value, metadata: &Value) -> bool {
    let label = |key: &str| string(&metadata["labels"][key]);
    let is_met = |expression: &serde_json::Value| {
        let value = expression["key"].as_str().and_then(label);
        let is_listed =
            expression["values"].as_array().into_iter().flatten().any(|item| item.as_str() == value);
        match expression["operator"].as_str() {
            Some("In") => is_listed,
            Some("NotIn") => !is_listed,
            Some("Exists") => value.is_some(),
            _ => value.is_none(),
        }
    };

    selector["matchLabels"].as_object().into_iter().flatten().all(|(key, value)| label(key) == value.as_str())
        && selector["matchExpressions"].as_array().into_iter().flatten().all(is_met)
}
