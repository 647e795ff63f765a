//! Several members in one process, over real TLS on the loopback.

mod addresses;
mod authority;
mod failover;
mod invalid_peers;
mod links;
pub(crate) mod members;
mod membership;
mod partitions;
mod slow_links;
mod space;
mod suite;
