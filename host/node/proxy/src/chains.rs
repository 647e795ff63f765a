//! Chain names, derived as in kube-proxy because scripts and people search for them.

use crate::model::Protocol;
use sha2::{Digest, Sha256};
use std::fmt::Display;

/// The prefixes of chains that belong to one Service port, one endpoint, or one bucket of a shared chain.
pub(crate) const SERVICE_CHAINS: [&str; 6] =
    ["KUBE-PART-", "KUBE-SVC-", "KUBE-SVL-", "KUBE-SEP-", "KUBE-EXT-", "KUBE-FW-"];

/// Returns the first 16 characters of the base32 SHA-256, because the kernel limits the length of chain names.
pub(crate) fn short_hash(text: &str) -> String {
    // 16 characters of 5 bits are 10 bytes.
    data_encoding::BASE32.encode(&Sha256::digest(text.as_bytes())[..10])
}

/// The chains of one Service port.
#[derive(Clone, Debug)]
pub(crate) struct PortChains {
    /// `KUBE-SVC-*`: any endpoint.
    pub(crate) cluster: String,
    /// `KUBE-SVL-*`: endpoints of this node.
    pub(crate) local: String,
    /// `KUBE-EXT-*`: external traffic.
    pub(crate) external: String,
    /// `KUBE-FW-*`: the source ranges that may reach the load balancer's address.
    pub(crate) firewall: String,
}

impl PortChains {
    /// Returns the chains of the port `name` (`namespace/service:port`).
    #[must_use]
    pub(crate) fn new(name: &str, protocol: Protocol) -> Self {
        let hash = short_hash(&format!("{name}{}", protocol.lower()));
        Self {
            cluster: format!("KUBE-SVC-{hash}"),
            local: format!("KUBE-SVL-{hash}"),
            external: format!("KUBE-EXT-{hash}"),
            firewall: format!("KUBE-FW-{hash}"),
        }
    }
}

/// `KUBE-SEP-*`: one endpoint (`ip:port`) of one Service port.
#[must_use]
pub(crate) fn endpoint_chain(name: &str, protocol: Protocol, endpoint: impl Display) -> String {
    format!("KUBE-SEP-{}", short_hash(&format!("{name}{}{endpoint}", protocol.lower())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_kube_proxy() {
        let chains = PortChains::new("ns1/svc1:p80", Protocol::Tcp);
        assert_eq!(chains.cluster, "KUBE-SVC-XPGD46QRK7WJZT7O");
        assert_eq!(
            endpoint_chain("ns1/svc1:p80", Protocol::Tcp, "10.180.0.1:80"),
            "KUBE-SEP-SXIVWICOYRO3J4NJ"
        );
        assert_eq!(
            PortChains::new("default/kubernetes:https", Protocol::Tcp).cluster,
            "KUBE-SVC-NPX46M4PTMTKRN6Y"
        );
        assert!(chains.cluster.len() <= 28);
    }
}
