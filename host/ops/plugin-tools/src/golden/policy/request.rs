//! Reads a request of a test.

use super::input::{GivenRequest, User};
use crate::golden::InputError;
use crate::head::Head;
use crate::resources::Resources;
use orlop_apimachinery::{Gvk, Gvr, Object, UserInfo};
use orlop_client::admission::{AdmissionRequest, Operation};
use orlop_plugin::Manifest;
use serde_json::{Value, json};
use std::sync::Arc;

/// Returns the request as the API server would pass it to the chain.
pub(super) fn parse(
    given: &GivenRequest,
    manifest: &Manifest,
    resources: &Resources,
) -> Result<AdmissionRequest, InputError> {
    let name = given.operation.as_str();
    let operation = [Operation::Create, Operation::Update, Operation::Delete, Operation::Connect]
        .into_iter()
        .find(|operation| operation.as_str() == name)
        .ok_or_else(|| InputError::UnknownOperation { operation: name.to_owned() })?;

    let resource = given.resource.as_str();
    if resource.is_empty() {
        return Err(InputError::mismatch("resource", "a plural resource name, such as pods"));
    }

    let object = Some(&given.object).filter(|object| !object.is_null());
    let old = Some(&given.old_object).filter(|old| !old.is_null());
    let subject = Head::of(object.or(old).unwrap_or(&Value::Null));
    let api_version = if subject.api_version.is_empty() { "v1" } else { subject.api_version };
    let gvr = Gvr::from_api_version(api_version, resource);
    let kind = subject.kind.to_owned().into();

    let is_namespaced = resources.find(api_version, resource).is_some_and(|row| row.namespaced);
    let namespace = match given.namespace.as_deref().unwrap_or(subject.metadata.namespace) {
        // The test's other objects are there too if they name no namespace.
        "" if is_namespaced && reads_from_namespaces(manifest) => "default",
        namespace => namespace,
    };

    Ok(AdmissionRequest {
        uid: String::new(),
        operation,
        gvk: Gvk { group: gvr.group.clone(), version: gvr.version.clone(), kind },
        gvr,
        subresource: given.subresource.clone(),
        namespace: namespace.to_owned(),
        name: given.name.as_deref().unwrap_or(subject.metadata.name).to_owned(),
        object: object.cloned(),
        old_object: old.map(old_object).transpose()?,
        user: user(given),
        options: given.options.clone().unwrap_or_else(|| json!({})),
        dry_run: given.dry_run,
    })
}

fn reads_from_namespaces(manifest: &Manifest) -> bool {
    manifest.queries.as_ref().is_some_and(|queries| !queries.reads.is_empty())
        || manifest
            .admission
            .iter()
            .flat_map(|section| &section.context)
            .any(|context| !context.cluster_scoped)
}

fn old_object(old: &Value) -> Result<Arc<Object>, InputError> {
    let mut old = old.clone();
    if let Some(fields) = old.as_object_mut() {
        fields.entry("metadata").or_insert_with(|| json!({}));
    }
    Object::from_value(&old)
        .map(Arc::new)
        .map_err(|source| InputError::Object { at: "oldObject".to_owned(), source })
}

fn user(given: &GivenRequest) -> UserInfo {
    let tester = || User { username: "tester".to_owned(), ..User::default() };
    let User { username, uid, groups, extra } = given.user.clone().unwrap_or_else(tester);
    UserInfo { name: username, uid, groups, extra }
}

/// Whether a rule of the manifest matches the request, or the host may deny it for its pod template.
pub(super) fn has_rule(manifest: &Manifest, request: &AdmissionRequest) -> bool {
    let AdmissionRequest { operation, gvr, subresource, namespace, .. } = request;
    manifest.admission.as_ref().is_some_and(|section| {
        section.rule_for(operation.as_str(), &gvr.group, &gvr.resource, subresource, namespace).is_some()
            || section.policy.workloads == Some(orlop_plugin::manifest::policy::Workloads::Deny)
    })
}
