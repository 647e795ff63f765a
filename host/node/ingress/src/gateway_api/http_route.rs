//! The kind HTTPRoute.

use super::tolerant::{self, Tolerant};
use super::{Condition, Reference};
use crate::settings::CONTROLLER;
use crate::views::Metadata;
use orlop_apimachinery::Gvr;
use orlop_types::resources::HTTP_ROUTES;
use orlop_types::{Kind, nullable, string_enum};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::sync::LazyLock;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct HttpRoute {
    pub(crate) metadata: Metadata,
    pub(crate) spec: RouteSpec,
    #[serde(deserialize_with = "tolerant::status")]
    status: RouteStatus,
    /// Why a part of it is unreadable. It then keeps its hosts, and its requests are refused.
    #[serde(skip)]
    pub(crate) error: Option<serde_json::Error>,
}

impl Kind for HttpRoute {
    const RESOURCE: &'static Gvr = &HTTP_ROUTES;

    fn from_json(json: &[u8]) -> Result<Self, serde_json::Error> {
        tolerant::salvage(json).map(|(readable, error)| Self { error, ..readable })
    }
}

impl HttpRoute {
    /// Returns this controller's entries in `status.parents`, and those of other controllers as they are stored.
    pub(crate) fn parent_statuses(&self) -> (Vec<ParentStatus>, Vec<Value>) {
        let mut own = Vec::new();
        let mut foreign = Vec::new();
        for entry in &self.status.parents {
            match ParentStatus::deserialize(Tolerant(entry)) {
                Ok(status) if status.controller_name == CONTROLLER => own.push(status),
                _ => foreign.push(entry.clone()),
            }
        }
        (own, foreign)
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RouteStatus {
    parents: Vec<Value>,
}

/// An entry of `status.parents`.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ParentStatus {
    pub(crate) parent_ref: ParentRef,
    pub(crate) controller_name: String,
    pub(crate) conditions: Vec<Condition>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RouteSpec {
    #[serde(deserialize_with = "nullable")]
    pub(crate) parent_refs: Vec<ParentRef>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) hostnames: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) rules: Vec<RouteRule>,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ParentRef {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) kind: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) namespace: Option<String>,
    pub(crate) name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) section_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) port: Option<u16>,
    /// The status repeats the whole reference.
    #[serde(flatten)]
    unknown: Map<String, Value>,
}

#[derive(Deserialize)]
pub(crate) struct RouteRule {
    #[serde(default, deserialize_with = "nullable")]
    matches: Vec<RouteMatch>,
    /// `None` if one of these fields has an unexpected type. The matches then still tell which requests to refuse.
    #[serde(flatten)]
    pub(crate) action: Option<RuleAction>,
}

impl RouteRule {
    /// Returns the matches. A rule without any has one without conditions.
    pub(crate) fn matches(&self) -> &[RouteMatch] {
        static UNCONDITIONAL: LazyLock<[RouteMatch; 1]> = LazyLock::new(Default::default);
        if self.matches.is_empty() { &*UNCONDITIONAL } else { &self.matches }
    }

    /// Whether the rule matches every request.
    pub(crate) fn matches_everything(&self) -> bool {
        let is_root = |it: &RouteMatch| {
            it.path.value == "/"
                && it.path.r#type != Some(MatchType::Exact)
                && it.method.is_none()
                && it.headers.is_none()
                && it.query_params.is_none()
                && it.unknown.is_empty()
        };
        self.matches.is_empty() || self.matches.iter().any(is_root)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RouteMatch {
    pub(crate) path: ValueMatch,
    pub(crate) method: Option<String>,
    pub(crate) headers: Option<Vec<ValueMatch>>,
    pub(crate) query_params: Option<Vec<ValueMatch>>,
    #[serde(flatten)]
    unknown: BTreeMap<String, IgnoredAny>,
}

/// A condition on a header or a query parameter, or without a name, on the path.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct ValueMatch {
    pub(crate) r#type: Option<MatchType>,
    pub(crate) name: String,
    pub(crate) value: String,
}

string_enum! {
    pub(crate) enum MatchType {
        Exact,
        PathPrefix,
        RegularExpression,
    }
}

/// What a rule does with the requests that it matches.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RuleAction {
    #[serde(deserialize_with = "nullable")]
    pub(crate) filters: Vec<Filter>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) backend_refs: Vec<BackendRef>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) timeouts: Timeouts,
    pub(crate) retry: Option<IgnoredAny>,
    pub(crate) session_persistence: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Timeouts {
    pub(crate) request: Option<String>,
    pub(crate) backend_request: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct BackendRef {
    #[serde(flatten)]
    pub(crate) target: Reference,
    pub(crate) port: Option<i32>,
    pub(crate) weight: Option<u64>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) filters: Vec<Filter>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Filter {
    pub(crate) r#type: FilterType,
    #[serde(default)]
    pub(crate) request_header_modifier: HeaderModifier,
    #[serde(default)]
    pub(crate) response_header_modifier: HeaderModifier,
    #[serde(default)]
    pub(crate) url_rewrite: Destination,
    #[serde(default)]
    pub(crate) request_redirect: Destination,
}

string_enum! {
    pub(crate) enum FilterType {
        RequestHeaderModifier,
        ResponseHeaderModifier,
        UrlRewrite = "URLRewrite",
        RequestRedirect,
        ExtensionRef,
        ExternalAuth,
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct HeaderModifier {
    pub(crate) set: Vec<Header>,
    pub(crate) add: Vec<Header>,
    pub(crate) remove: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Header {
    pub(crate) name: String,
    pub(crate) value: String,
}

/// The target of a redirect. That of a rewrite has only a hostname and a path.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Destination {
    pub(crate) hostname: Option<String>,
    pub(crate) path: PathModifier,
    pub(crate) scheme: Option<String>,
    pub(crate) port: Option<u16>,
    pub(crate) status_code: Option<u16>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PathModifier {
    pub(crate) replace_full_path: Option<String>,
    pub(crate) replace_prefix_match: Option<String>,
}
