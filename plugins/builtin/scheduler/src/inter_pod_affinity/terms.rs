//! Affinity terms and the pods that they are matched against.
//!
//! Source: `AffinityTerm` of `pkg/scheduler/framework/types.go`.

use orlop_sdk::apimachinery::json::key;
use orlop_sdk::apimachinery::raw;
use orlop_sdk::apimachinery::selector::Selector;
use orlop_sdk::serde_json::{self, Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The pod fields that terms match. Labels are JSON text, which needs less memory than a tree.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Subject {
    namespace: Box<str>,
    namespace_labels: Box<[u8]>,
    labels: Box<[u8]>,
}

/// One term.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Term {
    pub(crate) topology_key: String,
    namespaces: Vec<String>,
    namespace_selector: Selector,
    selector: Selector,
}

/// All terms of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Terms {
    pub(crate) affinity: Vec<Term>,
    pub(crate) anti_affinity: Vec<Term>,
    /// The preferred terms with their weights, which are negative for anti-affinity.
    pub(crate) preferred: Vec<(i64, Term)>,
}

/// A pod, placed or not.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Pod {
    pub(crate) subject: Subject,
    pub(crate) terms: Terms,
}

impl Term {
    /// Reads a term of the pod with this `metadata`.
    fn read(term: &Value, metadata: &Value) -> Result<Self, String> {
        let null = Value::Null;
        let namespaces = term.get("namespaces").and_then(Value::as_array).into_iter().flatten();
        let mut namespaces: Vec<String> = namespaces.filter_map(|n| n.as_str().map(str::to_owned)).collect();
        let namespace_selector = term.get("namespaceSelector").unwrap_or(&null);
        if namespaces.is_empty() && namespace_selector.is_null() {
            namespaces.push(key::text(metadata, "namespace").to_owned());
        }
        let selector = narrowed(term, &metadata["labels"]);
        Ok(Self {
            topology_key: term.get("topologyKey").and_then(Value::as_str).unwrap_or("").to_owned(),
            namespaces,
            namespace_selector: Selector::from_label_selector(namespace_selector)
                .map_err(|e| e.to_string())?,
            selector: Selector::from_label_selector(&selector).map_err(|e| e.to_string())?,
        })
    }

    /// Whether the term matches the pod.
    pub(crate) fn matches(&self, pod: &Subject) -> bool {
        let here = self.namespaces.iter().any(|namespace| **namespace == *pod.namespace)
            || self.namespace_selector.matches_json(&pod.namespace_labels);
        here && self.selector.matches_json(&pod.labels)
    }
}

/// Returns the term's selector with `matchLabelKeys` and `mismatchLabelKeys` merged in. The API server may already have
/// merged them; doing so again has no effect.
fn narrowed(term: &Value, labels: &Value) -> Value {
    let mut selector = term.get("labelSelector").cloned().unwrap_or_default();
    if !selector.is_object() {
        return selector;
    }
    let mut expressions =
        selector.get("matchExpressions").and_then(Value::as_array).cloned().unwrap_or_default();
    for (field, operator) in [("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")] {
        for key in term.get(field).and_then(Value::as_array).into_iter().flatten() {
            if let Some(value) = key.as_str().and_then(|key| labels.get(key)) {
                expressions.push(json!({"key": key, "operator": operator, "values": [value]}));
            }
        }
    }
    if !expressions.is_empty() {
        selector["matchExpressions"] = Value::Array(expressions);
    }
    selector
}

fn required(pod: &Value, kind: &str) -> impl Iterator<Item = Result<Term, String>> {
    key::items(&pod["spec"]["affinity"][kind], "requiredDuringSchedulingIgnoredDuringExecution")
        .map(|term| Term::read(term, &pod["metadata"]))
}

