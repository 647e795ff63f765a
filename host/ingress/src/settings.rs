//! What the annotations of the IngressClass `orlop` say.

use ipnet::IpNet;
use orlop_apimachinery::Object;
use orlop_apimachinery::selector::Selector;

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
    pub(crate) logs: bool,
}

impl Default for Settings {
    /// No node serves.
    fn default() -> Self {
        Self { nodes: Selector::nothing(), proxies: Vec::new(), logs: false }
    }
}

impl Settings {
    pub(crate) fn of(class: &Object) -> Result<Self, String> {
        let class = class.to_value();
        let said = |name: &str| crate::text(&class["metadata"]["annotations"][name]);
        let proxies =
            said("orlop.dev/proxy-protocol-from").split(',').map(str::trim).filter(|range| !range.is_empty());
        let proxies = proxies.map(|range| {
            range.parse().map_err(|_| format!("orlop.dev/proxy-protocol-from: `{range}` is no CIDR"))
        });
        Ok(Self {
            nodes: Selector::parse(said("orlop.dev/node-selector"))
                .map_err(|e| format!("orlop.dev/node-selector: {e}"))?,
            proxies: proxies.collect::<Result<_, _>>()?,
            logs: said("orlop.dev/access-log") == "true",
        })
    }
}
