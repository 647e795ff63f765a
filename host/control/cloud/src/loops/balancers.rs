//! Services of the type LoadBalancer. The finalizer says whose a Service is, so that no two clouds serve one.

use super::watches::INDEX;
use super::{Again, Key, Loops, RESYNC};
use crate::api::{POOLS, SERVICES, has_finalizer, items, part, text};
use crate::provider::{Ingress, Stop};
use orlop_apimachinery::{Gvr, Object};
use orlop_client::ListOptions;
use serde_json::{Value, json};
use std::sync::Arc;

static ABOUT: (&Gvr, &str) = (&SERVICES, "Service");

fn ingress_of(service: &Object) -> Value {
    part(service, "status")["loadBalancer"]["ingress"].take()
}

/// A Service that is made again under its name is another one.
fn name_of(service: &Object) -> String {
    format!("orlop-{}", service.uid().replace('-', ""))
}

impl Loops {
    pub(super) fn balancers(&self) -> Again {
        for service in self.caches.services.iter().flat_map(|all| all.by_index(INDEX, "")) {
            self.queue.add(Key::Service(service.namespace().to_owned(), service.name().to_owned()));
        }
        Ok(None)
    }

    pub(super) async fn service(&self, namespace: &str, name: &str) -> Again {
        let Some(service) = self.api.get(&SERVICES, namespace, name).await? else { return Ok(None) };
        let result = if self.is_wanted(&service).await? {
            self.balance(&service).await
        } else if has_finalizer(&service, &self.mark) {
            self.unbalance(&service).await
        } else {
            Ok(None)
        };
        self.told(ABOUT, &service, "SyncLoadBalancerFailed", result)
    }

    /// One without a class is taken where nobody else has it, and no AddressPool would give it an address.
    async fn is_wanted(&self, service: &Object) -> Result<bool, Stop> {
        let spec = part(service, "spec");
        if spec["type"] != "LoadBalancer" || service.is_being_deleted() {
            return Ok(false);
        }
        if let Some(class) = spec["loadBalancerClass"].as_str() {
            return Ok(class == self.mark);
        }
        if let Some(holder) = service.meta().finalizers.iter().find(|it| it.starts_with("cloud.orlop.dev/")) {
            return Ok(**holder == *self.mark);
        }
        Ok(items(&ingress_of(service)).is_empty()
            && self.api.0.list(&POOLS, &ListOptions::default()).await?.items.is_empty())
    }

    async fn balance(&self, service: &Arc<Object>) -> Again {
        let service = self.api.hold(&SERVICES, service, &self.mark, true).await?;
        let (spec, mut annotations) =
            (part(&service, "spec"), part(&service, "metadata")["annotations"].take());
        let port = |port: &Value| match port["nodePort"].as_u64() {
            Some(node_port) => {
                Ok(json!({ "protocol": port["protocol"], "port": port["port"], "nodePort": node_port }))
            }
            None => Err(Stop::Failed(
                "a provider reaches pods by node ports: allow allocateLoadBalancerNodePorts".to_owned(),
            )),
        };
        let ports = items(&spec["ports"]).iter().map(port).collect::<Result<Vec<_>, _>>()?;
        let mut annotations = annotations.as_object_mut().map(std::mem::take).unwrap_or_default();
        annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
        let mut ranges: Vec<&str> = items(&spec["loadBalancerSourceRanges"]).iter().map(text).collect();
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
        let ingress = json!(self.provider.ask::<Vec<Ingress>>("ensureLoadBalancer", fields).await?);
        let before = ingress_of(&service);
        if items(&before) != items(&ingress) {
            let written = self
                .api
                .set_status(&SERVICES, &service, json!({ "loadBalancer": { "ingress": ingress } }))
                .await?;
            // What differs only by defaults is no news.
            if ingress_of(&written) != before {
                self.record(
                    ABOUT,
                    &service,
                    "Normal",
                    "EnsuredLoadBalancer",
                    "Ensured load balancer".to_owned(),
                );
            }
        }
        Ok(Some(RESYNC))
    }

    async fn unbalance(&self, service: &Arc<Object>) -> Again {
        self.provider.ask::<()>("deleteLoadBalancer", json!({ "name": name_of(service) })).await?;
        let mut service = service.clone();
        if !items(&ingress_of(&service)).is_empty() {
            service = self
                .api
                .set_status(&SERVICES, &service, json!({ "loadBalancer": { "ingress": null } }))
                .await?;
        }
        self.api.hold(&SERVICES, &service, &self.mark, false).await?;
        self.record(ABOUT, &service, "Normal", "DeletedLoadBalancer", "Deleted load balancer".to_owned());
        Ok(None)
    }
}
