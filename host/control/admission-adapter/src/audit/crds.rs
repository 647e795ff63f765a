//! Installs the CRDs of reports. An existing one may belong to another tool, and is never changed or deleted.

use super::FIELD_MANAGER;
use orlop_apimachinery::{Gvr, Reason, Status};
use orlop_client::{ApiClient, ApiError, DynamicApi, PatchType, ResourceRef, WriteOptions};
use orlop_types::resources::{CLUSTER_POLICY_REPORTS, CUSTOM_RESOURCE_DEFINITIONS, POLICY_REPORTS};
use serde_json::{Value, json};

struct Definition {
    gvr: &'static Gvr,
    kind: &'static str,
    short_name: &'static str,
    scope: &'static str,
}

static DEFINITIONS: [Definition; 2] = [
    Definition { gvr: &POLICY_REPORTS, kind: "PolicyReport", short_name: "polr", scope: "Namespaced" },
    Definition {
        gvr: &CLUSTER_POLICY_REPORTS,
        kind: "ClusterPolicyReport",
        short_name: "cpolr",
        scope: "Cluster",
    },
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
            "apiVersion": CUSTOM_RESOURCE_DEFINITIONS.api_version(),
            "kind": "CustomResourceDefinition",
            "metadata": { "name": gvr.group_resource() },
            "spec": { "group": gvr.group, "scope": scope, "names": names, "versions": [version] },
        });

        create(client, &gvr.group_resource(), &crd).await?;
    }
    Ok(())
}

async fn create(client: &dyn ApiClient, name: &str, crd: &Value) -> Result<(), ApiError> {
    let crds =
        DynamicApi::dynamic(client, &CUSTOM_RESOURCE_DEFINITIONS, "").with_field_manager(FIELD_MANAGER);
    match crds.create(crd).await {
        Err(error) if error.is(Reason::AlreadyExists) => return Ok(()),
        Err(error) if error.is(Reason::Forbidden) => {}
        result => return result.map(drop),
    }

    // A permission with resourceNames allows creating an object only by server-side apply. It is not forced, because
    // another tool may create the CRD at the same moment.
    if crds.get_opt(name).await?.is_none() {
        let at = ResourceRef::new(&CUSTOM_RESOURCE_DEFINITIONS, "", name);
        let options = WriteOptions { field_manager: FIELD_MANAGER.to_owned(), ..WriteOptions::default() };
        client.patch(at, PatchType::Apply, crd.to_string().into(), &options).await?;
    }
    Ok(())
}
