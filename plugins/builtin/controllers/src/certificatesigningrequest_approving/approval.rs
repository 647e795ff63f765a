//! The approval policy.
//!
//! | Requester | Certificate | Decision |
//! |---|---|---|
//! | A node | Client certificate for its own name | Approved (renewal) |
//! | A node | Serving certificate for its own name and addresses | Approved if nothing else uses them; see `serving` |
//! | A bootstrap token | Client certificate for a node that does not exist | Approved (join) |
//! | A bootstrap token | Client certificate for an existing node | Denied, to prevent impersonation |

use crate::certificatesigningrequest_approving::pkcs10::{self, Request};
use crate::certificatesigningrequest_approving::serving;
use orlop_sdk::controller::{Condition, Event, Item, Meta, Plan, Write, now_text};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

const CLIENT: &str = "kubernetes.io/kube-apiserver-client-kubelet";
const SERVING: &str = "kubernetes.io/kubelet-serving";
const NODE_PREFIX: &str = "system:node:";
const NODES: &str = "system:nodes";
const BOOTSTRAPPERS: &str = "system:bootstrappers";
/// The minimum and maximum requeue delay while a node has not reported its addresses, in milliseconds.
const REQUEUE_BOUNDS: (i64, i64) = (100, 30_000);
/// How long a request waits before an event reports the reason, in milliseconds.
const REPORT_AFTER: i64 = 10_000;

#[derive(Default, Deserialize)]
#[serde(default)]
struct SigningRequest {
    metadata: Meta,
    spec: Spec,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    request: String,
    signer_name: String,
    usages: Option<Vec<String>>,
    username: String,
    groups: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    certificate: Option<String>,
    conditions: Option<Vec<Condition>>,
}

impl Spec {
    fn is_in(&self, group: &str) -> bool {
        self.groups.iter().flatten().any(|g| g == group)
    }

    /// Whether the request has exactly the usages for this purpose. Key encipherment is optional, because only RSA keys
    /// support it.
    fn is_for(&self, purpose: &str) -> bool {
        let has = |usage: &str| self.usages.iter().flatten().any(|u| u == usage);
        let known = ["digital signature", "key encipherment", purpose];
        has("digital signature")
            && has(purpose)
            && self.usages.iter().flatten().all(|usage| known.contains(&usage.as_str()))
    }
}

impl Request {
    /// Returns the node that the certificate would identify.
    fn node(&self) -> Option<&str> {
        let ([common_name], [organization]) = (self.common_names.as_slice(), self.organizations.as_slice())
        else {
            return None;
        };
        common_name.strip_prefix(NODE_PREFIX).filter(|name| !name.is_empty() && organization == NODES)
    }
}

/// The plan for one request.
pub(crate) fn reconcile(item: &Item<'_>, now: i64) -> Result<Plan, String> {
    let Some(csr) = item.object::<SigningRequest>()? else { return Ok(Plan::default()) };
    let is_decided = csr.status.certificate.as_deref().is_some_and(|c| !c.is_empty())
        || csr.status.conditions.iter().flatten().any(|c| matches!(c.kind.as_str(), "Approved" | "Denied"));
    let is_serving = csr.spec.signer_name == SERVING;
    if is_decided || csr.metadata.is_being_deleted() || !is_serving && csr.spec.signer_name != CLIENT {
        return Ok(Plan::default());
    }
    let Some(request) = pkcs10::parse(&csr.spec.request) else { return Ok(Plan::default()) };
    let Some(name) = request.node() else { return Ok(Plan::default()) };
    let is_itself = csr.spec.is_in(NODES) && csr.spec.username.strip_prefix(NODE_PREFIX) == Some(name);
    let names = request.dns_names.len() + request.addresses.len();
    if is_serving {
        if !is_itself || !csr.spec.is_for("server auth") || request.has_others || names == 0 {
            return Ok(Plan::default());
        }
    } else {
        if !csr.spec.is_for("client auth") || request.has_others || names > 0 {
            return Ok(Plan::default());
        }
        if is_itself {
            return Ok(decide(
                &csr,
                "Approved",
                "AutoApproved",
                "Auto approving self kubelet client certificate.",
                now,
            ));
        }
        if !csr.spec.is_in(BOOTSTRAPPERS) {
            return Ok(Plan::default());
        }
    }
    if item.memo["node"] != name {
        let mut plan = Plan { memo: json!({"node": name, "since": now}), ..Plan::default() };
        plan.look_again(1);
        return Ok(plan);
    }
    if !is_serving {
        return Ok(join(&csr, name, item.first::<IgnoredAny>("node")?.is_some(), now));
    }
    let message = "Auto approving kubelet serving certificate for the node's own name and addresses.";
    Ok(match serving::denial_reason(item, &request, name)? {
        None => decide(&csr, "Approved", "AutoApproved", message, now),
        Some(why) => wait(item, &csr, &why, now),
    })
}

fn join(csr: &SigningRequest, name: &str, exists: bool, now: i64) -> Plan {
    if !exists {
        let message = "Auto approving kubelet client certificate of a new node.";
        return decide(csr, "Approved", "AutoApproved", message, now);
    }
    let message = format!(
        "a node called {name} exists; choose another --node-name, or remove the old node with \"kubectl delete node {name}\""
    );
    decide(csr, "Denied", "NodeExists", &message, now)
}

/// Requeues a request, because the node may report its addresses later. After a long wait, records an event with the
/// reason.
fn wait(item: &Item<'_>, csr: &SigningRequest, why: &str, now: i64) -> Plan {
    let waited = now - item.memo["since"].as_i64().unwrap_or(now);
    let mut memo = item.memo.clone();
    let mut plan = Plan::default();
    if waited >= REPORT_AFTER && memo["told"].is_null() {
        let message = format!(
            "not approved: {why}; to issue this certificate anyway, run: kubectl certificate approve {}",
            csr.metadata.name
        );
        plan.writes.push(Write::event(Event::warning("NotApproved", message)));
        memo["told"] = true.into();
    }
    plan.memo = memo;
    plan.look_again(waited.clamp(REQUEUE_BOUNDS.0, REQUEUE_BOUNDS.1));
    plan
}

fn decide(csr: &SigningRequest, kind: &str, reason: &str, message: &str, now: i64) -> Plan {
    let mut conditions = csr.status.conditions.clone().unwrap_or_default();
    conditions.push(Condition {
        kind: kind.into(),
        status: "True".into(),
        reason: reason.into(),
        message: message.into(),
        last_update_time: Some(now_text(now)),
        last_transition_time: Some(now_text(now)),
        ..Condition::default()
    });
    let body = json!({"status": {"conditions": conditions}});
    let write = Write::patch("certificates.k8s.io/v1", "certificatesigningrequests", &csr.metadata, body);
    Plan::write(write.subresource("approval").at_revision(&csr.metadata).ignoring("NotFound"))
}

#[cfg(test)]
mod tests;
