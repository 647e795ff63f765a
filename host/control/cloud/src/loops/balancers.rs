//! Services of type LoadBalancer. The finalizer records which cloud owns a Service, so that no two clouds serve it.

use super::nodes::Node;
use super::watches::INDEX;
use super::{Key, Loops, RESYNC, Requeue, reference};
use crate::provider::{Incomplete, Ingress};
use orlop_client::Patch;
use orlop_types::core::v1::{LoadBalancerIngress, Service, ServicePort};
use orlop_types::orlop::AddressPool;
use orlop_types::prelude::*;
use serde_json::{Value, json};

const KIND: &str = "Service";
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// The annotation that preceded `spec.loadBalancerSourceRanges`.
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
const NEEDS_NODE_PORTS: &str =
    "the provider reaches pods through node ports: set allocateLoadBalancerNodePorts to true";

fn ingress_of(service: &Service) -> &[LoadBalancerIngress] {
    service.status().load_balancer.as_ref().and_then(|status| status.ingress.as_deref()).unwrap_or_default()
}

/// Returns the load balancer's name. A Service that is recreated under the same name gets a new one.
fn name_of(service: &Service) -> String {
    format!("orlop-{}", service.uid().replace('-', ""))
}

fn source_ranges(service: &Service) -> Vec<&str> {
    match service.spec().load_balancer_source_ranges.as_deref() {
        Some(ranges @ [_, ..]) => ranges.iter().map(String::as_str).collect(),
        _ => service.annotation(SOURCE_RANGES).iter().flat_map(|all| all.split(',')).map(str::trim).collect(),
    }
}

impl Loops {
    pub(super) fn balancers(&self) -> Requeue {
        for service in self.caches.services.iter().flat_map(|all| all.by_index(INDEX, "")) {
            self.queue.add(Key::Service(service.namespace().to_owned(), service.name().to_owned()));
        }
        Ok(None)
    }

    pub(super) async fn service(&self, namespace: &str, name: &str) -> Requeue {
        let Some(mut service) = self.api::<Service>().within(namespace).get_opt(name).await? else {
            return Ok(None);
        };

        let result = if self.is_wanted(&service).await? {
            self.ensure_balancer(&mut service).await
        } else if self.holds(&service) {
            self.delete_balancer(&mut service).await
        } else {
            Ok(None)
        };
        self.report_failure(reference(KIND, &service), "SyncLoadBalancerFailed", result)
    }

    /// Whether this cloud serves the Service. One without a class is served if no other implementation owns it and no
    /// AddressPool would assign it an address.
    async fn is_wanted(&self, service: &Service) -> Result<bool, Incomplete> {
        let spec = service.spec();
        if spec.type_.as_deref() != Some("LoadBalancer") || service.is_being_deleted() {
            return Ok(false);
        }
        if let Some(class) = &spec.load_balancer_class {
            return Ok(*class == self.mark);
        }
        if let Some(holder) = service.finalizers().iter().find(|it| it.starts_with("cloud.orlop.dev/")) {
            return Ok(*holder == self.mark);
        }

        Ok(ingress_of(service).is_empty() && self.api::<AddressPool>().undecoded().list().await?.is_empty())
    }

    async fn ensure_balancer(&self, service: &mut Service) -> Requeue {
        self.hold(service).await?;

        // An existing load balancer is still updated, because the Service may have got a restriction too.
        let lacks_node_port = service.spec().ports.iter().flatten().any(|port| port.node_port.is_none());
        if lacks_node_port && ingress_of(service).is_empty() {
            return Err(Incomplete::Failed(NEEDS_NODE_PORTS.to_owned()));
        }

        let ingress: Vec<Ingress> =
            self.provider.call("ensureLoadBalancer", self.describe_balancer(service)).await?;
        if lacks_node_port {
            return Err(Incomplete::Failed(NEEDS_NODE_PORTS.to_owned()));
        }

        let ingress = json!(ingress);
        if json!(ingress_of(service)) != ingress {
            let written = self.set_ingress(service, &ingress).await?;

            // Ignore differences that come only from defaulting.
            if ingress_of(&written) != ingress_of(service) {
                self.record(
                    reference(KIND, service),
                    "Normal",
                    "EnsuredLoadBalancer",
                    "Ensured load balancer",
                );
            }
        }
        Ok(Some(RESYNC))
    }

    /// Returns the fields of the operation `ensureLoadBalancer`.
    fn describe_balancer(&self, service: &Service) -> Value {
        let spec = service.spec();
        let port = |port: &ServicePort| {
            Some(json!({ "protocol": port.protocol, "port": port.port, "nodePort": port.node_port? }))
        };
        let ports: Vec<Value> = spec.ports.iter().flatten().filter_map(port).collect();

        let mut annotations = service.metadata.annotations.clone().unwrap_or_default();
        annotations.remove(LAST_APPLIED);

        let targets = self.own_nodes().filter(Node::is_target);
        let instances: Vec<String> = targets.map(|node| node.provider_id().to_owned()).collect();

        json!({
            "name": name_of(service), "ports": ports, "instances": instances, "annotations": annotations,
            "healthCheckNodePort": spec.health_check_node_port.unwrap_or_default(),
            "sourceRanges": source_ranges(service),
            "sessionAffinity": spec.session_affinity.as_deref().unwrap_or_default(),
            "loadBalancerIP": spec.load_balancer_ip.as_deref().unwrap_or_default(),
        })
    }

    async fn set_ingress(&self, service: &Service, ingress: &Value) -> Result<Service, Incomplete> {
        let patch = Patch::merge(json!({ "status": { "loadBalancer": { "ingress": ingress } } }));
        let services = self.api::<Service>().within(service.namespace());

        let stored = services.patch_status(service.name(), patch.if_uid(service.uid())).await?;
        Ok(Service::decode(&stored)?)
    }

    async fn delete_balancer(&self, service: &mut Service) -> Requeue {
        self.provider.call::<()>("deleteLoadBalancer", json!({ "name": name_of(service) })).await?;
        if !ingress_of(service).is_empty() {
            *service = self.set_ingress(service, &Value::Null).await?;
        }

        self.release(service).await?;
        self.record(reference(KIND, service), "Normal", "DeletedLoadBalancer", "Deleted load balancer");
        Ok(None)
    }
}
