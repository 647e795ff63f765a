//! Delta encoding of watch events, an extension of Orlop's API server.
//!
//! A watch that sets [`PARAMETER`] can receive a `DELTA` event in place of a `MODIFIED` event. It holds the object's
//! UID and a zstd frame of the new JSON, with the previous JSON as its prefix. The frame has a checksum, so a client
//! with another previous version gets an error and never a wrong object.

use crate::https::MAX_LINE;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use orlop_apimachinery::Object;
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Write};

/// The query parameter with which a client accepts `DELTA` events.
pub const PARAMETER: &str = "orlop.dev/deltas";
const COMPRESSION_LEVEL: i32 = 3;

/// The `object` of a `DELTA` event.
#[derive(Deserialize, Serialize)]
pub(crate) struct ObjectDelta {
    pub(crate) uid: Box<str>,
    zstd: String,
}

/// Returns the line of a `DELTA` event, or `None` if the change must be sent as a `MODIFIED` event.
#[must_use]
pub fn event(old: &Object, new: &Object) -> Option<Bytes> {
    let uid = Some(&*new.meta().uid).filter(|uid| **uid == *old.meta().uid)?;
    let frame = compress(&old.bytes(), &new.bytes()).ok()?;
    let delta = serde_json::to_string(&ObjectDelta { uid: uid.into(), zstd: STANDARD.encode(frame) }).ok()?;
    Some(format!("{{\"type\":\"DELTA\",\"object\":{delta}}}\n").into())
}

fn compress(old: &[u8], new: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = zstd::Encoder::with_ref_prefix(Vec::new(), COMPRESSION_LEVEL, old)?;
    encoder.include_checksum(true)?;
    encoder.set_pledged_src_size(Some(new.len() as u64))?;
    encoder.write_all(new)?;
    encoder.finish()
}

impl ObjectDelta {
    /// Returns the new JSON, or `None` if the delta is damaged, too large, or was made from another object.
    pub(crate) fn apply(&self, old: &Object) -> Option<Vec<u8>> {
        let (frame, old, mut new) = (STANDARD.decode(&self.zstd).ok()?, old.bytes(), Vec::new());
        let mut decoder = zstd::Decoder::with_ref_prefix(&*frame, &old).ok()?;
        decoder.window_log_max(MAX_LINE.ilog2()).ok()?;
        decoder.take(MAX_LINE as u64 + 1).read_to_end(&mut new).ok()?;
        (new.len() <= MAX_LINE).then_some(new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::https::WatchDecoder;
    use crate::{ApiError, WatchEvent};
    use orlop_apimachinery::Reason;
    use proptest::prelude::*;
    use serde_json::json;
    use std::collections::VecDeque;
    use std::sync::Arc;

    /// A slice of 100 endpoints, of which one is not ready.
    fn slice(uid: &str, unready: u64, seed: u64) -> Arc<Object> {
        let endpoint = |at: u64| {
            let uid = format!(
                "{:032x}",
                u128::from(at + seed).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
            );
            json!({"addresses": [format!("10.42.{at}.7")], "conditions": {"ready": at != unready}, "targetRef": {"uid": uid}})
        };
        let metadata = json!({"name": "web", "resourceVersion": (unready + 1).to_string(), "uid": uid});
        let endpoints: Vec<_> = (0..100).map(endpoint).collect();
        Arc::new(Object::from_value(&json!({"endpoints": endpoints, "metadata": metadata})).unwrap())
    }

    fn decode(known: &[Arc<Object>], lines: &[u8]) -> Result<Vec<Bytes>, ApiError> {
        let mut events = VecDeque::new();
        WatchDecoder::with_deltas(known).feed(lines, &mut events)?;
        let modified =
            |event| if let WatchEvent::Modified(object) = event { Some(object.bytes()) } else { None };
        Ok(events.into_iter().filter_map(modified).collect())
    }

    #[test]
    fn deltas_are_small_and_build_on_each_other() {
        let [a, b, c] = [1, 50, 99].map(|unready| slice("u", unready, 1));
        let lines = [event(&a, &b).unwrap(), event(&b, &c).unwrap()].concat();
        assert!(lines.len() * 20 < a.size(), "{} bytes for objects of {}", lines.len(), a.size());
        assert_eq!(decode(&[a], &lines).unwrap(), [b.bytes(), c.bytes()]);
    }

    #[test]
    fn a_delta_of_another_version_or_an_unknown_object_is_a_conflict() {
        let line = event(&slice("u", 1, 1), &slice("u", 2, 1)).unwrap();
        for known in [slice("u", 1, 500), slice("other", 1, 1)] {
            assert!(decode(&[known], &line).unwrap_err().is(Reason::Conflict));
        }
        assert!(event(&slice("u", 1, 1), &slice("other", 2, 1)).is_none());
    }

    #[test]
    fn a_delta_cannot_expand_without_limit() {
        let old = slice("u", 1, 1);
        let frame = compress(&old.bytes(), &vec![b' '; MAX_LINE + 1]).unwrap();
        assert!(ObjectDelta { uid: "u".into(), zstd: STANDARD.encode(frame) }.apply(&old).is_none());
    }

    proptest! {
        #[test]
        fn a_damaged_frame_never_gives_a_wrong_object(at: prop::sample::Index, flip in 1..=u8::MAX) {
            let (old, new) = (slice("u", 1, 1), slice("u", 2, 1));
            let mut frame = compress(&old.bytes(), &new.bytes()).unwrap();
            *at.get_mut(&mut frame) ^= flip;
            let applied = ObjectDelta { uid: "u".into(), zstd: STANDARD.encode(frame) }.apply(&old);
            prop_assert!(applied.is_none_or(|text| text == new.bytes()));
        }
    }
}
