//! The replicated store: openraft over fjall.
//!
//! [`RaftStore`] implements [`orlop_store::Store`]. Many concurrent transactions share one log entry
//! and one `fdatasync`; a lone one waits for nobody. The disk is touched by a few dedicated threads
//! and never by async ones.
//!
//! A store begins with one member, which may let others in. Every member serves everything: writes go
//! to the leader by themselves, reads are linearizable unless they say otherwise. What is written is
//! acknowledged when a majority has it on disk.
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
//! // Any member gives a new one its id. What comes back goes to the other machine,
//! let invitation = store.invite().await?;
//! let options = Options {
//!     name: "master-2".into(),
//!     address: "192.0.2.2:2380".into(),
//!     peers: Some(second),
//!     join: Some(invitation),
//!     ..Options::default()
//! };
//! let new = RaftStore::open(Path::new("/data/store"), options, tasks, cancel).await?;
//! // whose store then waits to be let in: it is brought up to date, and votes.
//! store.add_member(invitation.member, "master-2", "192.0.2.2:2380").await?;
//! new.ready().await?;
//! # Ok(())
//! # }
//! ```
#![cfg_attr(not(test), forbid(unsafe_code))]

mod backup;
mod blocking;
mod directory;
mod elections;
mod health;
mod housekeeping;
mod identity;
mod journal;
mod leases;
mod log;
mod members;
mod membership;
mod peers;
mod proposer;
mod published;
mod readers;
mod reclaimer;
mod record;
mod replica;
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
pub use snapshot::SnapshotError;
pub use start::Options;
pub use status::{Progress, Role, Status};
pub use store::RaftStore;
pub use transport::PeerTransport;
pub use types::MemberId;
#[doc(hidden)]
pub use wire::{probe, samples};
