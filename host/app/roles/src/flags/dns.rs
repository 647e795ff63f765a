//! The flags that configure DNS for pods. They have the kubelet's names.

use orlop_apimachinery::names::dns1123_subdomain;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::str::FromStr;

/// The flags for cluster DNS.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct DnsArgs {
    /// Comma-separated name servers for pods instead of the built-in DNS; `none` uses the node's name servers, and
    /// `builtin` switches back [default: the cluster's setting, or the built-in DNS at the tenth Service IP]
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) cluster_dns: Option<DnsChoice>,
    /// DNS domain of Services and pods [default: the cluster's setting, or cluster.local]
    #[arg(long, value_name = "DOMAIN", value_parser = domain)]
    pub(crate) cluster_domain: Option<String>,
}

/// The value of `--cluster-dns`; `None` for the built-in DNS.
#[derive(Clone, Debug)]
pub(crate) struct DnsChoice(pub(crate) Option<NameServers>);

impl FromStr for DnsChoice {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        (text != "builtin").then(|| text.parse()).transpose().map(Self)
    }
}

/// Name servers chosen by the administrator. The list may be empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct NameServers(pub(crate) Vec<IpAddr>);

impl FromStr for NameServers {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        if text == "none" {
            return Ok(Self(Vec::new()));
        }
        let server = |text: &str| text.trim().parse().map_err(|_| InvalidAddress(text.to_owned()));
        text.split(',').map(server).collect::<Result<_, _>>().map(Self)
    }
}

/// An item of a list of name servers that is not an IP address.
#[derive(Debug, thiserror::Error)]
#[error("invalid IP address `{0}`")]
pub(crate) struct InvalidAddress(String);

impl TryFrom<String> for NameServers {
    type Error = InvalidAddress;

    fn try_from(text: String) -> Result<Self, InvalidAddress> {
        text.parse()
    }
}

impl From<NameServers> for String {
    fn from(servers: NameServers) -> Self {
        servers.to_string()
    }
}

impl std::fmt::Display for NameServers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.0.is_empty() {
            return f.write_str("none");
        }
        f.write_str(&self.0.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
    }
}

fn domain(text: &str) -> Result<String, String> {
    let domain = text.trim_end_matches('.').to_ascii_lowercase();
    match dns1123_subdomain(&domain).first() {
        Some(fault) => Err(fault.to_string()),
        None if domain.split('.').any(|label| label.len() > 63) => {
            Err("each label must be no more than 63 characters".to_owned())
        }
        None => Ok(domain),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_servers_are_parsed_and_formatted() {
        for (text, count) in [("none", 0), ("10.96.0.10", 1), ("10.0.0.1,fd00::1", 2)] {
            let servers: NameServers = text.parse().unwrap();
            assert_eq!((servers.0.len(), servers.to_string().as_str()), (count, text));
        }
        assert_eq!("".parse::<NameServers>().unwrap_err().to_string(), "invalid IP address ``");
        assert_eq!(domain("Corp.Example."), Ok("corp.example".to_owned()));
        assert!(domain("a_b").is_err() && domain("").is_err());
    }
}
