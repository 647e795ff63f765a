//! Tests the server and the client against Debian's etcd and etcdctl.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod differential;
mod etcdctl;
mod external;
mod servers;
mod streams;
