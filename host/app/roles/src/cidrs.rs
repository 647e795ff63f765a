//! The cluster's pod and Service CIDRs: one IPv4 CIDR each, optionally followed by a comma and an IPv6 CIDR.

use ipnet::{Ipv4Net, Ipv6Net};
use orlop_apiserver::ServiceNetwork;
use orlop_network::{CidrError, Embedding, parse_cidr, usable_cidr};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;

/// Why a list of CIDRs is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CidrsError {
    #[error(transparent)]
    PodsIpv4(#[from] CidrError),
    #[error("invalid IPv6 CIDR `{0}` for pods; the prefix length must be from 8 to 96")]
    PodsIpv6(String),
    #[error("invalid Service CIDR `{0}`; the first must be IPv4, with a prefix length from 8 to 30")]
    ServicesIpv4(String),
    #[error("invalid Service CIDR `{0}`; the second must be IPv6, with a prefix length from 8 to 126")]
    ServicesIpv6(String),
}

fn split(text: &str) -> (&str, Option<&str>) {
    text.split_once(',').map_or((text, None), |(ipv4, ipv6)| (ipv4, Some(ipv6)))
}

fn join(f: &mut fmt::Formatter<'_>, ipv4: Ipv4Net, ipv6: Option<Ipv6Net>) -> fmt::Result {
    match ipv6 {
        Some(ipv6) => write!(f, "{ipv4},{ipv6}"),
        None => write!(f, "{ipv4}"),
    }
}

/// The value of `--cluster-cidr`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct PodCidrs {
    pub(crate) ipv4: Ipv4Net,
    ipv6: Option<(Ipv6Net, Embedding)>,
}

impl PodCidrs {
    /// Returns the prefix from which pods get their IPv6 addresses.
    pub(crate) fn embedding(&self) -> Option<Embedding> {
        self.ipv6.map(|(_, embedding)| embedding)
    }
}

impl From<Ipv4Net> for PodCidrs {
    fn from(ipv4: Ipv4Net) -> Self {
        Self { ipv4, ipv6: None }
    }
}

impl Default for PodCidrs {
    fn default() -> Self {
        Ipv4Net::new_assert(Ipv4Addr::new(10, 244, 0, 0), 16).into()
    }
}

impl fmt::Display for PodCidrs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        join(f, self.ipv4, self.ipv6.map(|(network, _)| network))
    }
}

impl FromStr for PodCidrs {
    type Err = CidrsError;

    fn from_str(text: &str) -> Result<Self, CidrsError> {
        let (ipv4, ipv6) = split(text);
        let parse_ipv6 = |text: &str| {
            let network = text.parse().ok().as_ref().map(Ipv6Net::trunc);
            network.zip(Embedding::within(text)).ok_or_else(|| CidrsError::PodsIpv6(text.to_owned()))
        };
        Ok(Self { ipv4: parse_cidr(ipv4)?, ipv6: ipv6.map(parse_ipv6).transpose()? })
    }
}

/// The value of `--service-cidr`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct ServiceCidrs {
    ipv4: (Ipv4Net, ServiceNetwork),
    ipv6: Option<(Ipv6Net, ServiceNetwork)>,
}

impl ServiceCidrs {
    /// Returns the IPv4 range from which the API server allocates cluster IPs.
    pub(crate) const fn range(&self) -> ServiceNetwork {
        self.ipv4.1
    }

    /// Returns the IPv6 range from which the API server allocates cluster IPs.
    pub(crate) fn range_ipv6(&self) -> Option<ServiceNetwork> {
        self.ipv6.map(|(_, range)| range)
    }

    /// Returns the IPv4 network, unless it is a /30, which is too small for a node to route.
    pub(crate) fn routable_ipv4(&self) -> Option<Ipv4Net> {
        usable_cidr(self.ipv4.0.network(), self.ipv4.0.prefix_len())
    }

    pub(crate) fn ipv6(&self) -> Option<Ipv6Net> {
        self.ipv6.map(|(network, _)| network)
    }
}

impl Default for ServiceCidrs {
    fn default() -> Self {
        let network = Ipv4Net::new_assert(Ipv4Addr::new(10, 96, 0, 0), 16);
        Self { ipv4: (network, ServiceNetwork::DEFAULT), ipv6: None }
    }
}

impl fmt::Display for ServiceCidrs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        join(f, self.ipv4.0, self.ipv6())
    }
}

impl FromStr for ServiceCidrs {
    type Err = CidrsError;

    fn from_str(text: &str) -> Result<Self, CidrsError> {
        let (first, second) = split(text);
        let ipv4 = first.parse().ok().as_ref().map(Ipv4Net::trunc).zip(ServiceNetwork::parse(first));
        let parse_ipv6 = |text: &str| {
            let network = text.parse().ok().as_ref().map(Ipv6Net::trunc);
            network.zip(ServiceNetwork::parse(text)).ok_or_else(|| CidrsError::ServicesIpv6(text.to_owned()))
        };
        Ok(Self {
            ipv4: ipv4.ok_or_else(|| CidrsError::ServicesIpv4(first.to_owned()))?,
            ipv6: second.map(parse_ipv6).transpose()?,
        })
    }
}

/// Implements the conversions from and to text.
macro_rules! text_conversions {
    ($($type:ty),*) => {$(
        impl From<$type> for String {
            fn from(cidrs: $type) -> Self {
                cidrs.to_string()
            }
        }

        impl TryFrom<String> for $type {
            type Error = CidrsError;

            fn try_from(text: String) -> Result<Self, CidrsError> {
                text.parse()
            }
        }
    )*};
}

text_conversions!(PodCidrs, ServiceCidrs);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_normalized() {
        let pods: PodCidrs = "10.244.0.1/16,FD00:244::/56".parse().unwrap();
        assert_eq!(pods, "10.244.0.0/16,fd00:244::/56".parse().unwrap());
        assert_ne!(pods, PodCidrs::default());
        assert_eq!(serde_json::json!(pods), "10.244.0.0/16,fd00:244::/56");
        assert_eq!(ServiceCidrs::default(), "10.96.0.0/16".parse().unwrap());
        let services: ServiceCidrs = "10.96.0.0/30,fd00:96::/112".parse().unwrap();
        assert_eq!((services.routable_ipv4(), services.ipv6()), (None, "fd00:96::/112".parse().ok()));
    }

    #[test]
    fn invalid_lists_are_rejected() {
        for text in ["", "10.0.0.0", "fd00::/56", "10.0.0.0/16,", "10.0.0.0/16,10.1.0.0/16", "10.0.0.0/31"] {
            assert!(text.parse::<PodCidrs>().is_err() && text.parse::<ServiceCidrs>().is_err(), "{text}");
        }
        assert!(matches!("10.0.0.0/16,fd00::/112".parse::<PodCidrs>(), Err(CidrsError::PodsIpv6(_))));
    }
}
