//! What the annotations of the IngressClass `orlop` say.

use crate::{Key, is_name};
use ipnet::IpNet;
use orlop_apimachinery::Object;
use orlop_apimachinery::selector::Selector;
use std::net::IpAddr;

pub(crate) const CLASS: &str = "orlop";
/// As IngressClasses and GatewayClasses name it.
pub(crate) const CONTROLLER: &str = "orlop.dev/ingress";
/// The Service whose load balancer leads to the nodes, where a user makes it.
pub(crate) const FRONT: (&str, &str) = ("kube-system", "orlop-ingress");

#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) nodes: Selector,
    /// Connections from these begin with a header of the PROXY protocol.
    pub(crate) proxies: Vec<IpNet>,
    /// The `X-Forwarded-*` headers of these are believed.
    pub(crate) trusted_proxies: Vec<IpNet>,
    /// The Secret for hosts that have no certificate of their own.
    pub(crate) default_certificate: Option<Key>,
    pub(crate) logs: bool,
}

impl Default for Settings {
    /// No node serves.
    fn default() -> Self {
        Self {
            nodes: Selector::nothing(),
            proxies: Vec::new(),
            trusted_proxies: Vec::new(),
            default_certificate: None,
            logs: false,
        }
    }
}

/// Parses a comma-separated list of CIDRs and addresses. The error is the first invalid entry.
pub(crate) fn cidrs(list: &str) -> Result<Vec<IpNet>, &str> {
    let entries = list.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    entries
        .map(|entry| entry.parse().or_else(|_| entry.parse::<IpAddr>().map(IpNet::from)).map_err(|_| entry))
        .collect()
}

impl Settings {
    pub(crate) fn of(class: &Object) -> Result<Self, String> {
        let class = class.to_value();
        let said = |name: &str| crate::text(&class["metadata"]["annotations"][name]);
        let list = |name: &str| cidrs(said(name)).map_err(|entry| format!("{name}: `{entry}` is not a CIDR"));
        let default_certificate = match said("orlop.dev/default-certificate") {
            "" => None,
            reference => {
                let key =
                    reference.split_once('/').filter(|(namespace, name)| is_name(namespace) && is_name(name));
                let (namespace, name) =
                    key.ok_or("orlop.dev/default-certificate: expected NAMESPACE/NAME of a Secret")?;
                Some((namespace.to_owned(), name.to_owned()))
            }
        };
        Ok(Self {
            nodes: Selector::parse(said("orlop.dev/node-selector"))
                .map_err(|e| format!("orlop.dev/node-selector: {e}"))?,
            proxies: list("orlop.dev/proxy-protocol-from")?,
            trusted_proxies: list("orlop.dev/forwarded-headers-from")?,
            default_certificate,
            logs: said("orlop.dev/access-log") == "true",
        })
    }
}
