//! A [`History`] as a SchedulingHistory object: JSON, compressed with Zstandard, in base64.

use crate::history::{History, Millis};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orlop_apimachinery::Object;
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::resources::SCHEDULING_HISTORIES;
use orlop_types::{Kind, kind};
use serde::{Deserialize, Serialize};
use std::io::{self, Read};

/// The format that this release writes, and the newest that it reads.
const FORMAT: u32 = 1;
/// The maximum size of a segment's JSON. The recorder stays far below it.
const MAX_JSON_BYTES: u64 = 16 << 20;
const COMPRESSION_LEVEL: i32 = 3;

/// A segment cannot be read. Deleting it loses only the changes that it holds.
#[derive(Debug, thiserror::Error)]
pub enum SegmentError {
    /// A later release wrote it.
    #[error("it has format {0}, and this release reads only format {FORMAT}")]
    NewerFormat(u32),
    /// Its data is not what a recorder writes.
    #[error("it is damaged")]
    Damaged(#[source] io::Error),
}

/// A segment as the API stores it. It is cluster-scoped, and never changes.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SchedulingHistory {
    #[serde(skip_deserializing)]
    api_version: &'static str,
    #[serde(skip_deserializing)]
    kind: &'static str,
    /// Its names sort in the order in which the segments were written.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// The version of the format of `data`.
    pub format: u32,
    /// The time of its first change.
    pub from: jiff::Timestamp,
    /// The time of its last change.
    pub until: jiff::Timestamp,
    /// The number of pods that it mentions.
    #[serde(default)]
    pub pods: usize,
    /// See the module.
    pub data: String,
}

kind!(SchedulingHistory, SCHEDULING_HISTORIES, metadata);

/// The contents of a segment.
#[derive(Debug)]
pub struct Segment {
    /// The time of its first change.
    pub from: Millis,
    /// The time of its last change.
    pub until: Millis,
    /// The changes.
    pub history: History,
}

impl Segment {
    /// Reads a SchedulingHistory object.
    ///
    /// # Errors
    /// [`SegmentError`]
    pub fn decode(object: &Object) -> Result<Self, SegmentError> {
        let (stored, json) = unpack(object)?;
        let history = serde_json::from_slice(&json).map_err(damaged)?;
        Ok(Self { from: stored.from.as_millisecond(), until: stored.until.as_millisecond(), history })
    }

    /// Returns the SchedulingHistory object. Names sort like `sequence`.
    ///
    /// # Errors
    /// If the compressor has no memory.
    pub(crate) fn encode(&self, sequence: Millis) -> io::Result<SchedulingHistory> {
        let packed = zstd::bulk::compress(&serde_json::to_vec(&self.history)?, COMPRESSION_LEVEL)?;
        let time = |at: Millis| jiff::Timestamp::from_second(at / 1000).unwrap_or_default();

        Ok(SchedulingHistory {
            api_version: "orlop.dev/v1",
            kind: "SchedulingHistory",
            metadata: ObjectMeta { name: Some(format!("{sequence:014}")), ..ObjectMeta::default() },
            format: FORMAT,
            from: time(self.from),
            until: time(self.until),
            pods: self.history.pods.len(),
            data: STANDARD.encode(packed),
        })
    }
}

/// Returns the time of a segment's last change, and the size of its JSON, if it can be read.
pub(crate) fn inspect(object: &Object) -> Option<(Millis, usize)> {
    unpack(object).ok().map(|(stored, json)| (stored.until.as_millisecond(), json.len()))
}

fn unpack(object: &Object) -> Result<(SchedulingHistory, Vec<u8>), SegmentError> {
    let stored = SchedulingHistory::from_json(&object.bytes()).map_err(damaged)?;
    if stored.format > FORMAT {
        return Err(SegmentError::NewerFormat(stored.format));
    }
    let packed = STANDARD.decode(&stored.data).map_err(damaged)?;
    let mut json = Vec::new();
    // Truncated JSON does not parse, so the limit needs no check of its own.
    zstd::Decoder::new(&*packed)
        .and_then(|decoder| decoder.take(MAX_JSON_BYTES).read_to_end(&mut json))
        .map_err(damaged)?;
    Ok((stored, json))
}

fn damaged(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> SegmentError {
    SegmentError::Damaged(io::Error::other(error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn fixture() -> Value {
        serde_json::from_str(include_str!("../testdata/format-1/segment.json")).unwrap()
    }

    #[test]
    fn format_1_opens() {
        let Segment { from, until, history } =
            Segment::decode(&Object::from_value(&fixture()).unwrap()).unwrap();
        assert!(from <= until);
        assert!(history.scheduler_config.is_none_or(|config| config.contains("KubeSchedulerConfiguration")));
        assert_eq!(history.starts.len(), 1);
        assert!(
            history.nodes.iter().any(|node| node
                .state
                .as_ref()
                .unwrap()
                .get()
                .contains(r#""allocatable":{"cpu":""#))
        );
        let completed = history.pods.iter().find(|pod| pod.completed).unwrap();
        assert!(completed.arrived <= completed.bound.as_ref().unwrap().0 && completed.ended.is_some());
        assert!(history.templates[completed.template].get().contains("requests"));
    }

    #[test]
    fn newer_and_damaged_segments_are_errors() {
        let with = |field: &str, value: Value| {
            let mut segment = fixture();
            segment[field] = value;
            Segment::decode(&Object::from_value(&segment).unwrap()).unwrap_err()
        };
        assert!(matches!(with("format", 2.into()), SegmentError::NewerFormat(2)));
        let bomb = STANDARD.encode(zstd::bulk::compress(&vec![b' '; 20 << 20], 1).unwrap());
        for data in ["", "!", "AAAA", &bomb] {
            assert!(matches!(with("data", data.into()), SegmentError::Damaged(_)));
        }
    }
}
