//! Whom pods ask for names: flags with the kubelet's names.

use orlop_apimachinery::names::dns1123_subdomain;
use std::net::IpAddr;
use std::str::FromStr;

/// See the module.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct DnsArgs {
    /// Name servers for pods, separated by commas, in place of the cluster's own; `none` gives pods those of their node,
    /// and `builtin` returns to the cluster's own [default: as the cluster says; else the tenth address of its Services, where every node answers itself]
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) cluster_dns: Option<DnsChoice>,
    /// Domain of the names of Services and pods [default: as the cluster says; else cluster.local]
    #[arg(long, value_name = "DOMAIN", value_parser = domain)]
    pub(crate) cluster_domain: Option<String>,
}

/// The value of `--cluster-dns`; `None` for the cluster's own DNS.
#[derive(Clone, Debug)]
pub(crate) struct DnsChoice(pub(crate) Option<NameServers>);

impl FromStr for DnsChoice {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        (text != "builtin").then(|| text.parse()).transpose().map(Self)
    }
}

/// Name servers that somebody chose; perhaps none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NameServers(pub(crate) Vec<IpAddr>);

impl FromStr for NameServers {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "none" {
            return Ok(Self(Vec::new()));
        }
        let server = |text: &str| text.trim().parse().map_err(|_| format!("`{text}` is no IP address"));
        text.split(',').map(server).collect::<Result<_, _>>().map(Self)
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
        None => Ok(domain),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_servers_are_read_and_written() {
        for (text, count) in [("none", 0), ("10.96.0.10", 1), ("10.0.0.1,fd00::1", 2)] {
            let servers: NameServers = text.parse().unwrap();
            assert_eq!((servers.0.len(), servers.to_string().as_str()), (count, text));
        }
        assert_eq!("".parse::<NameServers>(), Err("`` is no IP address".to_owned()));
        assert_eq!(domain("Corp.Example."), Ok("corp.example".to_owned()));
        assert!(domain("a_b").is_err() && domain("").is_err());
    }
}
