//! The fields of a pod that the scheduler itself reads.
//!
//! Plugins choose any fields, so a pod is parsed as JSON first. The view borrows from that.

use crate::amounts::AmountList;
use orlop_types::nullable;
use serde::Deserialize;
use serde::de::IgnoredAny;

/// See the module.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PodView<'a> {
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) metadata: Metadata<'a>,
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) spec: Spec<'a>,
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) status: Status<'a>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Metadata<'a> {
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) namespace: &'a str,
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) name: &'a str,
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) uid: &'a str,
    pub(crate) deletion_timestamp: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Spec<'a> {
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) node_name: &'a str,
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) scheduler_name: &'a str,
    #[serde(deserialize_with = "nullable")]
    pub(crate) priority: i32,
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) preemption_policy: &'a str,
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) scheduling_gates: Vec<SchedulingGate<'a>>,
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) containers: Vec<Container<'a>>,
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) init_containers: Vec<Container<'a>>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) resources: Resources,
    #[serde(deserialize_with = "nullable")]
    pub(crate) overhead: AmountList,
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) volumes: Vec<Volume<'a>>,
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) resource_claims: Vec<ResourceClaim<'a>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct SchedulingGate<'a> {
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) name: &'a str,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Container<'a> {
    pub(crate) name: Option<&'a str>,
    restart_policy: Option<&'a str>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) resources: Resources,
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) ports: Vec<Port<'a>>,
}

impl Container<'_> {
    /// Whether an init container keeps running beside the regular ones.
    pub(crate) fn is_sidecar(&self) -> bool {
        self.restart_policy == Some("Always")
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Resources {
    #[serde(deserialize_with = "nullable")]
    pub(crate) requests: AmountList,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Port<'a> {
    #[serde(deserialize_with = "nullable")]
    pub(crate) host_port: i64,
    #[serde(rename = "hostIP")]
    pub(crate) host_ip: Option<&'a str>,
    pub(crate) protocol: Option<&'a str>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Volume<'a> {
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) name: &'a str,
    #[serde(borrow)]
    pub(crate) persistent_volume_claim: Option<ClaimSource<'a>>,
    pub(crate) ephemeral: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ClaimSource<'a> {
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) claim_name: &'a str,
}

/// An entry of `spec.resourceClaims`, or of `status.resourceClaimStatuses`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ResourceClaim<'a> {
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) name: &'a str,
    pub(crate) resource_claim_name: Option<&'a str>,
    pub(crate) resource_claim_template_name: Option<&'a str>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Status<'a> {
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) phase: &'a str,
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) nominated_node_name: &'a str,
    #[serde(borrow, deserialize_with = "nullable")]
    conditions: Vec<Condition<'a>>,
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) container_statuses: Vec<ContainerStatus<'a>>,
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) init_container_statuses: Vec<ContainerStatus<'a>>,
    pub(crate) resources: Option<Resources>,
    pub(crate) allocated_resources: Option<AmountList>,
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) resource_claim_statuses: Vec<ResourceClaim<'a>>,
}

impl<'a> Status<'a> {
    pub(crate) fn condition(&self, type_: &str) -> Option<&Condition<'a>> {
        self.conditions.iter().find(|condition| condition.r#type == type_)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Condition<'a> {
    #[serde(borrow, deserialize_with = "nullable")]
    r#type: &'a str,
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) status: &'a str,
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) reason: &'a str,
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) message: &'a str,
    #[serde(borrow, deserialize_with = "nullable")]
    pub(crate) last_transition_time: &'a str,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ContainerStatus<'a> {
    pub(crate) name: Option<&'a str>,
    pub(crate) resources: Option<Resources>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) allocated_resources: AmountList,
}
