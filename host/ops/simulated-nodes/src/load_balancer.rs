//! Gives an address to each LoadBalancer Service that no other controller is responsible for.

use crate::addresses::LOAD_BALANCERS;
use crate::controller::{Context, SERVICES, Synced};
use orlop_apimachinery::Object;
use orlop_apimachinery::json::{list, text};
use orlop_client::ResourceRef;
use serde_json::{Value, json};
use std::net::Ipv4Addr;

pub(crate) async fn sync(context: &Context, object: &Object) -> Synced {
    // With an AddressPool, the built-in controller assigns the addresses.
    if !context.address_pools.is_empty() {
        return Ok(None);
    }
    let mut service = object.to_unmanaged_value();
    let Some(address) = new_address(&service) else { return Ok(None) };

    service["status"]["loadBalancer"]["ingress"] = json!([{"ip": address, "ipMode": "VIP"}]);
    let at = ResourceRef::new(&SERVICES, object.namespace(), object.name());
    context.update(at.subresource("status"), &service).await?;
    Ok(None)
}

/// Derives the address from the cluster IP, which is already unique.
fn new_address(service: &Value) -> Option<Ipv4Addr> {
    let spec = &service["spec"];
    let needs_address = spec["type"] == "LoadBalancer"
        && spec["loadBalancerClass"].is_null()
        && list(&service["status"]["loadBalancer"]["ingress"]).is_empty();

    let cluster_ip: Ipv4Addr = text(&spec["clusterIP"]).parse().ok()?;
    needs_address.then(|| LOAD_BALANCERS.at(cluster_ip.to_bits()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_of_other_controllers_are_left_alone() {
        let mut service = json!({"spec": {"type": "LoadBalancer", "clusterIP": "10.96.1.2"}});
        assert_eq!(new_address(&service), Some(Ipv4Addr::new(239, 160, 1, 2)));

        service["spec"]["loadBalancerClass"] = "example.com/other".into();
        assert_eq!(new_address(&service), None);
    }
}
