//! Compresses objects that are no longer changing; see `docs/internals/rationale/object-representation.md`.
//!
//! An object is compressed with the text of a similar one, its *base*, as the dictionary. A base stays in memory until
//! its last user is gone, so it must be shared either by objects that expire together, or by their replacements too.

use bytes::Bytes;
use orlop_apimachinery::{Object, Packed};
use std::cell::RefCell;
use std::collections::HashMap;
use std::hash::BuildHasher;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

/// Smaller objects gain nothing. For larger ones, LZ4's window does not reach the matching position in the base.
const SIZES: RangeInclusive<usize> = 512..=48 << 10;
/// A [`Packer`] uses a base until the compressed output is this multiple of its size, so one that compresses badly is soon
/// replaced.
const BASE_REUSE_FACTOR: usize = 4;
/// A workload gets a new base after this many of its objects in a row had no suitable one. For fewer, it would not pay.
const MAX_MISSES: u8 = 8;
/// Workloads without a base are not forgotten while fewer than this are known.
const MIN_WORKLOADS: usize = 4_096;

thread_local! {
    /// The last two decompressed texts and their numbers, the latest first. A caller that reads one field of an object
    /// usually reads a dozen, and often compares them with those of the previous version.
    static RECENT: RefCell<[(u64, Bytes); 2]> = const { RefCell::new([const { (0, Bytes::new()) }; 2]) };
}

#[derive(Debug)]
struct Difference {
    /// Unique, and never 0.
    number: u64,
    size: usize,
    base: Arc<Bytes>,
    compressed: Box<[u8]>,
}

impl Difference {
    fn of(text: &[u8], base: &Arc<Bytes>) -> Self {
        static NUMBERS: AtomicU64 = AtomicU64::new(1);
        Self {
            number: NUMBERS.fetch_add(1, Ordering::Relaxed),
            size: text.len(),
            base: base.clone(),
            compressed: lz4_flex::block::compress_with_dict(text, base).as_slice().into(),
        }
    }

    /// Replaces the object's `text`, unless this has more than `limit` bytes. Returns the new size.
    fn install(self, object: &Object, text: &[u8], limit: usize) -> Option<usize> {
        let size = self.compressed.len();
        (size <= limit && self.decompress()? == text).then(|| {
            object.pack(Box::new(self));
            size
        })
    }

    fn decompress(&self) -> Option<Vec<u8>> {
        lz4_flex::block::decompress_with_dict(&self.compressed, self.size, &self.base).ok()
    }
}

impl Packed for Difference {
    fn unpack(&self) -> Bytes {
        RECENT.with_borrow_mut(|[latest, previous]| {
            if latest.0 != self.number {
                std::mem::swap(latest, previous);
            }
            if latest.0 != self.number {
                // Decompression was verified before the original text was dropped.
                *latest = (self.number, self.decompress().unwrap_or_default().into());
            }
            latest.1.clone()
        })
    }

    fn size(&self) -> usize {
        self.size
    }
}

fn is_eligible(object: &Object) -> bool {
    !object.is_packed() && SIZES.contains(&object.size())
}

/// Compresses objects against a recent one.
#[derive(Default)]
pub(super) struct Packer {
    base: Arc<Bytes>,
    /// The bytes of output that remain before the base is replaced.
    left: usize,
}

impl Packer {
    /// Compresses an object if that halves its size. Returns its size afterwards.
    pub(super) fn pack(&mut self, object: &Object) -> usize {
        if !is_eligible(object) {
            return object.size();
        }
        let text = object.bytes();
        if self.left == 0 {
            (self.left, self.base) = (text.len() * BASE_REUSE_FACTOR, Arc::new(text));
            return self.base.len();
        }
        let difference = Difference::of(&text, &self.base);
        self.left = self.left.saturating_sub(difference.compressed.len());
        difference.install(object, &text, text.len() / 2).unwrap_or(text.len())
    }
}

/// The objects that have the same controller.
#[derive(Default)]
struct Workload {
    base: Weak<Bytes>,
    misses: u8,
}

/// Compresses the objects of a workload against one base, in whatever order they arrive and are replaced.
#[derive(Default)]
pub(super) struct WorkloadPacker {
    /// By the hash of the UID, whose length the client chooses.
    by_controller: HashMap<u64, Workload>,
    /// The number of workloads after those without a base were last removed.
    retained: usize,
    others: Packer,
}

impl WorkloadPacker {
    /// Like [`Packer::pack`].
    pub(super) fn pack(&mut self, object: &Object) -> usize {
        self.pack_with_siblings(object).unwrap_or_else(|| self.others.pack(object))
    }

