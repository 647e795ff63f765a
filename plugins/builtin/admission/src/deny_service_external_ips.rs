//! DenyServiceExternalIPs: rejects new values in `spec.externalIPs` of Services.
//!
//! A user who sets that field can intercept the cluster's traffic to the address (CVE-2020-8554).

use orlop_sdk::admission::{AdmissionPlugin, Request, Response};
use serde_json::Value;
use std::collections::BTreeSet;

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct DenyServiceExternalIps;

fn external_ips(service: &Value) -> BTreeSet<&str> {
    let listed = service.pointer("/spec/externalIPs").and_then(Value::as_array);
    listed.into_iter().flatten().filter_map(Value::as_str).collect()
}

impl AdmissionPlugin for DenyServiceExternalIps {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn validate(&self, request: &Request) -> Response {
        if external_ips(&request.object).is_subset(&external_ips(&request.old_object)) {
            return Response::allow();
        }
        Response::deny(request.forbidden("Use of external IPs is denied by admission control"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_sdk::admission::Operation;
    use orlop_sdk::apimachinery::Gvr;
    use serde_json::json;

    #[test]
    fn addresses_can_be_kept_and_removed_but_not_added() {
        let allows = |old: &[&str], new: &[&str]| {
            let service = |ips: &[&str]| json!({"spec": {"externalIPs": ips}});
            let services = Gvr::new("", "v1", "services");
            let mut request = Request::new(Operation::Update, &services, "Service", "shop", service(new));
            request.old_object = service(old);
            DenyServiceExternalIps.validate(&request).denied().is_none()
        };
        let (a, b) = ("192.0.2.1", "192.0.2.2");
        assert!(allows(&[], &[]) && allows(&[a, b], &[b, a]) && allows(&[a, b], &[a]));
        assert!(!allows(&[], &[a]) && !allows(&[a], &[b]) && !allows(&[a], &[a, b]));
    }
}
