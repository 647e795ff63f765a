//! Sorts the pods of a group into *shapes* of interchangeable pods, and finds out how they affect each other.
//!
//! This only prunes the search. Whether a pod fits a node is always decided by the filter plugins.

use super::effort::Allowance;
use super::{Interrupted, evaluate_pod};
use crate::framework::PodDependency;
use crate::placement::{Placer, PodClass};
use crate::pod::Uid;
use crate::pod::relations::Term;
use crate::table::Footprint;
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};
use std::time::Instant;

const HOSTNAME: &str = "kubernetes.io/hostname";
/// The labels that number the pods of a workload end with these.
const ORDINALS: [&str; 4] = ["-index", "/pod-name", "job-name", "/job-key"];

/// Whether one of these pods has an affinity that only a pod outside them can satisfy.
pub(super) fn needs_other_pods(placer: &Placer, pods: &[Uid]) -> bool {
    /// With more distinct terms, the answer is yes, which never rules a group out.
    const MAX_TERMS: usize = 16;

    let all = || pods.iter().filter_map(|uid| Some(placer.pods().get(uid)?.class.as_ref()?.relations()));
    let mut satisfied = Vec::new();
    for term in all().flat_map(|pod| &pod.affinity) {
        if !satisfied.contains(&term) {
            if satisfied.len() == MAX_TERMS || !all().any(|pod| pod.may_be_selected_by(term)) {
                return true;
            }
            satisfied.push(term);
        }
    }
    false
}

/// See the module.
pub(super) struct Shape {
    pub(super) pods: Vec<Uid>,
    pub(super) footprint: Footprint,
    class: PodClass,
    /// Whether a plugin may accept a node only after any other pod was placed.
    pub(super) is_unpredictable: bool,
    /// Whether placing these pods one by one, on any nodes that fit, places as many as possible.
    pub(super) is_greedy_optimal: bool,
    /// The shapes whose pods can make further nodes satisfy its affinity.
    pub(super) depends_on: Vec<usize>,
    /// The topology keys in whose domains at most one of these pods fits.
    pub(super) exclusive_keys: Vec<String>,
}

impl Shape {
    fn new(placer: &mut Placer, uid: &Uid, now: Instant) -> Result<Self, Interrupted> {
        let open = evaluate_pod(placer, uid, now)?;
        let mut plugins = placer.evaluator(&open, now).filters_waiting_for_pods();
        // Affinity is handled by `depends_on`.
        plugins.retain(|it| !matches!(it, PodDependency::PodAffinity | PodDependency::Capacity));

        let pod = open.class().relations();
        let repelling = pod.anti_affinity.iter();
        let across_nodes = repelling.clone().filter(|term| term.topology_key != HOSTNAME).chain(&pod.spread);
        let is_greedy_optimal = across_nodes.count() <= 1
            && !pod.affinity.iter().any(|term| pod.may_be_selected_by(term))
            && plugins.iter().all(|it| *it == PodDependency::TopologySpread && !pod.spread.is_empty())
            && !placer.devices().affects_other_nodes(uid);
        let exclusive = repelling.filter(|term| pod.is_selected_by_own(term));

        Ok(Self {
            pods: Vec::new(),
            footprint: placer.pods().get(uid).map(|pod| pod.footprint.clone()).unwrap_or_default(),
            class: open.class().clone(),
            is_unpredictable: !plugins.is_empty(),
            is_greedy_optimal,
            depends_on: Vec::new(),
            exclusive_keys: exclusive.map(|term| term.topology_key.clone()).collect(),
        })
    }

    /// Whether the other pods of the group can only take nodes away from it.
    pub(super) fn is_independent(&self) -> bool {
        !self.is_unpredictable && self.depends_on.is_empty()
    }

    pub(super) fn claims_devices(&self) -> bool {
        self.class.claims_devices()
    }

    /// Returns the topology keys of its terms, except the host name.
    pub(super) fn topology_keys(&self) -> impl Iterator<Item = &str> {
        self.class.relations().terms().map(|term| term.topology_key.as_str()).filter(|key| *key != HOSTNAME)
    }

    fn is_attracted_by(&self, other: &Self) -> bool {
        let pod = self.class.relations();
        let other = other.class.relations();

        // A pod with the same affinity goes only where this one could go already.
        let is_peer =
            pod.affinity == other.affinity && pod.affinity.iter().all(|term| pod.is_selected_by_own(term));
        !is_peer && pod.affinity.iter().any(|term| other.may_be_selected_by(term))
    }
}

/// Returns the shapes in the order of their first pods.
pub(super) fn of(
    placer: &mut Placer,
    pods: &[Uid],
    allowance: &mut Allowance,
    now: Instant,
) -> Result<Vec<Shape>, Interrupted> {
    let classes: Vec<_> = pods.iter().map(|uid| placer.pods().get(uid)?.class.clone()).collect();
    let selected = selected_labels(classes.iter().flatten());

    let mut shapes = Vec::new();
    let mut by_class = HashMap::new();
    let mut by_fields = HashMap::new();
    for (uid, class) in pods.iter().zip(&classes) {
        let position = *by_class.entry(class.as_ref().map(PodClass::key)).or_insert_with(|| {
            let fields = class.as_ref().map(|class| anonymous_fields(placer, uid, class, &selected));
            *by_fields.entry(fields).or_insert(shapes.len())
        });
        if position == shapes.len() {
            allowance.spend(placer.table().nodes() as usize)?;
            shapes.push(Shape::new(placer, uid, now)?);
        }
        shapes[position].pods.push(uid.clone());
    }

    for at in 0..shapes.len() {
        allowance.spend(shapes.len())?;
        let others = (0..shapes.len()).filter(|other| *other != at);
        shapes[at].depends_on = others.filter(|other| shapes[at].is_attracted_by(&shapes[*other])).collect();
    }
    Ok(shapes)
}

/// Returns the label keys that the terms of these classes use.
fn selected_labels<'a>(classes: impl Iterator<Item = &'a PodClass>) -> BTreeSet<&'a str> {
    classes.flat_map(|class| class.relations().terms()).flat_map(Term::label_keys).collect()
}

/// Returns what plugins read of a pod, without what only names it.
fn anonymous_fields(placer: &Placer, uid: &Uid, class: &PodClass, selected: &BTreeSet<&str>) -> String {
    let mut pod = class.pod().clone();
    if let Some(Value::Object(labels)) = pod.pointer_mut("/metadata/labels") {
        labels
            .retain(|key, _| selected.contains(key.as_str()) || !ORDINALS.iter().any(|it| key.ends_with(it)));
    }
    for path in ["/computed/claimant", "/computed/resourceClaims", "/computed/extendedResourceClaim/name"] {
        if let Some(field) = pod.pointer_mut(path) {
            *field = Value::Null;
        }
    }

    let profile = placer.pods().get(uid).map_or("", |pod| &pod.scheduler);
    format!("{profile}{pod}{}", placer.devices().describe_claims(uid))
}
