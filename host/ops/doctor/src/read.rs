//! Reads objects from the API. What cannot be read is noted in the report, and the examination goes on.

use crate::Report;
use orlop_apimachinery::{ErrorChain, Gvr, Object};
use orlop_client::{Api, ApiError, DynamicApi, HttpsClient, ListOptions};
use orlop_types::core::v1::ConfigMap;
use orlop_types::{Decode, DecodeError, Kind};
use std::sync::Arc;

/// Turns the failure to decode an object into a finding.
pub(crate) fn readable<T>(decoded: Result<T, DecodeError>, report: &mut Report) -> Option<T> {
    let warn = |error: &DecodeError| {
        let subject = match error.namespace() {
            "" => format!("object {}", error.name()),
            namespace => format!("object {namespace}/{}", error.name()),
        };
        let remedy =
            "correct the object, or run the doctor of the masters' version; the object was not checked";
        report.warning("object-invalid", &subject, &ErrorChain(error).to_string(), remedy);
    };
    decoded.inspect_err(warn).ok()
}

/// Records whether a resource could be listed.
pub(crate) fn note<T>(resource: &Gvr, listed: Result<T, ApiError>, report: &mut Report) -> Option<T> {
    match &listed {
        Ok(_) => report.mark_examined(&resource.resource),
        Err(error) => report.not_examined.push(format!("{}: {}", resource.resource, ErrorChain(error))),
    }
    listed.ok()
}

/// Lists a resource that has few objects. A list that fails is empty.
pub(crate) async fn objects(
    client: &HttpsClient,
    resource: &Gvr,
    options: &ListOptions,
    report: &mut Report,
) -> Vec<Arc<Object>> {
    let listed = DynamicApi::dynamic(client, resource, "").list_matching(options).await;
    note(resource, listed, report).unwrap_or_default()
}

/// Like [`objects`], but decodes them.
pub(crate) async fn list<K: Kind>(
    client: &HttpsClient,
    options: &ListOptions,
    report: &mut Report,
) -> Vec<K> {
    let objects = objects(client, K::RESOURCE, options, report).await;
    objects.iter().filter_map(|object| readable(K::decode(object), report)).collect()
}

/// Reads a ConfigMap, if it exists and the user may.
pub(crate) async fn config_map(
    client: &HttpsClient,
    namespace: &str,
    name: &str,
    report: &mut Report,
) -> Option<ConfigMap> {
    let object = Api::<ConfigMap>::namespaced(client, namespace).undecoded().get(name).await.ok()?;
    readable(ConfigMap::decode(&object), report)
}

/// Returns an entry of a ConfigMap, which is empty if there is none.
pub(crate) fn entry<'m>(map: &'m ConfigMap, key: &str) -> &'m str {
    map.data.as_ref().and_then(|data| data.get(key)).map_or("", String::as_str)
}

/// Visits objects page by page, because those of a large cluster do not fit in one response.
pub(crate) async fn each<K: Decode>(
    api: Api<'_, K>,
    fields: &str,
    report: &mut Report,
    mut observe: impl FnMut(K, &mut Report),
) -> Result<(), ApiError> {
    let visit = |decoded| {
        if let Some(object) = readable(decoded, report) {
            observe(object, report);
        }
    };
    api.list_in_pages(&ListOptions::fields(fields), visit).await
}

#[cfg(test)]
pub(crate) fn decoded<K: Kind>(manifest: serde_json::Value) -> K {
    K::from_manifest(&manifest).unwrap()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_unreadable_object_is_a_finding_and_hides_no_other() {
        let map = |name, data| json!({"metadata": {"namespace": "n", "name": name}, "data": data});
        let objects = [map("a", json!(1)), map("b", json!({}))].map(|it| Object::from_value(&it).unwrap());

        let mut report = Report::default();
        assert_eq!(objects.iter().filter_map(|it| readable(ConfigMap::decode(it), &mut report)).count(), 1);
        assert_eq!(Vec::from_iter(report.findings.iter().map(|it| &it.subject)), ["object n/a"]);
    }
}
