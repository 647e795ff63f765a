//! Finds the names of the image pull secrets in a request. The gateway reads them.

use orlop_client::admission::AdmissionRequest;
use orlop_queries::PullSecrets;
use serde::Deserialize;
use std::borrow::Cow;

const DEFAULT_SERVICE_ACCOUNT: &str = "default";

/// A pod or a pod template.
#[derive(Deserialize)]
struct Pod {
    spec: Spec,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    image_pull_secrets: Option<Vec<Reference>>,
    service_account_name: Option<String>,
}

#[derive(Deserialize)]
struct Reference {
    name: Option<String>,
}

/// Returns `None` unless the request has a pod or a built-in workload.
pub(super) fn of(request: &AdmissionRequest) -> Option<PullSecrets> {
    let pointer = match (&*request.gvr.group, &*request.gvr.resource) {
        ("", "pods") => "",
        (group, resource) => orlop_pod_security::template_pointer(group, resource)?,
    };
    let object = match &request.object {
        Some(object) => Cow::Borrowed(object),
        None => Cow::Owned(request.old_object.as_ref()?.to_value()),
    };
    let Pod { spec } = Pod::deserialize(object.pointer(pointer)?).ok()?;

    let service_account = spec.service_account_name.filter(|name| !name.is_empty());
    Some(PullSecrets {
        namespace: request.namespace.clone(),
        names: spec.image_pull_secrets.into_iter().flatten().filter_map(|secret| secret.name).collect(),
        service_account: service_account.unwrap_or_else(|| DEFAULT_SERVICE_ACCOUNT.to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{anybody, create};
    use orlop_apimachinery::Gvr;
    use serde_json::{Value, json};

    fn find(api_version: &str, resource: &str, object: Value) -> Option<String> {
        let gvr = Gvr::from_api_version(api_version, resource);
        let found = of(&AdmissionRequest { gvr, object: Some(object), ..create("shop", anybody()) })?;
        Some(format!("{} {} {:?}", found.namespace, found.service_account, found.names))
    }

    #[test]
    fn pods_and_templates_name_secrets_in_the_namespace_of_the_request() {
        let pod = json!({
            "metadata": { "namespace": "other" },
            "spec": { "serviceAccountName": "web", "imagePullSecrets": [{ "name": "pull" }, {}] },
        });
        let job = json!({ "spec": { "template": pod } });
        let cron_job = json!({ "spec": { "jobTemplate": job } });

        for found in
            [find("v1", "pods", pod), find("batch/v1", "jobs", job), find("batch/v1", "cronjobs", cron_job)]
        {
            assert_eq!(found.unwrap(), r#"shop web ["pull"]"#);
        }
        assert_eq!(find("v1", "pods", json!({ "spec": {} })).unwrap(), "shop default []");
    }

    #[test]
    fn other_objects_have_none() {
        let object = json!({ "spec": { "imagePullSecrets": [{ "name": "pull" }] } });
        assert_eq!(find("example.com/v1", "pods", object.clone()), None);
        assert_eq!(find("apps/v1", "deployments", object), None);
    }
}
