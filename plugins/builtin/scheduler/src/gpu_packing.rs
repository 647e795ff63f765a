//! GpuPacking: packs whole and shared GPUs so that little capacity is stranded.
//!
//! [`request`] reads what a pod asks for, [`ledger`] tracks which device each fraction is on, [`capacity`] describes what
//! a node has left, and [`cost`] rates that. [`packing`] connects them to the host.

mod capacity;
mod claims;
mod cost;
mod ledger;
mod packing;
mod request;

pub use packing::GpuPacking;
