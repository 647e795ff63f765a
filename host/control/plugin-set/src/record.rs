//! Recordings of a plugin's calls and results, as JSON lines.
//!
//! The first line is the [`Header`]. Every other line is an [`Entry`] for an opened instance or a call. An instance's
//! calls are in order and start with its first, so a replay goes through the same states.
//!
//! The format is versioned and has its own types, so the host's internal types can change.

mod call;
mod file;
mod scheduler;
mod wire;

pub use call::{Call, Failure, Outcome, Requests};
pub use file::{Reader, RecordingError, open, write_entry, write_header};
pub use scheduler::{consent, failure_of, perform, rebalance_settings};
pub(crate) use scheduler::{evaluated, explanation, mask, numbers, prepared, reply, stale, synced};
pub use wire::{
    AdmissionRequest, CandidatePods, Delta, Dictionary, ListColumn, ObjectChange, Placement, Proposal,
    S64Column, U32Column, bits, unpack_bits,
};

use orlop_plugin::Seed;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// `format` of the header.
pub const FORMAT: &str = "orlop.dev/plugin-recording/v1";

/// The first line.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Header {
    /// [`FORMAT`]
    pub format: String,
    /// Name of the Plugin object.
    pub plugin: String,
    /// Version of the host.
    #[serde(default)]
    pub host: String,
    /// When it began.
    #[serde(default)]
    pub began: String,
}

impl Header {
    /// The header of a recording that begins now.
    #[must_use]
    pub fn now(plugin: &str) -> Self {
        Self {
            format: FORMAT.to_owned(),
            plugin: plugin.to_owned(),
            host: env!("CARGO_PKG_VERSION").to_owned(),
            began: jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
        }
    }
}

/// Every other line.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::large_enum_variant, reason = "nearly every entry is a call")]
pub enum Entry {
    /// An instance began.
    #[serde(rename_all = "camelCase")]
    Opened {
        /// Counts the instances of the recording.
        instance: u64,
        /// The digest of the module, as in the status of the Plugin.
        digest: String,
        /// The configuration passed to `init`.
        config: Value,
    },
    /// An instance was called.
    #[serde(rename_all = "camelCase")]
    Called {
        /// The instance.
        instance: u64,
        /// The call and its arguments.
        call: Call,
        /// The result.
        outcome: Outcome,
        /// The seed of a controller or admission call that used random numbers.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        seed: Option<Seed>,
        /// The time in milliseconds since 1970: of an admission or controller call that read the clock, and of a scheduler
        /// plugin's calls from this one on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        now: Option<u64>,
    },
    /// The host fell behind and dropped this many calls. Later entries belong to other instances.
    Dropped(u64),
}
