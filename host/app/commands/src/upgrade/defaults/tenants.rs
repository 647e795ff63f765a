//! Names the objects that tenants can no longer create.

use super::readable;
use anyhow::Result;
use orlop_client::{Api, HttpsClient, ListOptions};
use orlop_pod_security::ENFORCE_LABEL;
use orlop_roles::migrations::pod_security::{self, Affected};
use orlop_types::core::v1::Service;
use orlop_types::prelude::*;

pub(super) async fn warnings(client: &HttpsClient) -> Result<Vec<String>> {
    let mut warnings = Vec::new();

    for Affected { namespace, pod, reasons, level, .. } in pod_security::affected(client).await? {
        warnings.push(format!(
            "namespace {namespace}: pods like {} ({reasons}) keep running, but only administrators will be able to create or \
             change them.\n  To let tenants do so, run `kubectl label namespace {namespace} {ENFORCE_LABEL}={level}`",
            pod.name()
        ));
    }

    for service in Api::<Service>::all(client).list_each(&ListOptions::default()).await? {
        let Some(service) = readable(service, &mut warnings) else { continue };
        if service.spec().external_ips.as_ref().is_some_and(|ips| !ips.is_empty()) {
            warnings.push(format!(
                "service {}/{}: it keeps its external IPs, but only administrators will be able to add one that is not a \
                 node's.\n  To let a tenant do so, grant `create` on `services/externalips` with a ClusterRoleBinding",
                service.namespace(),
                service.name()
            ));
        }
    }
    Ok(warnings)
}
