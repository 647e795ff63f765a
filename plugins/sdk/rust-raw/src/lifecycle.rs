//! Bindings for `orlop:types/lifecycle`, which every world exports.
//!
//! They are generated once and left out of each world's bindings, because generated export macros live at the crate
//! root, where a macro cannot be defined twice. The parts are merged into a complete world when the module is converted
//! to a component.

#[allow(
    unsafe_code,
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated bindings"
)]
pub mod bindings;
