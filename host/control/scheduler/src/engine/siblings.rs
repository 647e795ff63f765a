//! Pods of one workload read alike: what was made of the first is good for those that follow.
//!
//! Invariant: a pod is read as its sibling was only where it differs from it in nothing but [`OWN`], where no plugin
//! reads any of these, and where nothing that other objects say about pods has changed since.

use crate::pod::{PodFacts, ScheduledCondition};
use crate::profile::{ClassDef, Profile};
use crate::table::Footprint;
use orlop_apimachinery::{Object, raw};
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

/// What each pod has of its own in `metadata`, whatever it was made from.
const OWN: [&str; 5] = ["creationTimestamp", "managedFields", "name", "resourceVersion", "uid"];
/// Pods that are remembered; when there are more, it starts anew.
const MOST: usize = 256;

/// What a pod without a node is to the scheduler.
#[derive(Clone)]
pub(super) struct Reading {
    /// Index of the profile and definition of the class; `None` where it is not ours to place.
    pub(super) class: Option<(usize, Arc<ClassDef>)>,
    pub(super) footprint: Footprint,
    pub(super) scheduler: Arc<str>,
    pub(super) priority: i32,
    pub(super) has_gates: bool,
    pub(super) condition: Option<ScheduledCondition>,
    /// `status.nominatedNodeName`
    pub(super) nominated: Option<Arc<str>>,
}

/// The pods that were read last, by what siblings have in common.
#[derive(Default)]
pub(super) struct Siblings {
    known: HashMap<u64, (Arc<Object>, Reading)>,
    /// Some plugin reads what each has of its own.
    are_told_apart: bool,
}

impl Siblings {
    /// None yet, for these plugins.
    pub(super) fn of(profiles: &[Profile]) -> Self {
        let is_read = |own: &&str| super::reads(profiles, &format!("metadata.{own}"));
        Self { known: HashMap::new(), are_told_apart: OWN.iter().any(is_read) }
    }

    /// What a sibling of this pod was read as.
    pub(super) fn find(&self, pod: &Object) -> Option<Reading> {
        let (sibling, reading) = self.known.get(&likeness(pod))?;
        are_siblings(sibling, pod).then(|| reading.clone())
    }

    /// Remembers how a pod was read.
    pub(super) fn note(&mut self, pod: &Arc<Object>, facts: &PodFacts, reading: &Reading) {
        // A claim that is made for one pod alone is named after it.
        let claims = facts.value.get("computed").map(ToString::to_string).unwrap_or_default();
        if self.are_told_apart || claims.contains(pod.name()) || claims.contains(pod.uid()) {
            return;
        }
        if self.known.len() >= MOST {
            self.known.clear();
        }
        self.known.insert(likeness(pod), (pod.clone(), reading.clone()));
    }

    /// Other objects say something else about pods now.
    pub(super) fn forget(&mut self) {
        self.known.clear();
    }
}

/// The same for siblings, and mostly another for others.
fn likeness(pod: &Object) -> u64 {
    let mut hash = DefaultHasher::new();
    let meta = pod.meta();
    (&meta.namespace, &meta.labels, pod.part("spec").map(|spec| spec.len())).hash(&mut hash);
    hash.finish()
}

fn are_siblings(a: &Object, b: &Object) -> bool {
    let metadata = a.part("metadata").zip(b.part("metadata"));
    ["spec", "status"].iter().all(|part| a.part(part) == b.part(part))
        && metadata.is_some_and(|(a, b)| raw::same_but(&a, &b, &OWN))
}
