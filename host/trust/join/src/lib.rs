//! How machines come into a cluster.
//!
//! Whoever joins has the address of one master and a [`JoinToken`], which somebody made on a master. The token proves both
//! sides to each other: its hash names the cluster's CA, its secret lets the machine ask for certificates ([`node`]) or, for a
//! master, for the keys of the cluster ([`master`]). After that the token is of no use to the machine.
//!
//! On the masters, [`signer`] signs what the controller for certificate requests approved.
#![forbid(unsafe_code)]

pub mod follow;
pub mod master;
pub mod node;
pub mod signer;
pub mod token;
pub mod trust;

pub use token::{JoinToken, TokenError};
pub use trust::TrustError;
