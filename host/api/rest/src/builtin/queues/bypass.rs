//! Restricts the pods without a queue that ignore reservations: those with a system priority, a node name or a
//! DaemonSet as their owner.
//!
//! Controllers create pods with their own permissions, so the check applies to whoever writes the workload.

use super::hierarchy::parse;
use super::owners::{Owners, Reference, is_service_account};
use super::pods::{is_mirror_pod, is_stamped};
use super::priorities::is_system_class;
use super::scope::Scope;
use super::settings::Source;
use super::{QueueAdmission, Subject};
use orlop_admission::context::RequestCx;
use orlop_admission::target::Target;
use orlop_apimachinery::json::path::text;
use orlop_apimachinery::{Status, UserInfo};
use orlop_auth::authz::{Attributes, Decision};
use orlop_batch::{AdvanceReservation, BatchQueue};
use serde_json::Value;

/// What lets a pod ignore reservations, in the order of increasing restriction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Bypass {
    DaemonSet,
    NodeName,
    SystemPriority,
}

impl Bypass {
    /// Searches the parts of a workload that name no queue. Operators keep these fields in many different places.
    fn within(scope: &Scope<'_>, value: &Value) -> Option<Self> {
        let fields = match value {
            Value::Array(items) => return items.iter().filter_map(|item| Self::within(scope, item)).max(),
            Value::Object(fields) if scope.queue_label(&Source::root(value)).is_none() => fields,
            _ => return None,
        };

        // Labels, annotations and a node selector can have any key.
        let nested = fields
            .iter()
            .filter(|(name, _)| !matches!(name.as_str(), "metadata" | "nodeSelector" | "status"));
        nested.filter_map(|(_, field)| Self::within(scope, field)).max().max(Self::of_spec(value))
    }

    fn of_spec(spec: &Value) -> Option<Self> {
        if is_system_class(text(spec, &["priorityClassName"])) {
            return Some(Self::SystemPriority);
        }
        (spec["containers"].is_array() && !text(spec, &["nodeName"]).is_empty()).then_some(Self::NodeName)
    }

    /// Returns the bypass that a write adds to a pod. An update can change only its owner.
    fn of_pod(new: &Value, old: Option<&Value>) -> Option<Self> {
        if is_stamped(new) {
            return None;
        }

        let is_daemon = |pod: &Value| Reference::of(pod).is_some_and(|owner| owner.kind == "DaemonSet");
        let by_owner = (is_daemon(new) && !old.is_some_and(is_daemon)).then_some(Self::DaemonSet);
        Self::of_spec(&new["spec"]).filter(|_| old.is_none()).or(by_owner)
    }

    /// Any change of the spec but a reduction counts, because it could run another program with an existing bypass.
    fn of_workload(scope: &Scope<'_>, new: &Value, old: Option<&Value>) -> Option<Self> {
        if scope.mandatory.is_some() {
            return None;
        }

        // Even a DaemonSet that names a queue can adopt a pod that has none.
        let by_kind = Source::root(new).is("apps", "DaemonSet").then_some(Self::DaemonSet);
        let find = |workload: &Value| Self::within(scope, workload).or(by_kind);
        find(new).filter(|found| {
            old.is_none_or(|old| !keeps_or_reduces(&new["spec"], &old["spec"]) || find(old) != Some(*found))
        })
    }

    const fn advice(self) -> &'static str {
        match self {
            Self::DaemonSet => {
                "the pods of a DaemonSet ignore the batch queue's reservations; use a Deployment or a Job"
            }
            Self::NodeName => {
                "spec.nodeName bypasses the batch queue's reservations; use a nodeSelector with the label kubernetes.io/hostname"
            }
            Self::SystemPriority => {
                "a system PriorityClass evicts queued jobs and ignores reservations; remove priorityClassName"
            }
        }
    }
}

