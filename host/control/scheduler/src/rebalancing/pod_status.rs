//! What rebalancing reads from a pod. No plugin can override these rules.

use orlop_apimachinery::Object;
use serde::Deserialize;
use std::collections::BTreeMap;

/// The annotations, with their values, by which a pod opts out.
const OPT_OUTS: [(&str, &str); 3] = [
    ("orlop.dev/rebalance", "false"),
    ("cluster-autoscaler.kubernetes.io/safe-to-evict", "false"),
    ("karpenter.sh/do-not-disrupt", "true"),
];

/// The annotation of the API object of a static pod.
const MIRROR_POD: &str = "kubernetes.io/config.mirror";

/// Controllers that recreate a pod on the same node.
const NODE_BOUND_KINDS: [&str; 2] = ["DaemonSet", "Node"];

/// The state of a pod that a controller would recreate.
pub(super) struct PodStatus<'a> {
    /// The controller's UID.
    pub(super) workload: &'a str,
    pub(super) is_bound: bool,
    /// Whether it is running, ready and not terminating.
    pub(super) is_ready: bool,
    pub(super) opts_out: bool,
}

#[derive(Deserialize)]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

impl<'a> PodStatus<'a> {
    /// Returns `None` for a pod that nothing would recreate on another node.
    pub(super) fn of(pod: &'a Object, is_bound: bool) -> Option<Self> {
        let owner = pod.controller_ref().filter(|owner| !NODE_BOUND_KINDS.contains(&&*owner.kind))?;
        if pod.label(orlop_batch::JOB_LABEL).is_some() {
            // Its replacement would wait in a batch queue.
            return None;
        }
        let is_ready = is_bound && !pod.is_being_deleted() && is_ready(pod);
        Some(Self { workload: &owner.uid, is_bound, is_ready, opts_out: is_ready && opts_out(pod) })
    }
}

fn is_ready(pod: &Object) -> bool {
    let none_unready = |text: &[u8]| {
        let conditions = serde_json::from_slice::<Vec<Condition>>(text);
        conditions.is_ok_and(|all| all.iter().all(|c| c.kind != "Ready" || c.status == "True"))
    };
    pod.written("status.phase").as_deref() == Some(b"\"Running\"")
        && pod.written("status.conditions").is_none_or(|text| none_unready(&text))
}

fn opts_out(pod: &Object) -> bool {
    let Some(text) = pod.written("metadata.annotations") else { return false };
    let Ok(annotations) = serde_json::from_slice::<BTreeMap<String, String>>(&text) else { return true };
    annotations.contains_key(MIRROR_POD)
        || OPT_OUTS
            .iter()
            .any(|(key, value)| annotations.get(*key).is_some_and(|v| v.eq_ignore_ascii_case(value)))
}
