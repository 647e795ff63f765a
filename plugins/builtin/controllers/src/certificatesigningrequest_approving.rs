//! The `certificatesigningrequest-approving-controller`, which approves certificates for nodes.
//!
//! `approval` holds the policy. Unrecognized requests are left for `kubectl certificate approve`. The host signs
//! approved requests.
//!
//! The node name is inside the PKCS#10 request, which only the plugin parses. The plugin stores the name in its memo,
//! and the host passes in that Node on the next reconciliation.
//!
//! Source of the behavior and messages: `k8s.io/kubernetes/pkg/controller/certificates/approver` and
//! `pkg/apis/certificates/helpers.go`. Upstream does not approve kubelet serving certificates automatically.

mod approval;
mod pkcs10;
mod serving;

use orlop_sdk::controller::{Controller, Item, Plan};

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct Approver;

impl Controller for Approver {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        approval::reconcile(item, now).unwrap_or_else(Plan::error)
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("certificatesigningrequest_approving/manifest.json");
