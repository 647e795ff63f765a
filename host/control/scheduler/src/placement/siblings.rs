//! Caches the parsed form of a pod for other pods of the same workload.
//!
//! Invariant: a cached result is reused only if the pods differ in nothing but [`OWN`], no plugin reads those fields,
//! and no related object has changed since.

use super::PodClass;
use crate::pod::{PodFacts, ScheduledCondition};
use crate::profile::Profile;
use crate::table::Footprint;
use orlop_apimachinery::{Object, raw};
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

/// The `metadata` fields that are unique to each pod.
const OWN: [&str; 5] = ["creationTimestamp", "managedFields", "name", "resourceVersion", "uid"];
/// The maximum number of cached pods. The cache is cleared when it is full.
const MAX_ENTRIES: usize = 256;

/// The parsed form of an unbound pod.
#[derive(Clone, Default)]
pub(crate) struct ParsedPod {
    /// `None` if this scheduler must not place the pod.
    pub(super) class: Option<PodClass>,
    pub(super) footprint: Footprint,
    pub(super) scheduler: Arc<str>,
    pub(super) priority: i32,
    pub(super) has_gates: bool,
    pub(super) condition: Option<ScheduledCondition>,
    /// `status.nominatedNodeName`
    pub(super) nominated: Option<Arc<str>>,
}

/// Recently parsed pods, keyed by what siblings have in common.
#[derive(Default)]
pub(super) struct Siblings {
    known: HashMap<u64, (Arc<Object>, ParsedPod)>,
    /// Whether any plugin reads one of the [`OWN`] fields.
    reads_unique_fields: bool,
}

impl Siblings {
    /// Creates an empty cache for these profiles.
    pub(super) fn of(profiles: &[Profile]) -> Self {
        let is_read = |own: &&str| super::reads(profiles, &format!("metadata.{own}"));
        Self { known: HashMap::new(), reads_unique_fields: OWN.iter().any(is_read) }
    }

    /// Returns the parsed form of a sibling of this pod.
    pub(super) fn find(&self, pod: &Object) -> Option<ParsedPod> {
        let (sibling, parsed) = self.known.get(&sibling_hash(pod))?;
        are_siblings(sibling, pod).then(|| parsed.clone())
    }

    /// Caches the parsed form of a pod.
    pub(super) fn note(&mut self, pod: &Arc<Object>, facts: &PodFacts, parsed: &ParsedPod) {
        // A claim that is generated for one pod is named after that pod.
        let claims = facts.value.get("computed").map(ToString::to_string).unwrap_or_default();
        if self.reads_unique_fields || claims.contains(pod.name()) || claims.contains(pod.uid()) {
            return;
        }
        if self.known.len() >= MAX_ENTRIES {
            self.known.clear();
        }
        self.known.insert(sibling_hash(pod), (pod.clone(), parsed.clone()));
    }

    /// Clears the cache after a related object changed.
    pub(super) fn forget(&mut self) {
        self.known.clear();
    }
}

/// Returns a hash that is equal for siblings and usually differs for other pods.
fn sibling_hash(pod: &Object) -> u64 {
    let mut hash = DefaultHasher::new();
    let meta = pod.meta();
    // A collision only replaces an entry, so the long spec can use a fast hash.
    (&meta.namespace, &meta.labels, pod.part("spec").map(|spec| xxh3_64(&spec))).hash(&mut hash);
    hash.finish()
}

fn are_siblings(a: &Object, b: &Object) -> bool {
    let metadata = a.part("metadata").zip(b.part("metadata"));
    ["spec", "status"].iter().all(|part| a.part(part) == b.part(part))
        && metadata.is_some_and(|(a, b)| raw::same_but(&a, &b, &OWN))
}
