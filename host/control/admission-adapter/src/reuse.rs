//! Makes a policy cost what it reads.
//!
//! A plugin that reports its reads is a pure function until it says otherwise. Its verdicts are kept under the values that
//! the call has read, and later calls get only the parts of the objects that earlier ones have needed. Each round of a
//! decision is a call of its own, and the answers to queries are part of its input, so a change of another object needs no
//! invalidation.
//!
//! Invariant: every verdict equals that of calling the plugin with the whole request.

use super::decision::Answered;
use super::memo::{Key, KeyBuilder, Known, Memo};
use super::wire::{self, Projection};
use orlop_client::admission::AdmissionRequest;
use orlop_plugin::admission::RequestReads;
use orlop_plugin::manifest::admission::{AdmissionManifest, Phase};
use orlop_reuse::{Arrays, Paths};
use parking_lot::Mutex;
use serde_json::Value;
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// The number of different sets of reads. A further one replaces the least recently used.
const MAX_SETS: usize = 8;

/// What one revision has read so far.
pub(super) struct Reuse {
    /// False if the plugin does not report its reads, or has state.
    is_active: AtomicBool,
    sets: Mutex<Arc<Sets>>,
}

#[derive(Clone, Default)]
struct Sets {
    /// With a number that is never used again. The most recently used one is first.
    list: Vec<(u64, Arc<RequestReads>)>,
    /// Covers all of them. `None` before the first call.
    union: Option<Arc<RequestReads>>,
    count: u64,
}

/// Everything that a call gets.
#[derive(Clone, Copy)]
pub(super) struct Input<'a, C> {
    pub(super) phase: Phase,
    pub(super) request: &'a AdmissionRequest,
    pub(super) stored: &'a Stored,
    pub(super) context: &'a [C],
    pub(super) answers: &'a [Answered],
}

/// The stored object of a request, which is parsed once for all plugins, and only if one of them reads it.
#[derive(Default)]
pub(super) struct Stored(OnceLock<Value>);

impl Reuse {
    pub(super) fn new(reports_reads: bool) -> Self {
        Self { is_active: reports_reads.into(), sets: Mutex::default() }
    }

    pub(super) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Acquire)
    }

    /// Ends the reuse for good. Returns whether it was active.
    pub(super) fn stop(&self) -> bool {
        self.is_active.swap(false, Ordering::AcqRel)
    }

    /// Returns the verdict of an earlier call that could not have told its input from this one.
    pub(super) fn find(&self, memo: &Memo, input: &Input<'_, impl AsRef<[u8]>>) -> Option<Arc<Known>> {
        let sets = self.sets.lock().clone();
        let mut reusable = sets.list.iter().enumerate().filter(|(_, (_, reads))| !reads.is_unique);
        let (position, reads, known) = reusable.find_map(|(position, (number, reads))| {
            Some((position, reads, memo.get(&input.key(*number, reads))?))
        })?;

        // Two sets can take turns without a write.
        if position > 1 {
            self.learn(reads);
        }
        Some(known)
    }

    /// Records the reads of a call, and returns their number.
    pub(super) fn learn(&self, reads: &Arc<RequestReads>) -> u64 {
        let mut sets = self.sets.lock();
        let position = sets.list.iter().position(|(_, known)| known == reads);
        if position == Some(0) {
            return sets.list[0].0;
        }

        let sets = Arc::make_mut(&mut sets);
        if let Some(position) = position {
            sets.list[..=position].rotate_right(1);
            return sets.list[0].0;
        }

        sets.count += 1;
        sets.list.insert(0, (sets.count, reads.clone()));
        sets.list.truncate(MAX_SETS);

        let mut union = RequestReads::default();
        for (_, reads) in &sets.list {
            union.object.merge(&reads.object);
            union.old_object.merge(&reads.old_object);
        }
        sets.union = Some(Arc::new(union));
        sets.count
    }

    /// Returns the parts of the objects that the next call probably reads, or `None` if it should get all.
    pub(super) fn expected(&self, manifest: &AdmissionManifest) -> Option<Arc<RequestReads>> {
        // Such a manifest hides fields that a path could cover.
        let hides = !manifest.projection.is_empty()
            || manifest.rules.iter().any(|rule| !rule.omit.paths().is_empty());
        let union = self.sets.lock().union.clone();
        union.filter(|reads| !hides && !reads.object.is_everything())
    }
}

impl<C: AsRef<[u8]>> Input<'_, C> {
    /// Hashes what the set of reads with this number covers.
    pub(super) fn key(&self, number: u64, reads: &RequestReads) -> Key {
        let request = self.request;
        let mut key = KeyBuilder::new(self.phase, request);
        key.add(&number.to_le_bytes());
        key.add(if reads.name { request.name.as_bytes() } else { b"" });
        key.add(if reads.namespace { request.namespace.as_bytes() } else { b"" });
        key.add(&[u8::from(reads.dry_run && request.dry_run)]);
        key.add(&if reads.attributes { wire::attributes(request) } else { Vec::new() });

        let projection = self.stored.project(request, reads);
        key.add(&projection.object);
        key.add(&projection.old_object);

        // The number of contexts is fixed.
        for context in self.context {
            key.add(context.as_ref());
        }
        for answer in self.answers {
            key.add(&answer.json);
        }
        key.finish()
    }
}

impl Stored {
    /// Returns the objects of a request with only these parts.
    pub(super) fn project(&self, request: &AdmissionRequest, reads: &RequestReads) -> Projection {
        let project = |paths: &Paths, value: &Value| {
            let mut json = Vec::with_capacity(256);
            paths.project(value, Arrays::Items, &mut json);
            json
        };

        let object = request.object.as_ref().map(|object| project(&reads.object, object));
        let old_object = request.old_object.as_ref().map(|old| match &reads.old_object {
            paths if paths.is_everything() => old.bytes().to_vec(),
            // A stored object is never empty.
            paths if paths.count() == 0 => project(paths, &Value::from_iter([("kind", "")])),
            paths => project(paths, self.0.get_or_init(|| old.to_value())),
        });
        Projection { object: object.unwrap_or_default(), old_object: old_object.unwrap_or_default() }
    }
}
