//! Installs the CRDs of reports. An existing one may belong to another tool, and is never changed or deleted.

use super::report::{CLUSTER_SCOPED, GROUP, NAMESPACED};
use super::write_options;
use bytes::Bytes;
use orlop_apimachinery::{Gvr, Reason, Status};
use orlop_client::{ApiClient, ApiError, PatchType, ResourceRef};
use orlop_plugin_set::crds::CRDS;
use serde_json::{Value, json};

struct Definition {
    gvr: &'static Gvr,
    kind: &'static str,
    short_name: &'static str,
    scope: &'static str,
}

static DEFINITIONS: [Definition; 2] = [
    Definition { gvr: &NAMESPACED, kind: "PolicyReport", short_name: "polr", scope: "Namespaced" },
    Definition { gvr: &CLUSTER_SCOPED, kind: "ClusterPolicyReport", short_name: "cpolr", scope: "Cluster" },
];

/// Creates the CRDs of the report resources that the API does not serve.
pub(super) async fn install(client: &dyn ApiClient) -> Result<(), ApiError> {
    let served = client.resources().await?;

    for Definition { gvr, kind, short_name, scope } in &DEFINITIONS {
        if served.iter().any(|resource| resource.gvr == **gvr) {
            continue;
        }

        let version: Value = orlop_yaml::from_str(include_str!("crd.yaml"))
            .map_err(|error| Status::internal(error.to_string()))?;
        let names = json!({ "kind": kind, "plural": gvr.resource, "shortNames": [short_name] });
        let crd = json!({
            "apiVersion": CRDS.api_version(),
            "kind": "CustomResourceDefinition",
            "metadata": { "name": gvr.group_resource() },
            "spec": { "group": GROUP, "scope": scope, "names": names, "versions": [version] },
        });

        create(client, &gvr.group_resource(), crd.to_string().into()).await?;
    }
    Ok(())
}

async fn create(client: &dyn ApiClient, name: &str, crd: Bytes) -> Result<(), ApiError> {
    match client.create(ResourceRef::new(&CRDS, "", ""), crd.clone(), &write_options()).await {
        Err(error) if error.is(Reason::AlreadyExists) => return Ok(()),
        Err(error) if error.is(Reason::Forbidden) => {}
        result => return result.map(drop),
    }

    // A permission with resourceNames allows creating an object only by server-side apply.
    let at = ResourceRef::new(&CRDS, "", name);
    match client.get(at).await {
        Err(error) if error.is_not_found() => {
            client.patch(at, PatchType::Apply, crd, &write_options()).await.map(drop)
        }
        result => result.map(drop),
    }
}
