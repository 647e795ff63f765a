//! The provider's routes to the pods of each node.

use super::nodes::Node;
use super::{Loops, RESYNC, Requeue};
use ipnet::Ipv4Net;
use orlop_plugin::manifest::cloud::Feature;
use orlop_types::orlop::ClusterCidr;
use serde::Serialize;
use serde_json::json;

/// An item of the operation `ensureRoutes`.
#[derive(PartialEq, Serialize)]
pub(super) struct Route {
    destination: String,
    gateway: String,
    instance: String,
}

impl Route {
    /// Returns the route to a node, once it has a pod CIDR and an address.
    pub(super) fn to(node: &Node) -> Option<Self> {
        Some(Self {
            destination: node.spec.pod_cidr.clone().filter(|cidr| !cidr.is_empty())?,
            gateway: node.internal_ip().filter(|address| !address.is_empty())?.to_owned(),
            instance: node.provider_id().to_owned(),
        })
    }

    fn is_within(&self, cidr: Ipv4Net) -> bool {
        self.destination.parse().is_ok_and(|destination: Ipv4Net| cidr.contains(&destination))
    }
}

impl Loops {
    pub(super) async fn routes(&self) -> Requeue {
        let has_routes = self.provider.cloud.features.contains(&Feature::Routes);
        let Some(first_cidr) = self.options.routed.as_ref().filter(|_| has_routes) else { return Ok(None) };

        // Until a node is matched to an instance, leave the existing routes alone: the cluster may depend on them.
        let mut routes: Vec<Route> = self.own_nodes().filter_map(|node| Route::to(&node)).collect();
        if routes.is_empty() {
            return Ok(Some(RESYNC));
        }

        for added in self.api::<ClusterCidr>().list().await? {
            let Some(Ok(cidr)) = added.active().map(str::parse::<Ipv4Net>) else { continue };
            let within: Vec<Route> = routes.extract_if(.., |route| route.is_within(cidr)).collect();
            let request = json!({ "clusterCIDR": cidr.to_string(), "routes": within });
            self.provider.call::<()>("ensureRoutes", request).await?;
        }

        self.provider
            .call::<()>("ensureRoutes", json!({ "clusterCIDR": first_cidr, "routes": routes }))
            .await?;
        Ok(Some(RESYNC))
    }
}
