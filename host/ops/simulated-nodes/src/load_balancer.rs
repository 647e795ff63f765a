//! Gives an address to each LoadBalancer Service that no other controller is responsible for.

use crate::addresses::LOAD_BALANCERS;
use crate::controller::{Context, Synced};
use orlop_apimachinery::Object;
use orlop_client::Patch;
use orlop_types::core::v1::Service;
use orlop_types::prelude::*;
use serde_json::json;
use std::net::Ipv4Addr;

pub(crate) async fn sync(context: &Context, object: &Object) -> Synced {
    // With an AddressPool, the built-in controller assigns the addresses.
    if !context.address_pools.is_empty() {
        return Ok(None);
    }
    let Some(address) = new_address(&Service::decode(object)?) else { return Ok(None) };

    let patch = json!({"status": {"loadBalancer": {"ingress": [{"ip": address, "ipMode": "VIP"}]}}});
    let patch = Patch::merge(patch).if_unchanged(object.meta().resource_version);
    context.api::<Service>(object.namespace()).patch_status(object.name(), patch).await?;
    Ok(None)
}

/// Derives the address from the cluster IP, which is already unique.
fn new_address(service: &Service) -> Option<Ipv4Addr> {
    let spec = service.spec();
    let assigned = service.status().load_balancer.as_ref().and_then(|it| it.ingress.as_ref());
    let needs_address = spec.type_.as_deref() == Some("LoadBalancer")
        && spec.load_balancer_class.is_none()
        && assigned.is_none_or(Vec::is_empty);

    let cluster_ip: Ipv4Addr = spec.cluster_ip.as_ref()?.parse().ok()?;
    needs_address.then(|| LOAD_BALANCERS.at(cluster_ip.to_bits()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_of_other_controllers_are_left_alone() {
        let mut service = json!({"spec": {"type": "LoadBalancer", "clusterIP": "10.96.1.2"}});
        assert_eq!(
            new_address(&Service::from_manifest(&service).unwrap()),
            Some(Ipv4Addr::new(239, 160, 1, 2))
        );

        service["spec"]["loadBalancerClass"] = "example.com/other".into();
        assert_eq!(new_address(&Service::from_manifest(&service).unwrap()), None);
    }
}
