//! The terms by which a pod's node depends on other pods, as far as the plugins of its profile read them.

use orlop_apimachinery::Selector;
use orlop_types::meta::v1::LabelSelector;
use orlop_types::{nullable, rules};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Relations {
    namespace: Option<String>,
    labels: Vec<(Box<str>, Box<str>)>,
    /// The required terms of `podAffinity`.
    pub(crate) affinity: Vec<Term>,
    /// The required terms of `podAntiAffinity`.
    pub(crate) anti_affinity: Vec<Term>,
    /// The topology spread constraints that can reject a node.
    pub(crate) spread: Vec<Term>,
}

impl Relations {
    /// Reads the projection of a pod.
    pub(crate) fn of(pod: &Value) -> Result<Self, serde_json::Error> {
        let View { metadata, spec } = View::deserialize(pod)?;
        let mut spread = spec.topology_spread_constraints;
        spread.retain(|term| term.when_unsatisfiable.as_deref() != Some("ScheduleAnyway"));

        Ok(Self {
            namespace: metadata.namespace,
            labels: metadata.labels.into_iter().collect(),
            affinity: spec.affinity.pod_affinity.required_during_scheduling_ignored_during_execution,
            anti_affinity: spec
                .affinity
                .pod_anti_affinity
                .required_during_scheduling_ignored_during_execution,
            spread,
        })
    }

    pub(crate) fn terms(&self) -> impl Iterator<Item = &Term> {
        self.affinity.iter().chain(&self.anti_affinity).chain(&self.spread)
    }

    /// Whether a term's label selector matches this pod.
    pub(crate) fn may_be_selected_by(&self, term: &Term) -> bool {
        term.label_selector.compiled.as_ref().is_some_and(|selector| selector.matches(&self.labels))
    }

    /// Whether one of its own terms certainly selects this pod.
    pub(crate) fn is_selected_by_own(&self, term: &Term) -> bool {
        let is_default = term.namespaces.is_empty() && term.namespace_selector.is_none();
        let is_listed = self.namespace.as_ref().is_some_and(|own| term.namespaces.contains(own));
        (is_default || is_listed) && self.may_be_selected_by(term)
    }
}

/// A term of a pod affinity, or a topology spread constraint.
#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Term {
    #[serde(deserialize_with = "nullable")]
    pub(crate) topology_key: String,
    label_selector: PodSelector,
    #[serde(deserialize_with = "nullable")]
    match_label_keys: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    mismatch_label_keys: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    namespaces: Vec<String>,
    namespace_selector: Option<LabelSelector>,
    when_unsatisfiable: Option<String>,
}

impl Term {
    /// Returns the keys of the pod labels that it uses.
    pub(crate) fn label_keys(&self) -> impl Iterator<Item = &str> {
        let selector = self.label_selector.written.iter();
        let equal = selector.clone().flat_map(|it| &it.match_labels).flat_map(BTreeMap::keys);
        let expressions = selector.flat_map(|it| &it.match_expressions).flatten().map(|it| &it.key);
        equal
            .chain(expressions)
            .chain(&self.match_label_keys)
            .chain(&self.mismatch_label_keys)
            .map(String::as_str)
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(from = "Option<LabelSelector>")]
struct PodSelector {
    written: Option<LabelSelector>,
    /// `None` if it is absent or invalid, and then it selects no pod.
    compiled: Option<Selector>,
}

impl From<Option<LabelSelector>> for PodSelector {
    fn from(written: Option<LabelSelector>) -> Self {
        Self { compiled: written.as_ref().and_then(|it| rules::selector(Some(it)).ok()), written }
    }
}

impl PartialEq for PodSelector {
    fn eq(&self, other: &Self) -> bool {
        self.written == other.written
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct View {
    #[serde(deserialize_with = "nullable")]
    metadata: Metadata,
    #[serde(deserialize_with = "nullable")]
    spec: Spec,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    namespace: Option<String>,
    #[serde(deserialize_with = "nullable")]
    labels: BTreeMap<Box<str>, Box<str>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    #[serde(deserialize_with = "nullable")]
    affinity: Affinity,
    #[serde(deserialize_with = "nullable")]
    topology_spread_constraints: Vec<Term>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Affinity {
    #[serde(deserialize_with = "nullable")]
    pod_affinity: Terms,
    #[serde(deserialize_with = "nullable")]
    pod_anti_affinity: Terms,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Terms {
    #[serde(deserialize_with = "nullable")]
    required_during_scheduling_ignored_during_execution: Vec<Term>,
}
