//! Services and EndpointSlices into rules of the packet filter, after kube-proxy's design.
//!
//! [`render`] turns one Service into a [`Fragment`] and [`Ruleset`] turns fragments into chains; both are pure. iptables or
//! nftables spell them. [`Proxy`] watches, applies what changed, and writes everything again now and then and when somebody
//! has flushed the rules. Connections live in conntrack and survive every update.
#![forbid(unsafe_code)]

mod applied;
mod chains;
mod dispatch;
mod external_ips;
mod health;
mod hosts;
mod iptables;
mod metrics;
pub mod model;
mod nftables;
mod outside;
mod proxy;
mod render;
pub mod rule;
mod ruleset;

pub use applied::Mode;
pub use iptables::iptables_text;
pub use orlop_netfilter::{NetfilterError, UdpTargets};
pub use outside::Announced;
pub use proxy::{Config, Observer, Proxy};
pub use render::{Fragment, Settings, render};
pub use ruleset::Ruleset;
