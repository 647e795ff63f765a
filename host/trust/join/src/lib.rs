//! Joining nodes to a cluster.
//!
//! A joining host has the address of one master and a [`JoinToken`] created on a master. The token authenticates both
//! sides: its hash identifies the cluster's CA, and its secret lets the host request certificates ([`node`]) or, for a
//! master, the cluster's keys ([`master`]). The host does not need the token after that.
//!
//! On the masters, [`signer`] signs the CertificateSigningRequests that the controller has approved.
#![forbid(unsafe_code)]

pub mod follow;
pub mod master;
pub mod node;
pub mod signer;
pub mod token;
pub mod trust;

pub use token::{JoinToken, TokenError};
pub use trust::TrustError;
