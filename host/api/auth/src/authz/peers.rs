//! Which lists and watches of pods and Nodes a node may make.
//!
//! As upstream, a node reads its own pods by the field selector `spec.nodeName`. Unlike a kubelet, Orlop's agent also routes
//! to other nodes and enforces NetworkPolicies, so it may list and watch all Nodes and pods, reduced to the fields that these
//! two jobs read. The reduced view is served on the ordinary paths, which agents of every version use.
//!
//! The user agent only selects between that view and a 403, so that other clients never mistake a reduced object for the
//! whole. The security boundary is the view itself: any holder of a node's credentials can obtain it.

use super::{Attributes, node};
use orlop_apimachinery::node_network::{BEHIND_NAT, CONTROL_PLANE, UNREACHABLE, WIREGUARD_KEY};
use orlop_apimachinery::{FieldSelector, Object, Status, UserInfo, raw};
use orlop_client::ingress_status::ANNOTATION as INGRESS_STATUS;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The product name in the `User-Agent` of `orlop agent`.
pub const AGENT: &str = "orlop-agent";

/// What a request selects, beyond its [`Attributes`].
#[derive(Default)]
pub struct Selection<'a> {
    pub fields: &'a str,
    pub labels: &'a str,
    /// Whether the client expects a [`PeerView`].
    pub is_agent: bool,
}

/// The node that lists or watches a core resource.
fn listing_node<'u>(user: &'u UserInfo, a: &Attributes<'_>) -> Option<&'u str> {
    let is_listing = matches!(a.verb, "list" | "watch") && a.group.is_empty() && a.subresource.is_empty();
    if is_listing { node::name(user) } else { None }
}

impl Selection<'_> {
    /// Whether a node selects only pods that are bound to it.
    pub(crate) fn is_of_own_pods(&self, user: &UserInfo, a: &Attributes<'_>) -> bool {
        let selects =
            |node| FieldSelector::parse(self.fields).is_ok_and(|s| s.exact("spec.nodeName") == Some(node));
        a.resource == "pods" && listing_node(user, a).is_some_and(selects)
    }

    /// The view that a node's agent gets. Selectors are not allowed: they would reveal fields outside of the view.
    pub fn peer_view(&self, user: &UserInfo, a: &Attributes<'_>) -> Option<PeerView> {
        listing_node(user, a)?;
        match a.resource {
            _ if !self.is_agent || !self.fields.is_empty() || !self.labels.is_empty() => None,
            "pods" => Some(PeerView::Pod),
            "nodes" => Some(PeerView::Node),
            _ => None,
        }
    }
}

/// The fields of an object that every node may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerView {
    /// Labels, addresses, phase and named ports: what a NetworkPolicy selects.
    Pod,
    /// Pod CIDRs, addresses, the WireGuard key, and whether the node is a master, behind NAT or down: where to route.
    /// Also the status of its ingress controller.
    Node,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Metadata<'a> {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    annotations: BTreeMap<&'a str, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    labels: BTreeMap<&'a str, &'a str>,
    name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    namespace: &'a str,
    resource_version: String,
    uid: &'a str,
}

/// An object of those of `names` that the JSON object `text` has.
fn pick(text: &[u8], names: &[&str]) -> Value {
    let field = |name: &str| serde_json::from_slice::<Value>(raw::member(text, name)?).ok();
    names.iter().filter_map(|name| Some((*name, field(name)?))).collect()
}

/// A list of containers with nothing but their named ports.
fn named_ports(containers: &[u8]) -> Value {
    let container = |container| {
        let ports =
            raw::items(raw::member(container, "ports")?).filter(|port| raw::member(port, "name").is_some());
        let ports: Vec<Value> =
            ports.map(|port| pick(port, &["containerPort", "name", "protocol"])).collect();
        (!ports.is_empty()).then(|| json!({"ports": ports}))
    };
    raw::items(containers).filter_map(container).collect()
}

impl PeerView {
    /// Reduces an object.
    ///
    /// # Errors
    /// 500 if the result cannot be encoded.
    pub fn of(self, object: &Object) -> Result<Arc<Object>, Status> {
        let (text, meta) = (object.bytes(), object.meta());
        let [spec, status] = ["spec", "status"].map(|part| object.part_in(&text, part).unwrap_or_default());
        let (kind, spec, status) = match self {
            Self::Node => {
                let mut reduced = pick(spec, &["podCIDR", "podCIDRs"]);
                let taints = raw::items(raw::member(spec, "taints").unwrap_or_default());
                if let Some(taint) =
                    taints.map(|it| pick(it, &["effect", "key"])).find(|it| it["key"] == UNREACHABLE)
                {
                    reduced["taints"] = json!([taint]);
                }

                let mut reported = pick(status, &["addresses"]);
                // That status is valid only for the version that wrote it.
                if object.annotation(INGRESS_STATUS).is_some() {
                    let info = raw::member(status, "nodeInfo").unwrap_or_default();
                    reported["nodeInfo"] = pick(info, &["kubeletVersion"]);
                }
                ("Node", reduced, reported)
            }
            Self::Pod => {
                let mut reduced = pick(spec, &["hostNetwork"]);
                for list in ["containers", "initContainers"] {
                    reduced[list] = named_ports(raw::member(spec, list).unwrap_or_default());
                }
                ("Pod", reduced, pick(status, &["phase", "podIP", "podIPs"]))
            }
        };
        let labels = meta.labels.iter().map(|(key, value)| (&**key, &**value));
        let annotations = [WIREGUARD_KEY, INGRESS_STATUS].into_iter().filter(|_| self == Self::Node);
        let metadata = Metadata {
            annotations: annotations.filter_map(|name| Some((name, object.annotation(name)?))).collect(),
            labels: labels
                .filter(|(key, _)| self == Self::Pod || [BEHIND_NAT, CONTROL_PLANE].contains(key))
                .collect(),
            name: &meta.name,
            namespace: &meta.namespace,
            resource_version: meta.resource_version.to_string(),
            uid: &meta.uid,
        };
        let reduced =
            json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec, "status": status});
        Object::from_value(&reduced).map(Arc::new).map_err(|e| Status::internal(e.to_string()))
    }
}
