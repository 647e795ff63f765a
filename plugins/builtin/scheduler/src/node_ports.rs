//! NodePorts: rejects nodes on which a pod's host ports are in use.

mod ports;

pub use ports::NodePorts;
