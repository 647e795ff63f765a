//! The fields of Kubernetes' kinds that the controller reads. Those of Gateway API are in [`crate::gateway_api`].

use orlop_apimachinery::Object;
use orlop_client::ingress_status::{self, IngressStatus};
use orlop_types::core::v1::NodeAddress;
use orlop_types::discovery::v1::{EndpointConditions, EndpointPort};
use orlop_types::networking::v1::{HTTPIngressPath, IngressRule, IngressSpec, IngressTLS};
use orlop_types::resources::{ENDPOINT_SLICES, INGRESS_CLASSES, INGRESSES, NODES};
use orlop_types::{Decode, decode_or_warn, kind, nullable};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// An object, and its fields.
pub(crate) type Decoded<K> = (Arc<Object>, K);

pub(crate) type Annotations = BTreeMap<String, String>;

/// Decodes objects. An unreadable one is logged and left out.
pub(crate) fn decode_all<K: Decode>(objects: &[Arc<Object>]) -> Vec<Decoded<K>> {
    objects.iter().filter_map(|it| Some((it.clone(), decode_or_warn(it)?))).collect()
}

/// The part of `metadata` that an [`Object`] has not parsed already.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Metadata {
    #[serde(deserialize_with = "nullable")]
    pub(crate) annotations: Annotations,
}

/// What the owner of an Ingress asks for. Its status, which other controllers can write, cannot make it unreadable.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct IngressView {
    pub(crate) metadata: Metadata,
    pub(crate) spec: IngressSpec,
}

kind!(IngressView, INGRESSES);

impl IngressView {
    /// Returns the class that the Ingress names.
    pub(crate) fn class(&self) -> Option<&str> {
        let legacy = self.metadata.annotations.get("kubernetes.io/ingress.class");
        self.spec.ingress_class_name.as_ref().or(legacy).map(String::as_str)
    }

    /// Returns the host of each rule, which can be empty, and its paths.
    pub(crate) fn rules(&self) -> impl Iterator<Item = (&str, &[HTTPIngressPath])> {
        self.spec.rules.iter().flatten().map(|IngressRule { host, http }| {
            (host.as_deref().unwrap_or_default(), http.as_ref().map_or(&[][..], |http| &http.paths))
        })
    }

    pub(crate) fn hosts(&self) -> impl Iterator<Item = &str> {
        self.rules().map(|(host, _)| host)
    }

    pub(crate) fn tls(&self) -> &[IngressTLS] {
        self.spec.tls.as_deref().unwrap_or_default()
    }

    /// Returns the hosts that the `tls` section names.
    pub(crate) fn tls_hosts(&self) -> impl Iterator<Item = &str> {
        self.tls().iter().flat_map(|tls| tls.hosts.iter().flatten()).map(String::as_str)
    }

    /// Returns each Secret in the `tls` section with its hosts.
    pub(crate) fn certificates(&self) -> impl Iterator<Item = (&str, impl Iterator<Item = &str>)> {
        self.tls().iter().filter_map(|tls| {
            let secret = tls.secret_name.as_deref().filter(|name| !name.is_empty())?;
            Some((secret, hosts_or_any(tls.hosts.as_deref().unwrap_or_default())))
        })
    }
}

/// Returns the hosts of a list. An empty list has the empty host, which matches all.
pub(crate) fn hosts_or_any(hosts: &[String]) -> impl Iterator<Item = &str> {
    hosts.iter().map(String::as_str).chain(hosts.is_empty().then_some(""))
}

/// Who serves an IngressClass, and whether it has settings.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct ClassView {
    pub(crate) spec: ClassSpec,
}

kind!(ClassView, INGRESS_CLASSES);

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct ClassSpec {
    pub(crate) controller: String,
    pub(crate) parameters: Option<IgnoredAny>,
}

/// The addresses in an EndpointSlice.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct SliceView {
    pub(crate) address_type: Option<String>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) ports: Vec<EndpointPort>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) endpoints: Vec<SliceEndpoint>,
}

kind!(SliceView, ENDPOINT_SLICES);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct SliceEndpoint {
    #[serde(deserialize_with = "nullable")]
    pub(crate) addresses: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) conditions: EndpointConditions,
    #[serde(deserialize_with = "nullable")]
    pub(crate) node_name: String,
}

/// Where a Node is, and whether it works.
#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeView {
    status: NodeStatus,
}

kind!(NodeView, NODES);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NodeStatus {
    #[serde(deserialize_with = "nullable")]
    addresses: Vec<NodeAddress>,
    #[serde(deserialize_with = "nullable")]
    conditions: Vec<NodeCondition>,
    node_info: NodeInfo,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeCondition {
    r#type: String,
    status: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NodeInfo {
    kubelet_version: String,
}

/// What a Node reports.
#[derive(Default)]
pub(crate) struct NodeReport {
    pub(crate) internal_ip: Option<IpAddr>,
    is_ready: bool,
    pub(crate) kubelet_version: String,
    pub(crate) ingress: Option<IngressStatus>,
}

impl NodeReport {
    /// An unreadable Node counts as one that has not reported yet, so it gets no traffic.
    pub(crate) fn of(node: &Object) -> Self {
        let Some(NodeView { status }) = decode_or_warn(node) else { return Self::default() };

        let internal = status.addresses.iter().find(|it| it.type_ == "InternalIP");
        let kubelet_version = status.node_info.kubelet_version;
        let annotation = node.annotation(ingress_status::ANNOTATION);
        Self {
            internal_ip: internal.and_then(|it| it.address.parse().ok()),
            is_ready: status.conditions.iter().any(|it| it.r#type == "Ready" && it.status == "True"),
            ingress: IngressStatus::parse(annotation.as_deref(), Some(&kubelet_version)),
            kubelet_version,
        }
    }

    /// Returns the address of the node if it is Ready.
    pub(crate) fn ready_at(&self) -> Option<IpAddr> {
        self.internal_ip.filter(|_| self.is_ready)
    }
}
