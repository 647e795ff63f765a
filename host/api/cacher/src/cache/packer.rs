//! Compresses objects that are no longer changing; see `docs/internals/rationale/object-representation.md`.
//!
//! An object is compressed with the text of a recent one, its *base*, as the dictionary. Objects that are adjacent in
//! time or by key usually belong to one workload, and differ only in names, timestamps and addresses.

use bytes::Bytes;
use orlop_apimachinery::{Object, Packed};
use std::cell::RefCell;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};

/// Smaller objects gain nothing. For larger ones, LZ4's window does not reach the matching position in the base.
const SIZES: RangeInclusive<usize> = 512..=48 << 10;
/// A base is used until the compressed output is this multiple of its size. Bases therefore take at most a fifth of the
/// memory, and one that compresses badly is soon replaced.
const BASE_REUSE_FACTOR: usize = 4;

thread_local! {
    /// The last decompressed text and its number. A caller that reads one field of an object usually reads a dozen.
    static LAST: RefCell<(u64, Bytes)> = const { RefCell::new((0, Bytes::new())) };
}

#[derive(Debug)]
struct Difference {
    /// Unique, and never 0.
    number: u64,
    size: usize,
    base: Bytes,
    compressed: Box<[u8]>,
}

impl Difference {
    fn of(text: &[u8], base: &Bytes) -> Self {
        static NUMBERS: AtomicU64 = AtomicU64::new(1);
        Self {
            number: NUMBERS.fetch_add(1, Ordering::Relaxed),
            size: text.len(),
            base: base.clone(),
            compressed: lz4_flex::block::compress_with_dict(text, base).as_slice().into(),
        }
    }

    fn decompress(&self) -> Option<Vec<u8>> {
        lz4_flex::block::decompress_with_dict(&self.compressed, self.size, &self.base).ok()
    }
}

impl Packed for Difference {
    fn unpack(&self) -> Bytes {
        LAST.with_borrow_mut(|(number, text)| {
            if *number != self.number {
                // Decompression was verified before the original text was dropped.
                (*number, *text) = (self.number, self.decompress().unwrap_or_default().into());
            }
            text.clone()
        })
    }

    fn size(&self) -> usize {
        self.size
    }
}

/// Compresses objects of one type.
#[derive(Default)]
pub(super) struct Packer {
    base: Bytes,
    /// The bytes of output that remain before the base is replaced.
    left: usize,
}

impl Packer {
    /// Compresses an object if that halves its size. Returns its size afterwards.
    pub(super) fn pack(&mut self, object: &Object) -> usize {
        if object.is_packed() || !SIZES.contains(&object.size()) {
            return object.size();
        }
        let text = object.bytes();
        if self.left == 0 {
            (self.left, self.base) = (text.len() * BASE_REUSE_FACTOR, text);
            return self.base.len();
        }
        let difference = Difference::of(&text, &self.base);
        let size = difference.compressed.len();
        self.left = self.left.saturating_sub(size);
        if size > text.len() / 2 || difference.decompress().is_none_or(|again| again != text) {
            return text.len();
        }
        object.pack(Box::new(difference));
        size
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
