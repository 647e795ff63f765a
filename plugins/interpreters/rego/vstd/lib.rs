//! Replaces the library of the Verus verifier, with which regorus annotates its arithmetic.
//!
//! In an ordinary build, the original also only removes the annotations, but it takes a CPU minute to compile.
#![no_std]

pub use orlop_erase_proofs as prelude;
