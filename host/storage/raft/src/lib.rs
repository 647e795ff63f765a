//! The replicated store: openraft over fjall.
//!
//! [`RaftStore`] implements [`orlop_store::Store`]. Concurrent transactions share one log entry and one
//! `fdatasync`; a single transaction is never delayed to fill a batch. Dedicated threads do all disk I/O.
//!
//! A store starts with one member, which can add others. Every member serves every request: writes are
//! forwarded to the leader, and reads are linearizable unless they opt out. A write is acknowledged when a
//! majority has it on disk.
//!
//! ```no_run
//! # async fn example(first: orlop_raft::PeerTransport, second: orlop_raft::PeerTransport)
//! # -> Result<(), Box<dyn std::error::Error>> {
//! use orlop_raft::{Options, RaftStore};
//! use std::path::Path;
//! use tokio_util::{sync::CancellationToken, task::TaskTracker};
//!
//! let (tasks, cancel) = (TaskTracker::new(), CancellationToken::new());
//! let options = Options {
//!     name: "master-1".into(),
//!     address: "192.0.2.1:2380".into(),
//!     peers: Some(first),
//!     ..Options::default()
//! };
//! let store = RaftStore::open(Path::new("/data/store"), options, tasks.clone(), cancel.clone()).await?;
//!
//! // Any member can allocate an ID for a new one. Send the invitation to the new host.
//! let invitation = store.invite().await?;
//! let options = Options {
//!     name: "master-2".into(),
//!     address: "192.0.2.2:2380".into(),
//!     peers: Some(second),
//!     join: Some(invitation),
//!     ..Options::default()
//! };
//! let new = RaftStore::open(Path::new("/data/store"), options, tasks, cancel).await?;
//! // The new store waits until it is added. It then catches up and becomes a voter.
//! store.add_member(invitation.member, "master-2", "192.0.2.2:2380").await?;
//! new.ready().await?;
//! # Ok(())
//! # }
//! ```
#![cfg_attr(not(test), forbid(unsafe_code))]

mod backup;
mod blocking;
mod directory;
mod discovery;
mod elections;
mod health;
mod housekeeping;
mod identity;
mod journal;
mod keyspace;
mod leases;
mod log;
mod members;
mod membership;
mod peers;
mod proposer;
mod published;
mod read_index;
mod readers;
mod reclaimer;
mod record;
mod replica;
mod reserve;
#[cfg(test)]
mod simulation;
mod snapshot;
mod space;
mod stalls;
mod start;
mod state;
mod status;
mod store;
mod transport;
mod types;
mod versions;
mod wire;

pub use backup::{Backup, Summary, inspect, read_offline, restore, save_directory};
pub use directory::{OpenError, has_data};
pub use identity::{ClusterId, InvalidClusterId, Invitation};
pub use members::{Health, Member, MembershipError};
pub use reserve::make_room_to_start;
pub use snapshot::SnapshotError;
pub use start::Options;
pub use status::{Progress, Role, Status};
pub use store::RaftStore;
pub use transport::PeerTransport;
pub use types::MemberId;
#[doc(hidden)]
pub use wire::{RoundTripError, probe, samples};
