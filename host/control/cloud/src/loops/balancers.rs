//! Services of type LoadBalancer. The finalizer records which cloud owns a Service, so that no two clouds serve it.

use super::watches::INDEX;
use super::{Key, Loops, RESYNC, Requeue};
use crate::api::{POOLS, SERVICES, has_finalizer};
use crate::provider::{Incomplete, Ingress};
use orlop_apimachinery::json::{list, text};
use orlop_apimachinery::{Gvr, Object};
use orlop_client::ListOptions;
use serde_json::{Value, json};
use std::sync::Arc;

static EVENT_OBJECT: (&Gvr, &str) = (&SERVICES, "Service");
const NEEDS_NODE_PORTS: &str =
    "the provider reaches pods through node ports: set allocateLoadBalancerNodePorts to true";

fn ingress_of(service: &Object) -> Value {
    service.value_at("status")["loadBalancer"]["ingress"].take()
}

/// Returns the load balancer's name. A Service that is recreated under the same name gets a new one.
fn name_of(service: &Object) -> String {
    format!("orlop-{}", service.uid().replace('-', ""))
}

impl Loops {
    pub(super) fn balancers(&self) -> Requeue {
        for service in self.caches.services.iter().flat_map(|all| all.by_index(INDEX, "")) {
            self.queue.add(Key::Service(service.namespace().to_owned(), service.name().to_owned()));
        }
        Ok(None)
    }

    pub(super) async fn service(&self, namespace: &str, name: &str) -> Requeue {
        let Some(service) = self.api.get(&SERVICES, namespace, name).await? else { return Ok(None) };
        let result = if self.is_wanted(&service).await? {
            self.ensure_balancer(&service).await
        } else if has_finalizer(&service, &self.mark) {
            self.delete_balancer(&service).await
        } else {
            Ok(None)
        };
        self.report_failure(EVENT_OBJECT, &service, "SyncLoadBalancerFailed", result)
    }

    /// Whether this cloud serves the Service. One without a class is served if no other implementation owns it and no
    /// AddressPool would assign it an address.
    async fn is_wanted(&self, service: &Object) -> Result<bool, Incomplete> {
        let spec = service.value_at("spec");
        if spec["type"] != "LoadBalancer" || service.is_being_deleted() {
            return Ok(false);
        }
        if let Some(class) = spec["loadBalancerClass"].as_str() {
            return Ok(class == self.mark);
        }
        if let Some(holder) = service.meta().finalizers.iter().find(|it| it.starts_with("cloud.orlop.dev/")) {
            return Ok(**holder == *self.mark);
        }
        Ok(list(&ingress_of(service)).is_empty()
            && self.api.0.list(&POOLS, &ListOptions::default()).await?.items.is_empty())
    }

    async fn ensure_balancer(&self, service: &Arc<Object>) -> Requeue {
        let service = self.api.set_finalizer(&SERVICES, service, &self.mark, true).await?;
        let (spec, mut annotations) =
            (service.value_at("spec"), service.value_at("metadata")["annotations"].take());
        let port = |port: &Value| {
            let node_port = port["nodePort"].as_u64()?;
            Some(json!({ "protocol": port["protocol"], "port": port["port"], "nodePort": node_port }))
        };
        let ports: Vec<Value> = list(&spec["ports"]).iter().filter_map(port).collect();
        let lacks_node_port = ports.len() < list(&spec["ports"]).len();
        // An existing load balancer is still updated, because the Service may have got a restriction too.
        if lacks_node_port && list(&ingress_of(&service)).is_empty() {
            return Err(Incomplete::Failed(NEEDS_NODE_PORTS.to_owned()));
        }

        let mut annotations = annotations.as_object_mut().map(std::mem::take).unwrap_or_default();
        annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
        let mut ranges: Vec<&str> = list(&spec["loadBalancerSourceRanges"]).iter().map(text).collect();
        let older = annotations
            .get("service.beta.kubernetes.io/load-balancer-source-ranges")
            .filter(|_| ranges.is_empty());
        ranges.extend(older.into_iter().flat_map(|all| text(all).split(',')).map(str::trim));
        let instances: Vec<String> =
            self.own_nodes().filter(|node| node.is_target).map(|node| node.id).collect();
        let fields = json!({
            "name": name_of(&service), "ports": ports, "instances": instances, "annotations": annotations,
            "healthCheckNodePort": spec["healthCheckNodePort"].as_u64().unwrap_or_default(), "sourceRanges": ranges,
            "sessionAffinity": text(&spec["sessionAffinity"]), "loadBalancerIP": text(&spec["loadBalancerIP"]),
        });
        let ingress = json!(self.provider.call::<Vec<Ingress>>("ensureLoadBalancer", fields).await?);
        if lacks_node_port {
            return Err(Incomplete::Failed(NEEDS_NODE_PORTS.to_owned()));
        }

        let before = ingress_of(&service);
        if list(&before) != list(&ingress) {
            let written = self
                .api
                .set_status(&SERVICES, &service, json!({ "loadBalancer": { "ingress": ingress } }))
                .await?;
            // Ignore differences that come only from defaulting.
            if ingress_of(&written) != before {
                self.record(
                    EVENT_OBJECT,
                    &service,
                    "Normal",
                    "EnsuredLoadBalancer",
                    "Ensured load balancer".to_owned(),
                );
            }
        }
        Ok(Some(RESYNC))
    }

    async fn delete_balancer(&self, service: &Arc<Object>) -> Requeue {
        self.provider.call::<()>("deleteLoadBalancer", json!({ "name": name_of(service) })).await?;
        let mut service = service.clone();
        if !list(&ingress_of(&service)).is_empty() {
            service = self
                .api
                .set_status(&SERVICES, &service, json!({ "loadBalancer": { "ingress": null } }))
                .await?;
        }
        self.api.set_finalizer(&SERVICES, &service, &self.mark, false).await?;
        self.record(
            EVENT_OBJECT,
            &service,
            "Normal",
            "DeletedLoadBalancer",
            "Deleted load balancer".to_owned(),
        );
        Ok(None)
    }
}