fn preferred(pod: &Value) -> impl Iterator<Item = Result<(i64, Term), String>> {
    [("podAffinity", 1), ("podAntiAffinity", -1)].into_iter().flat_map(move |(kind, sign)| {
        let terms =
            key::items(&pod["spec"]["affinity"][kind], "preferredDuringSchedulingIgnoredDuringExecution");
        terms.map(move |term| {
            let weight = term["weight"].as_i64().unwrap_or(0);
            Ok((sign * weight, Term::read(&term["podAffinityTerm"], &pod["metadata"])?))
        })
    })
}

impl Pod {
    /// Reads a pending pod. An invalid term is an error.
    pub(crate) fn read(pod: &Value) -> Result<Self, String> {
        let text = |labels: &Value| serde_json::to_vec(labels).unwrap_or_default().into();
        let subject = Subject {
            namespace: key::text(&pod["metadata"], "namespace").into(),
            namespace_labels: text(&pod["computed"]["namespaceLabels"]),
            labels: text(&pod["metadata"]["labels"]),
        };
        let terms = Terms {
            affinity: required(pod, "podAffinity").collect::<Result<_, _>>()?,
            anti_affinity: required(pod, "podAntiAffinity").collect::<Result<_, _>>()?,
            preferred: preferred(pod).collect::<Result<_, _>>()?,
        };
        Ok(Self { subject, terms })
    }

    /// Returns the pod with only the labels that are among `keys`, or that its own terms select.
    pub(crate) fn reduced_to(&self, keys: &BTreeSet<String>) -> Self {
        let own: BTreeSet<_> = self.terms.label_keys().collect();
        let labels: BTreeMap<_, _> = raw::members(&self.subject.labels)
            .filter_map(|(key, value)| Some((str::from_utf8(key).ok()?, raw::string(value)?)))
            .filter(|(key, _)| keys.contains(*key) || own.contains(key))
            .collect();
        let mut pod = self.clone();
        pod.subject.labels = serde_json::to_vec(&labels).unwrap_or_default().into();
        pod
    }

    /// Reads a placed pod, skipping invalid terms. It is parsed only if it has terms.
    pub(crate) fn read_placed(json: &[u8]) -> Self {
        let metadata = raw::member(json, "metadata").unwrap_or_default();
        let subject = Subject {
            namespace: raw::member(metadata, "namespace").and_then(raw::string).unwrap_or_default().into(),
            namespace_labels: raw::at(json, &["computed", "namespaceLabels"]).unwrap_or_default().into(),
            labels: raw::member(metadata, "labels").unwrap_or_default().into(),
        };
        if raw::at(json, &["spec", "affinity"]).is_none() {
            return Self { subject, terms: Terms::default() };
        }
        #[expect(clippy::expect_used, reason = "after the trap, the host isolates the pod")]
        let pod = serde_json::from_slice(json).expect("a placed pod is not valid JSON");
        let terms = Terms {
            affinity: required(&pod, "podAffinity").flatten().collect(),
            anti_affinity: required(&pod, "podAntiAffinity").flatten().collect(),
            preferred: preferred(&pod).flatten().collect(),
        };
        Self { subject, terms }
    }
}

impl Terms {
    /// Iterates over the keys of the pod labels that the terms select.
    pub(crate) fn label_keys(&self) -> impl Iterator<Item = &str> {
        let all = self
            .affinity
            .iter()
            .chain(&self.anti_affinity)
            .chain(self.preferred.iter().map(|(_, term)| term));
        all.flat_map(|term| term.selector.requirements()).map(|requirement| &*requirement.key)
    }

    /// Whether there are none.
    pub(crate) const fn is_empty(&self) -> bool {
        self.affinity.is_empty() && self.anti_affinity.is_empty() && self.preferred.is_empty()
    }

    /// Whether there are required affinity terms and the pod matches all of them.
    pub(crate) fn attract(&self, pod: &Subject) -> bool {
        !self.affinity.is_empty() && self.affinity.iter().all(|term| term.matches(pod))
    }
}
