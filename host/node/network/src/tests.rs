//! Tests on a real kernel. Each host and pod has its own network namespace.

mod announce;
mod firewall;
mod nodes;
mod pods;
mod source_ports;
