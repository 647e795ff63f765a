//! Approves certificates that nodes may have: the `certificatesigningrequest-approving-controller`.
//!
//! Who may have which is in `approval`. What this controller does not know it leaves alone, for
//! `kubectl certificate approve`. The host signs what is approved.
//!
//! The name of the node stands in the request itself, in PKCS#10, which only the plugin reads: it notes the name down in its
//! memo, and is handed the Node of that name the next time.
//!
//! Source of the behaviour and the words: `k8s.io/kubernetes/pkg/controller/certificates/approver` and
//! `pkg/apis/certificates/helpers.go`. Upstream leaves certificates of kubelets' servers to people.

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

orlop_sdk::export_controller!(Approver);
