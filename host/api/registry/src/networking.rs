//! `networking.k8s.io/v1`

mod cidr;
mod ingressclasses;
mod ingresses;
mod networkpolicies;
mod service_addresses;

use crate::row::{Resource, Subresource};
use ingressclasses::IngressClasses;
use ingresses::Ingresses;
use networkpolicies::NetworkPolicies;
use service_addresses::{IpAddresses, ServiceCidrs};

pub(crate) fn rows() -> Vec<Resource> {
    const GROUP: &str = "networking.k8s.io";
    vec![
        Resource::new(GROUP, "ingressclasses", "IngressClass", IngressClasses).cluster(),
        Resource::new(GROUP, "ingresses", "Ingress", Ingresses).short(&["ing"]).with([Subresource::status()]),
        Resource::new(GROUP, "ipaddresses", "IPAddress", IpAddresses).cluster().short(&["ip"]),
        Resource::new(GROUP, "networkpolicies", "NetworkPolicy", NetworkPolicies).short(&["netpol"]),
        Resource::new(GROUP, "servicecidrs", "ServiceCIDR", ServiceCidrs)
            .cluster()
            .with([Subresource::status()]),
    ]
}
