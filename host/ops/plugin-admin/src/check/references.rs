//! Creates the objects that a pod refers to, and that only its real cluster has.
//!
//! The built-in plugins would otherwise deny the pod before any policy has seen it.

use orlop_client::{ApiClient, DynamicApi};
use orlop_plugin_tools::manifests::Document;
use orlop_types::resources::{PRIORITY_CLASSES, RUNTIME_CLASSES, SERVICE_ACCOUNTS};
use serde::Deserialize;
use serde_json::json;

#[derive(Deserialize)]
struct Pod {
    spec: References,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct References {
    service_account_name: Option<String>,
    priority_class_name: Option<String>,
    priority: Option<i32>,
    runtime_class_name: Option<String>,
}

/// Does nothing for other kinds, and keeps the objects that exist. If a name is invalid, the pod's check reports it.
pub(super) async fn create(client: &dyn ApiClient, document: &Document, namespace: &str) {
    let pod = document.is("", "Pod").then(|| Pod::deserialize(&document.value).ok()).flatten();
    let Some(Pod { spec }) = pod else { return };

    let priority = spec.priority.unwrap_or_default();
    for (gvr, namespace, name, mut object) in [
        (&SERVICE_ACCOUNTS, namespace, spec.service_account_name, json!({ "kind": "ServiceAccount" })),
        (
            &PRIORITY_CLASSES,
            "",
            spec.priority_class_name,
            json!({ "kind": "PriorityClass", "value": priority }),
        ),
        (
            &RUNTIME_CLASSES,
            "",
            spec.runtime_class_name,
            json!({ "kind": "RuntimeClass", "handler": "assumed" }),
        ),
    ] {
        let Some(name) = name else { continue };
        let header = json!({ "apiVersion": gvr.api_version(), "metadata": { "name": name } });
        orlop_apimachinery::patch::merge_patch(&mut object, &header);
        let _ = DynamicApi::dynamic(client, gvr, namespace).create(&object).await;
    }
}