    fn pack_with_siblings(&mut self, object: &Object) -> Option<usize> {
        let controller = object.controller_ref().filter(|_| is_eligible(object))?;
        if self.by_controller.len() >= MIN_WORKLOADS.max(2 * self.retained) {
            self.by_controller.retain(|_, workload| workload.base.strong_count() > 0);
            self.retained = self.by_controller.len();
        }
        let key = self.by_controller.hasher().hash_one(&controller.uid);
        let (workload, text) = (self.by_controller.entry(key).or_default(), object.bytes());
        workload.misses += 1;
        let base = if workload.misses > MAX_MISSES {
            let base = Arc::new(text.clone());
            *workload = Workload { base: Arc::downgrade(&base), misses: 0 };
            base
        } else {
            workload.base.upgrade()?
        };
        let size = Difference::of(&text, &base).install(object, &text, text.len() / 4)?;
        workload.misses = 0;
        Some(size)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn noise(length: usize) -> String {
        (0..length / 32).map(|_| format!("{:032x}", rand::random::<u128>())).collect::<Vec<_>>().concat()
    }

    fn pod(template: &str, number: usize) -> Value {
        let metadata = json!({"name": format!("p{number}"), "uid": noise(32)});
        json!({"kind": "Pod", "metadata": metadata, "spec": {"a": template, "nodeName": format!("n{number}")}})
    }

    #[test]
    fn siblings_compress_well_and_read_unchanged() {
        let templates = [noise(4096), noise(4096), noise(4096)];
        let values: Vec<Value> = (0..900).map(|number| pod(&templates[number / 300], number)).collect();
        let objects: Vec<Object> = values.iter().map(|value| Object::from_value(value).unwrap()).collect();
        let mut packer = Packer::default();
        let room: usize = objects.iter().map(|object| packer.pack(object)).sum();
        assert!(room < 900 * 4096 / 16, "{room}");
        for (number, (object, value)) in objects.iter().zip(&values).enumerate() {
            assert_eq!(object.bytes(), value.to_string());
            assert_eq!((object.size(), &object.clone().to_value()), (value.to_string().len(), value));
            assert_eq!(object.written("spec.nodeName").unwrap(), format!("\"n{number}\""));
            assert_eq!((object.part("kind").unwrap(), object.part("status")), ("\"Pod\"".into(), None));
        }
    }

    #[test]
    fn two_objects_that_are_read_in_turns_are_decompressed_once() {
        let (mut packer, template) = (Packer::default(), noise(4096));
        let objects = [0, 1, 2, 3].map(|number| Object::from_value(&pod(&template, number)).unwrap());
        let texts = objects.each_ref().map(Object::bytes);
        assert!(objects.iter().map(|object| packer.pack(object)).sum::<usize>() < 2 * template.len());
        let first = [objects[1].bytes(), objects[2].bytes()];
        let again = [objects[1].bytes(), objects[2].bytes()];
        assert_eq!(first.each_ref().map(|text| text.as_ptr()), again.each_ref().map(|text| text.as_ptr()));
        for index in [3, 1, 3, 2, 2, 1] {
            assert_eq!(objects[index].bytes(), texts[index]);
        }
    }

    fn replica(template: &str, workload: usize) -> Object {
        let mut value = pod(template, workload);
        value["metadata"]["ownerReferences"] = json!([{"controller": true, "uid": workload.to_string()}]);
        Object::from_value(&value).unwrap()
    }

    #[test]
    fn replacements_in_any_order_share_the_base_of_their_workload() {
        let (mut packer, mut pods) = (WorkloadPacker::default(), HashMap::new());
        // The second round is a rollout, as of a DaemonSet.
        for _ in 0..2 {
            let templates: Vec<String> = (0..10).map(|_| noise(4096)).collect();
            for number in 0..1000 {
                let pod = replica(&templates[number % 10], number % 10);
                let (text, size) = (pod.bytes(), packer.pack(&pod));
                assert!(number < 100 || size < 256, "{number}: {size}");
                assert_eq!(pod.bytes(), text);
                pods.insert(number % 200, pod);
            }
            assert!(packer.by_controller.values().all(|workload| workload.base.strong_count() == 20));
        }
        pods.clear();
        assert!(packer.by_controller.values().all(|workload| workload.base.strong_count() == 0));
    }

    #[test]
    fn workloads_of_one_object_are_compressed_and_forgotten() {
        let (mut packer, template, count) = (WorkloadPacker::default(), noise(1024), MIN_WORKLOADS + 10);
        let size: usize = (0..count).map(|workload| packer.pack(&replica(&template, workload))).sum();
        assert!(size < count * 256, "{size}");
        assert_eq!(packer.by_controller.len(), 10);
    }

    #[test]
    fn objects_that_compress_badly_are_left_uncompressed() {
        let (mut packer, large) = (Packer::default(), "a".repeat(100_000));
        for number in 0..50 {
            for template in ["", &noise(2048), &large] {
                let object = Object::from_value(&pod(template, number)).unwrap();
                assert_eq!((packer.pack(&object), object.is_packed()), (object.size(), false));
            }
        }
    }
}
