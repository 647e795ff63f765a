//! Bindings for `orlop:extensions`.

#[cfg(target_family = "wasm")]
#[allow(
    unsafe_code,
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated bindings"
)]
pub mod bindings;

#[cfg(target_family = "wasm")]
pub(crate) use bindings::orlop::extensions::metrics::observe;

#[cfg(not(target_family = "wasm"))]
pub(crate) fn observe(name: &str, labels: &[String], value: f64) {
    eprintln!("{name}{labels:?} {value}");
}