/// Whether an update leaves a workload's spec unchanged, except to scale it down or to suspend it.
fn keeps_or_reduces(new: &Value, old: &Value) -> bool {
    let (Some(new_fields), Some(old_fields)) = (new.as_object(), old.as_object()) else { return new == old };

    new_fields.keys().chain(old_fields.keys()).all(|field| {
        let is_reduced = match field.as_str() {
            "replicas" | "parallelism" => {
                new[field].as_u64().zip(old[field].as_u64()).is_some_and(|(new, old)| new < old)
            }
            "suspend" => new[field] == true,
            _ => false,
        };
        is_reduced || new.get(field) == old.get(field)
    })
}

impl QueueAdmission {
    /// Whether [`Self::check_bypass`] can reject anything of this requester.
    pub(super) fn restricts_bypass(&self, cx: &RequestCx) -> bool {
        !cx.is_internal && self.queues.iter().chain(&self.reservations).any(|all| !all.is_empty())
    }

    /// Checks a workload, or a pod that has its final stamp.
    pub(super) async fn check_bypass(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        if !self.restricts_bypass(cx) || target.namespace == "kube-system" {
            return Ok(());
        }

        let bypass = match Subject::of(target.row) {
            Some(Subject::Pod) => Bypass::of_pod(new, old).filter(|_| !is_mirror_pod(cx, new)),
            _ => Bypass::of_workload(&Scope::new(self, target.namespace), new, old),
        };
        let Some(bypass) = bypass else { return Ok(()) };
        if self.may_bypass(cx, target, new).await || !self.is_restricted(cx, target.namespace, bypass)? {
            return Ok(());
        }

        let reason = format!(
            "{}, or ask an administrator for permission to create pods/binding in this namespace",
            bypass.advice()
        );
        Err(Status::forbidden(&target.row.gvr, target.name, &reason))
    }

    /// A namespace that has nothing to do with queues or reservations keeps `nodeName` and its DaemonSets.
    fn is_restricted(&self, cx: &RequestCx, namespace: &str, bypass: Bypass) -> Result<bool, Status> {
        for entry in self.queues.iter().flat_map(|queues| queues.all()) {
            let BatchQueue { spec, .. } = parse("BatchQueue", entry.object())?;
            if bypass == Bypass::SystemPriority || spec.admits(namespace) {
                return Ok(true);
            }
        }

        for entry in self.reservations.iter().flat_map(|reservations| reservations.all()) {
            let AdvanceReservation { spec, .. } = parse("AdvanceReservation", entry.object())?;
            let is_listed = spec.namespaces.iter().any(|listed| listed == namespace);
            if !is_listed && spec.windows.iter().any(|window| window.end > cx.now) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn may_bypass(&self, cx: &RequestCx, target: &Target<'_>, object: &Value) -> bool {
        // This permission already lets its holder place a pod on any node.
        let bind = Attributes {
            verb: "create",
            version: "v1",
            resource: "pods",
            subresource: "binding",
            namespace: target.namespace,
            ..Attributes::default()
        };
        self.may(cx, &bind).await || is_service_account(cx) && self.is_add_on(cx, target, object).await
    }

    /// Whether a ServiceAccount has permissions that operators have and the role `edit` in a namespace lacks.
    async fn is_add_on(&self, cx: &RequestCx, target: &Target<'_>, object: &Value) -> bool {
        let owners = Owners::of(&self.cache, target.namespace, Reference::of(object));
        if self.may_write_owner(cx, &owners, "status").await {
            return true;
        }

        let gvr = &target.row.gvr;
        let cluster_wide =
            |verb, resource| Attributes { verb, version: "v1", resource, ..Attributes::default() };
        let in_all_namespaces = |verb| Attributes {
            group: &gvr.group,
            version: &gvr.version,
            subresource: target.subresource_name(),
            ..cluster_wide(verb, &gvr.resource)
        };

        // Without its groups, because a grant to all ServiceAccounts or all users does not identify an add-on.
        let account = UserInfo { groups: Vec::new(), ..(*cx.user).clone() };
        for attributes in [
            in_all_namespaces("create"),
            in_all_namespaces("update"),
            in_all_namespaces("patch"),
            cluster_wide("update", "nodes"),
            cluster_wide("patch", "nodes"),
            cluster_wide("create", "persistentvolumes"),
        ] {
            if matches!(self.authorizer.authorize(&account, &attributes).await, Decision::Allow(_)) {
                return true;
            }
        }
        false
    }
}
