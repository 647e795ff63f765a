//! What a scheduler plugin knows about ResourceClaims: who holds which device, now or hypothetically.
//!
//! The host tells plugins about planned and hypothetical placements only through the column `node.pods`. A [`Tracker`]
//! therefore derives the use of devices from the pods in the mirror, and not only from the claims in the API:
//!
//! - A placed pod whose claim is not allocated yet gets an *assumed* allocation. The pods of a gang thus compete for
//!   devices while a planner only asks about them.
//! - An allocated claim whose pods are not in the mirror is *leaving*, and its devices count as free. Its pods have either
//!   ended, or a planner asks what fits without them.
//!
//! The manifest must declare:
//!
//! - the watches `resourceclaims`, `resourceslices` and `deviceclasses`, first and in this order,
//! - the columns `node.name`, `node.labels`, `node.pods` and `extended`,
//! - `computed.resourceClaims`, `computed.extendedResourceClaim` and `computed.claimant`, for pods and placed pods.

mod claims;
mod needs;
mod pod;
mod tracker;

pub use claims::Claim;
pub use needs::{Needs, RowCache};
pub use pod::PodClaims;
pub use tracker::{Assigned, Tracker};

/// The cost that one call may spend beyond each node's allowance, in CEL's units. It takes about a tenth of a second.
pub const BUDGET: u64 = 2_000_000;
