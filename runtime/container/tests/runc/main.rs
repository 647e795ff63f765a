//! Tests the driver with real runc, crun, overlayfs, cgroups and namespaces. Requires root, both, busybox-static and
//! docker-registry, and fails with a message if one is missing.
//!
//! The shim is built once per run by `cargo rustc --profile shim -p orlop-shim` (see `support`). Every test uses its
//! own directories, cgroups and names, and cleans up after itself.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod adoption;
mod exec;
mod images;
mod isolation;
mod lifecycle;
mod registry;
mod support;
mod volumes;

#[test]
fn the_other_tests_pass_with_crun() {
    orlop_testkit::crun::run_other_tests().unwrap();
}
