//! NodeRestriction: limits a node to writing its own objects.
//!
//! Source: `plugin/pkg/admission/noderestriction`.

mod nodes;
mod pods;
mod tokens;

use orlop_sdk::admission::{AdmissionPlugin, Request, Response};
use orlop_sdk::apimachinery::json::pointer::text;

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct NodeRestriction;

impl AdmissionPlugin for NodeRestriction {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn mutate(&self, request: &Request) -> Response {
        let user = request.user().username;
        let checked = match user.strip_prefix("system:node:").filter(|node| !node.is_empty()) {
            None => Err(format!("could not determine node from user {user:?}")),
            Some(node) => check(node, request),
        };
        match checked {
            Ok(()) => Response::allow(),
            Err(why) => Response::deny(request.forbidden(&why)),
        }
    }
}

fn check(node: &str, request: &Request) -> Result<(), String> {
    let own = |what: &str| {
        if text(&request.object, "/metadata/name") == node {
            Ok(())
        } else {
            Err(format!("can only access {what} with the same name as the requesting node"))
        }
    };
    match request.resource.as_str() {
        "nodes" => nodes::check(node, request),
        "pods" => pods::check(node, &request.object, request.context(0)),
        "serviceaccounts" => tokens::check(node, &request.object, request.context(1)),
        "leases" if request.namespace != "kube-node-lease" => {
            Err("can only access leases in the \"kube-node-lease\" system namespace".to_owned())
        }
        "leases" => own("node lease"),
        "csinodes" => own("CSINode"),
        "persistentvolumeclaims" => {
            let kept = [
                "/metadata/annotations",
                "/metadata/finalizers",
                "/metadata/labels",
                "/metadata/ownerReferences",
                "/status/accessModes",
                "/status/phase",
            ];
            match kept.iter().find(|at| request.object.pointer(at) != request.old_object.pointer(at)) {
                Some(at) => Err(format!(
                    "node {node:?} is not allowed to update fields other than status.capacity and status.conditions: {at}"
                )),
                None => Ok(()),
            }
        }
        "resourceslices"
            if [&request.object, &request.old_object]
                .iter()
                .any(|slice| !slice.is_null() && text(slice, "/spec/nodeName") != node) =>
        {
            Err("can only write a ResourceSlice with the same NodeName as the requesting node".to_owned())
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_sdk::admission::Operation;
    use orlop_sdk::apimachinery::Gvr;
    use serde_json::Value;
    use serde_json::json;

    #[test]
    fn a_node_writes_only_its_own_slices_and_pvc_status() {
        let may = |resource, old: &Value, new: &Value| {
            let mut request =
                Request::new(Operation::Update, &Gvr::new("", "v1", resource), "", "", new.clone());
            request.old_object = old.clone();
            check("a", &request).is_ok()
        };
        let [own, other] = ["a", "b"].map(|node| json!({"spec": {"nodeName": node}}));
        assert!(may("resourceslices", &Value::Null, &own) && may("resourceslices", &own, &Value::Null));
        assert!(!may("resourceslices", &other, &own) && !may("resourceslices", &other, &Value::Null));
        let claim = |phase, size| json!({"status": {"phase": phase, "capacity": {"storage": size}}});
        assert!(may("persistentvolumeclaims", &claim("Bound", "1"), &claim("Bound", "2")));
        assert!(!may("persistentvolumeclaims", &claim("Bound", "1"), &claim("Lost", "1")));
    }

    #[test]
    fn a_node_is_identified_by_its_username() {
        let lease = |name: &str, user: &str| {
            let gvr = Gvr::new("coordination.k8s.io", "v1", "leases");
            let object = json!({"metadata": {"name": name}});
            let mut request = Request::new(Operation::Create, &gvr, "Lease", "kube-node-lease", object);
            request.attributes = json!({"user": {"username": user}}).to_string().into_bytes();
            NodeRestriction.mutate(&request).denied().map(|status| status.message.clone())
        };
        assert_eq!(lease("a", "system:node:a"), None);
        let refused = "leases.coordination.k8s.io \"b\" is forbidden: ";
        assert_eq!(
            lease("b", "system:node:a"),
            Some(format!("{refused}can only access node lease with the same name as the requesting node"))
        );
        assert_eq!(
            lease("b", "system:node:"),
            Some(format!("{refused}could not determine node from user \"system:node:\""))
        );
    }
}
