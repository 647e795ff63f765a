//! The kinds of Gateway API, as far as the controller reads and writes them.
//!
//! Their CRDs can be of any release. So enums keep unknown values, and a field that is only refused has no type.

mod http_route;
mod tolerant;

pub(crate) use http_route::{
    Destination, Filter, FilterType, HeaderModifier, HttpRoute, MatchType, ParentRef, ParentStatus,
    RouteMatch, RouteRule, ValueMatch,
};
use orlop_apimachinery::Gvr;
use orlop_types::resources::{GATEWAY_CLASSES, GATEWAYS, REFERENCE_GRANTS};
use orlop_types::{ConditionStatus, Kind, kind, nullable, string_enum};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The API group.
pub(crate) const GATEWAY_API: &str = "gateway.networking.k8s.io";

/// A condition. Its time stays text, because it is only copied.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Condition {
    pub(crate) r#type: String,
    pub(crate) status: ConditionStatus,
    pub(crate) reason: String,
    pub(crate) message: String,
    pub(crate) observed_generation: i64,
    pub(crate) last_transition_time: String,
}

/// The conditions in the stored status of a GatewayClass or a Gateway. The controller replaces the whole status.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Status {
    pub(crate) conditions: Vec<Condition>,
    pub(crate) listeners: Vec<ListenerStatus>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct ListenerStatus {
    pub(crate) name: String,
    pub(crate) conditions: Vec<Condition>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct GatewayClass {
    pub(crate) spec: GatewayClassSpec,
    #[serde(deserialize_with = "tolerant::status")]
    pub(crate) status: Status,
}

kind!(GatewayClass, GATEWAY_CLASSES);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct GatewayClassSpec {
    pub(crate) controller_name: String,
    pub(crate) parameters_ref: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Gateway {
    pub(crate) spec: GatewaySpec,
    #[serde(deserialize_with = "tolerant::status")]
    pub(crate) status: Status,
    /// Why a part of it is unreadable. Its listeners then keep their hostnames, but are not served.
    #[serde(skip)]
    pub(crate) error: Option<serde_json::Error>,
}

impl Kind for Gateway {
    const RESOURCE: &'static Gvr = &GATEWAYS;

    fn from_json(json: &[u8]) -> Result<Self, serde_json::Error> {
        tolerant::salvage(json).map(|(readable, error)| Self { error, ..readable })
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct GatewaySpec {
    pub(crate) gateway_class_name: String,
    pub(crate) listeners: Vec<ListenerSpec>,
    pub(crate) addresses: Vec<Address>,
    pub(crate) infrastructure: Infrastructure,
    pub(crate) tls: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Address {
    pub(crate) value: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Infrastructure {
    pub(crate) parameters_ref: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ListenerSpec {
    pub(crate) name: String,
    /// Empty for all hosts.
    #[serde(deserialize_with = "nullable")]
    pub(crate) hostname: String,
    pub(crate) port: Option<u16>,
    protocol: String,
    #[serde(deserialize_with = "nullable")]
    pub(crate) tls: ListenerTls,
    #[serde(deserialize_with = "nullable")]
    pub(crate) allowed_routes: AllowedRoutes,
}

impl ListenerSpec {
    /// Returns whether the protocol is HTTPS or HTTP, or `None` if it is neither.
    pub(crate) fn is_tls(&self) -> Option<bool> {
        match self.protocol.as_str() {
            "HTTP" => Some(false),
            "HTTPS" => Some(true),
            _ => None,
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ListenerTls {
    pub(crate) certificate_refs: Vec<Reference>,
    pub(crate) frontend_validation: BTreeMap<String, IgnoredAny>,
    pub(crate) options: BTreeMap<String, IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct AllowedRoutes {
    pub(crate) namespaces: RouteNamespaces,
    pub(crate) kinds: Vec<GroupKind>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct RouteNamespaces {
    pub(crate) from: FromNamespaces,
    /// A label selector, in the form that `Selector` compiles. An invalid one selects nothing.
    pub(crate) selector: Value,
}

string_enum! {
    #[derive(Default)]
    pub(crate) enum FromNamespaces {
        #[default]
        Same,
        All,
        Selector,
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct GroupKind {
    pub(crate) group: Option<String>,
    pub(crate) kind: String,
}

/// A reference to a Secret or a Service, which can be in another namespace.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Reference {
    pub(crate) group: String,
    pub(crate) kind: Option<String>,
    pub(crate) namespace: Option<String>,
    pub(crate) name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct ReferenceGrant {
    pub(crate) spec: ReferenceGrantSpec,
}

kind!(ReferenceGrant, REFERENCE_GRANTS);

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct ReferenceGrantSpec {
    pub(crate) from: Vec<GrantFrom>,
    pub(crate) to: Vec<GrantTo>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct GrantFrom {
    pub(crate) group: String,
    pub(crate) kind: String,
    pub(crate) namespace: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct GrantTo {
    pub(crate) group: String,
    pub(crate) kind: String,
    /// `None` for all objects of the kind.
    pub(crate) name: Option<String>,
}
