//! Finds out whether clients other than the API servers can call the webhooks.
//!
//! Only the objects are examined. Whether the network plugin enforces a NetworkPolicy is unknown.

use crate::installation::{Endpoint, Installation};
use orlop_apimachinery::json::{items, list};
use orlop_apimachinery::selector::Selector;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{ApiClient, ApiError, ListOptions, ResourceRef};
use serde_json::{Value, json};
use std::sync::Arc;

static NETWORK_POLICIES: Gvr = Gvr::new("networking.k8s.io", "v1", "networkpolicies");
static PODS: Gvr = Gvr::new("", "v1", "pods");
static SERVICES: Gvr = Gvr::new("", "v1", "services");

/// Who can call the webhooks if they know a secret path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exposure {
    /// There is a client CA or a NetworkPolicy, or there are no webhooks.
    Restricted,
    /// Any pod can.
    AllPods,
    /// The replicas run outside the cluster, where only a firewall can restrict their clients.
    External,
}

impl Exposure {
    /// # Errors
    /// If the Service, the pods or the NetworkPolicies of the installation's namespace cannot be read.
    pub async fn of(client: &dyn ApiClient, installation: &Installation) -> Result<Self, ApiError> {
        let Installation { namespace, endpoint, has_client_ca, .. } = installation;
        let service = match endpoint {
            Some(Endpoint::Service(name)) if !has_client_ca => name,
            Some(Endpoint::Url(_)) if !has_client_ca => return Ok(Self::External),
            _ => return Ok(Self::Restricted),
        };

        let options = ListOptions { namespace: namespace.clone(), ..ListOptions::default() };
        let values = |objects: Vec<Arc<Object>>| objects.iter().map(|it| it.to_value()).collect::<Vec<_>>();
        let service = client.get(ResourceRef::new(&SERVICES, namespace, service)).await?.to_value();
        let pods = values(client.list(&PODS, &options).await?.items);
        let policies = values(client.list(&NETWORK_POLICIES, &options).await?.items);
        Ok(Self::behind(&service, &pods, &policies))
    }

    fn behind(service: &Value, pods: &[Value], policies: &[Value]) -> Self {
        let selector = &service["spec"]["selector"];
        if !selector.is_object() {
            return Self::External;
        }

        let port = items(&service["spec"]["ports"]).find(|port| port["port"] == 443);
        let target = port.map_or(&Value::Null, |port| &port["targetPort"]);

        // Without a replica, only the Service's selector tells which labels the next one has.
        let next = json!({"metadata": {"labels": selector}});
        let selector = Selector::from_map(selector);
        let mut replicas: Vec<&Value> =
            pods.iter().filter(|pod| selector.matches_value(&pod["metadata"]["labels"])).collect();
        if replicas.is_empty() {
            replicas.push(&next);
        }

        if replicas.iter().all(|pod| is_isolated(pod, target, policies)) {
            Self::Restricted
        } else {
            Self::AllPods
        }
    }
}

/// Whether policies keep some pods from a pod's port. Policies add up, so one open rule undoes the others.
fn is_isolated(pod: &Value, target: &Value, policies: &[Value]) -> bool {
    let applies = |spec: &&Value| {
        items(&spec["policyTypes"]).any(|kind| kind == "Ingress")
            && Selector::from_label_selector(&spec["podSelector"])
                .is_ok_and(|selector| selector.matches_value(&pod["metadata"]["labels"]))
    };
    let specs: Vec<&Value> = policies.iter().map(|policy| &policy["spec"]).filter(applies).collect();

    let mut declared = items(&pod["spec"]["containers"]).flat_map(|container| items(&container["ports"]));
    let declared = declared.find(|port| port["name"] == *target || port["containerPort"] == *target);
    let number = declared.map_or(target, |port| &port["containerPort"]).as_i64();
    let name = declared.and_then(|port| port["name"].as_str());

    let is_open = |rule: &Value| {
        let ports = list(&rule["ports"]);
        let peers = list(&rule["from"]);
        (ports.is_empty() || ports.iter().any(|entry| covers_port(entry, number, name)))
            && (peers.is_empty() || peers.iter().any(is_everyone))
    };
    !specs.is_empty() && !specs.iter().flat_map(|spec| items(&spec["ingress"])).any(is_open)
}

