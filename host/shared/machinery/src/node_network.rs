//! The metadata of a Node that tells masters and other nodes how to reach it.

/// Label: the node accepts no inbound connections, and its address means nothing outside its own network.
pub const BEHIND_NAT: &str = "orlop.dev/behind-nat";
/// Label: the node is a master. Nodes cannot set it on themselves.
pub const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";
/// Taint: the node has stopped sending heartbeats.
pub const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
/// Annotation: the public key of the node's WireGuard device, in base64.
pub const WIREGUARD_KEY: &str = "orlop.dev/wireguard-public-key";
/// Condition: whether the node's WireGuard device works and its peers respond.
pub const WIREGUARD_READY: &str = "WireGuardReady";
/// The UDP port of WireGuard. It is not WireGuard's usual port, which a host's own VPN may use.
pub const WIREGUARD_PORT: u16 = 8474;
/// The path at which a worker behind NAT opens its tunnel to a master.
pub const TUNNEL_PATH: &str = "/orlop/v1/tunnel";
