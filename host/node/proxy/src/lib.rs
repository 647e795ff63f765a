//! The service proxy: turns Services and EndpointSlices into iptables or nftables rules, following kube-proxy's design.
//!
//! [`render`] turns one Service into a [`Fragment`], and [`Ruleset`] combines fragments into chains. Both are pure, and
//! a backend translates the result. [`Proxy`] applies changes incrementally, and rewrites all rules periodically and
//! after another process has flushed them. Connections are tracked by conntrack and survive every update.
#![forbid(unsafe_code)]

mod applied;
mod chains;
mod dispatch;
mod external_ips;
mod health;
mod hosts;
mod iptables;
mod load_balancers;
mod metrics;
pub mod model;
mod nftables;
mod node_ports;
mod proxy;
mod render;
pub mod rule;
mod ruleset;
#[cfg(test)]
mod tests;

pub use applied::Mode;
pub use iptables::iptables_text;
pub use load_balancers::Announced;
pub use node_ports::NodePortAddresses;
pub use orlop_netfilter::{NetfilterError, UdpTargets};
pub use proxy::{Config, Proxy};
pub use render::{Fragment, Settings, render};
pub use ruleset::Ruleset;
