//! The values of `--nodeport-addresses`.

use ipnet::IpNet;
use std::net::IpAddr;
use std::str::FromStr;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodePortRange {
    /// The node's own address.
    Primary,
    Cidr(IpNet),
}

impl NodePortRange {
    pub(crate) fn resolve(self, node_ip: IpAddr) -> IpNet {
        match self {
            Self::Primary => node_ip.into(),
            Self::Cidr(range) => range,
        }
    }
}

impl FromStr for NodePortRange {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "primary" => Ok(Self::Primary),
            _ => {
                text.parse().map(Self::Cidr).map_err(|_| "expected a CIDR such as 192.0.2.0/24, or `primary`")
            }
        }
    }
}