fn covers_port(entry: &Value, number: Option<i64>, name: Option<&str>) -> bool {
    let matches = match &entry["port"] {
        Value::Null => true,
        Value::String(named) => Some(named.as_str()) == name,
        first => (first.as_i64()..=entry["endPort"].as_i64().or(first.as_i64())).contains(&number),
    };
    matches && entry["protocol"] == "TCP"
}

fn is_everyone(peer: &Value) -> bool {
    let selects_all = |selector| Selector::from_label_selector(selector).is_ok_and(|it| it.is_everything());
    if let Some(cidr) = peer["ipBlock"]["cidr"].as_str() {
        return cidr.ends_with("/0") && list(&peer["ipBlock"]["except"]).is_empty();
    }

    peer["namespaceSelector"].is_object()
        && selects_all(&peer["namespaceSelector"])
        && (peer["podSelector"].is_null() || selects_all(&peer["podSelector"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The Service and the pod are like the chart's.
    fn exposure(policies: &[Value]) -> Exposure {
        let ports = json!([{"port": 443, "targetPort": "https"}]);
        let service = json!({"spec": {"selector": {"app": "orlop"}, "ports": ports}});
        let container = json!({"ports": [{"name": "https", "containerPort": 9443}]});
        let pod = json!({"metadata": {"labels": {"app": "orlop"}}, "spec": {"containers": [container]}});
        let unrelated = json!({"metadata": {"labels": {"app": "other"}}});
        Exposure::behind(&service, &[pod, unrelated], policies)
    }

    fn policy(app: &str, kind: &str, rule: &Value) -> Value {
        json!({"spec": {"podSelector": {"matchLabels": {"app": app}}, "policyTypes": [kind], "ingress": [rule]}})
    }

    fn from_api_servers() -> Value {
        json!({"ports": [{"protocol": "TCP", "port": 9443}], "from": [{"ipBlock": {"cidr": "192.0.2.0/28"}}]})
    }

    #[test]
    fn only_an_ingress_policy_for_the_replicas_counts() {
        assert_eq!(exposure(&[]), Exposure::AllPods);
        assert_eq!(exposure(&[policy("other", "Ingress", &from_api_servers())]), Exposure::AllPods);
        assert_eq!(exposure(&[policy("orlop", "Egress", &from_api_servers())]), Exposure::AllPods);
        assert_eq!(exposure(&[policy("orlop", "Ingress", &from_api_servers())]), Exposure::Restricted);
    }

    #[test]
    fn an_outage_does_not_change_the_result() {
        let service = json!({"spec": {"selector": {"app": "orlop"}}});
        let policies = [policy("orlop", "Ingress", &from_api_servers())];
        assert_eq!(Exposure::behind(&service, &[], &[]), Exposure::AllPods);
        assert_eq!(Exposure::behind(&service, &[], &policies), Exposure::Restricted);
    }

    #[test]
    fn a_rule_that_allows_all_pods_on_the_port_undoes_the_others() {
        for (rule, expected) in [
            (json!({}), Exposure::AllPods),
            (json!({"ports": [{"protocol": "TCP", "port": "https"}]}), Exposure::AllPods),
            (json!({"ports": [{"protocol": "TCP", "port": 9000, "endPort": 9999}]}), Exposure::AllPods),
            (json!({"from": [{"namespaceSelector": {}}]}), Exposure::AllPods),
            (json!({"from": [{"ipBlock": {"cidr": "0.0.0.0/0"}}]}), Exposure::AllPods),
            (json!({"ports": [{"protocol": "TCP", "port": 8081}]}), Exposure::Restricted),
            (json!({"ports": [{"protocol": "UDP", "port": 9443}]}), Exposure::Restricted),
            (json!({"from": [{"podSelector": {}}]}), Exposure::Restricted),
        ] {
            let policies =
                [policy("orlop", "Ingress", &from_api_servers()), policy("orlop", "Ingress", &rule)];
            assert_eq!(exposure(&policies), expected, "{rule}");
        }
    }
}
