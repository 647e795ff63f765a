//! The settings in the annotations of the IngressClass `orlop`.

use crate::nginx_config::{self, Configs};
use crate::{Key, is_name};
use ipnet::IpNet;
use orlop_apimachinery::Object;
use orlop_apimachinery::selector::{Selector, SelectorError};
use std::collections::BTreeSet;
use std::net::IpAddr;

pub(crate) const CLASS: &str = "orlop";
/// The controller name in IngressClasses and GatewayClasses.
pub(crate) const CONTROLLER: &str = "orlop.dev/ingress";
/// The optional, user-created Service whose load balancer forwards to the nodes.
pub const LOAD_BALANCER_SERVICE: (&str, &str) = ("kube-system", "orlop-ingress");
pub(crate) const DEFAULT_CERTIFICATE: &str = "orlop.dev/default-certificate";
/// The annotation with the ports that the ingress uses only where no pod wants them.
const SHARED_PORTS: &str = "orlop.dev/shared-ports";

#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) nodes: Selector,
    /// Connections from these CIDRs start with a PROXY protocol header.
    pub(crate) proxies: Vec<IpNet>,
    /// The `X-Forwarded-*` headers from these CIDRs are trusted.
    pub(crate) trusted_proxies: Vec<IpNet>,
    /// The Secret for hosts that have no certificate of their own.
    pub(crate) default_certificate: Option<Key>,
    pub(crate) logs: bool,
    pub(crate) shared_ports: BTreeSet<u16>,
    pub(crate) nginx_configs: Configs,
}

impl Default for Settings {
    /// By default, no node is selected.
    fn default() -> Self {
        Self {
            nodes: Selector::nothing(),
            proxies: Vec::new(),
            trusted_proxies: Vec::new(),
            default_certificate: None,
            logs: false,
            shared_ports: BTreeSet::new(),
            nginx_configs: Configs::new(),
        }
    }
}

/// An entry of a list that is neither a CIDR nor an IP address.
#[derive(Debug, thiserror::Error)]
#[error("`{entry}` is not a CIDR")]
pub(crate) struct InvalidCidr {
    entry: String,
}

/// An invalid annotation of the IngressClass. The operator must correct it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingsError {
    #[error("{annotation}")]
    Cidrs { annotation: &'static str, source: InvalidCidr },
    #[error("orlop.dev/default-certificate: expected NAMESPACE/NAME of a Secret")]
    DefaultCertificate,
    #[error("{SHARED_PORTS}: expected comma-separated port numbers")]
    SharedPorts,
    #[error("{}: expected JSON with an object of strings for each class", nginx_config::ANNOTATION)]
    NginxConfig(#[source] serde_json::Error),
    #[error("orlop.dev/node-selector")]
    NodeSelector(#[source] SelectorError),
}

/// Parses a comma-separated list of CIDRs and IP addresses.
pub(crate) fn cidrs(list: &str) -> Result<Vec<IpNet>, InvalidCidr> {
    let entries = list.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    entries
        .map(|entry| {
            entry
                .parse()
                .or_else(|_| entry.parse::<IpAddr>().map(IpNet::from))
                .map_err(|_| InvalidCidr { entry: entry.to_owned() })
        })
        .collect()
}

impl Settings {
    pub(crate) fn of(class: &Object) -> Result<Self, SettingsError> {
        let declared = |name: &str| class.annotation(name).unwrap_or_default();
        let list = |annotation| {
            cidrs(&declared(annotation)).map_err(|source| SettingsError::Cidrs { annotation, source })
        };

        let default_certificate = match declared(DEFAULT_CERTIFICATE).as_str() {
            "" => None,
            reference => {
                let key =
                    reference.split_once('/').filter(|(namespace, name)| is_name(namespace) && is_name(name));
                let (namespace, name) = key.ok_or(SettingsError::DefaultCertificate)?;
                Some((namespace.to_owned(), name.to_owned()))
            }
        };

        let shared_ports = declared(SHARED_PORTS);
        let shared_ports = shared_ports.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        let nginx_configs = class.annotation(nginx_config::ANNOTATION);
        Ok(Self {
            nginx_configs: serde_json::from_str(nginx_configs.as_deref().unwrap_or("{}"))
                .map_err(SettingsError::NginxConfig)?,
            shared_ports: shared_ports
                .map(str::parse)
                .collect::<Result<_, _>>()
                .map_err(|_| SettingsError::SharedPorts)?,
            nodes: Selector::parse(&declared("orlop.dev/node-selector"))
                .map_err(SettingsError::NodeSelector)?,
            proxies: list("orlop.dev/proxy-protocol-from")?,
            trusted_proxies: list("orlop.dev/forwarded-headers-from")?,
            default_certificate,
            logs: declared("orlop.dev/access-log") == "true",
        })
    }
}
