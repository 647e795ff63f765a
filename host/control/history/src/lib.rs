//! The scheduling history: a compact, bounded record of pods and nodes that the simulator replays.
//!
//! The master that schedules runs the [`Recorder`]. It writes a [`History`] of the recent changes into a new
//! SchedulingHistory object, a *segment*. Each segment is complete in itself, so the oldest can be deleted at any time,
//! and [`History::merge`] tolerates duplicates, so the recorder can stop at any point.
//!
//! The [`Observer`] writes the same records to a [`mod@file`], from any cluster that it can read.
//!
//! Only the fields in [`reduce`] and [`node`] are recorded. They never include commands, environment or volumes.
#![forbid(unsafe_code)]

pub mod file;
mod history;
pub mod node;
pub mod objects;
mod pod;
mod recorder;
pub mod reduce;
pub mod segment;

pub use history::{History, Millis, NodeRecord, PodRecord};
pub use recorder::{ObserveError, Observer, Recorder};
