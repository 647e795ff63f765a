//! Sends the object of a case to the interpreter, and answers its queries from the case's inventory.

use crate::golden::format::present;
use crate::head::{Head, lenient};
use crate::rego::RegoError;
use crate::rego::files::Document;
use crate::verdict::{RecordedStatus, RecordedVerdict};
use orlop_apimachinery::gvk::split_api_version;
use orlop_plugin::Slot;
use orlop_plugin::admission::{AdmissionWorld, Request};
use orlop_queries::List;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// `input.review`. The policy receives a case's fields as they are, even unknown and malformed ones.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
struct Review {
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    operation: Option<Value>,
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    namespace: Option<Value>,
    object: Value,
    old_object: Value,
    #[serde(flatten)]
    others: Map<String, Value>,
}

/// A view of an AdmissionReview.
#[derive(Default, Deserialize)]
#[serde(default)]
struct AdmissionReview {
    #[serde(deserialize_with = "lenient")]
    request: Map<String, Value>,
}

/// A view of any other object.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Named {
    #[serde(deserialize_with = "lenient")]
    metadata: Map<String, Value>,
}

/// The only kind of query that the interpreter makes.
#[derive(Deserialize)]
struct ListQuery {
    list: List,
}

/// Returns the message of each violation.
pub(super) fn violations(
    slot: &mut Slot<AdmissionWorld>,
    document: &Document,
    inventory: &[Value],
) -> Result<Vec<String>, RegoError> {
    let review = review(document)?;
    let is_its_namespace = |object: &&Value| {
        let Head { kind, metadata, .. } = Head::of(object);
        kind == "Namespace" && review.namespace.as_ref().is_some_and(|name| *name == metadata.name)
    };
    let namespace = json!(inventory.iter().find(is_its_namespace));

    let mut status = call(slot, &review, &namespace, &[])?;
    if let Some(queries) = RecordedStatus::of(&status).queries {
        let queries: Vec<Value> = document.decode(&queries)?;
        let answers = queries.iter().map(|query| answer(document, query, inventory));
        status = call(slot, &review, &namespace, &answers.collect::<Result<Vec<_>, _>>()?)?;
    }

    match RecordedStatus::of(&status) {
        RecordedStatus { violations: Some(messages), .. } => document.decode(&messages),
        RecordedStatus { error: Some(Value::String(error)), .. } => Err(RegoError::Evaluation(error)),
        _ => Err(RegoError::Evaluation(status.to_string())),
    }
}

/// The fields that a case does not set have Go's zero values.
fn review(document: &Document) -> Result<Review, RegoError> {
    let mut fields = json!({
        "uid": "", "operation": "", "userInfo": {}, "object": null, "oldObject": null, "options": null, "namespaceObject": null,
        "kind": {"group": "", "version": "", "kind": ""}, "resource": {"group": "", "version": "", "resource": ""},
    });
    for (name, value) in request(document)? {
        fields[name] = value;
    }

    let mut review: Review = document.decode(&fields)?;
    if review.operation.as_ref().is_some_and(|operation| operation == "DELETE") {
        review.object = review.old_object.clone();
    }

    if Head::of(&review.object).kind.is_empty() && Head::of(&review.old_object).kind.is_empty() {
        return Err(document.invalid("expected an object with a `kind`, or an AdmissionReview of one"));
    }
    Ok(review)
}

/// Returns the fields of the review that a case sets.
fn request(document: &Document) -> Result<Map<String, Value>, RegoError> {
    let object = &document.value;
    if !object.is_object() {
        return Ok(Map::new());
    }
    if (document.group(), document.kind()) == ("admission.k8s.io", "AdmissionReview") {
        return Ok(document.decode::<AdmissionReview>(object)?.request);
    }

    let mut request = document.decode::<Named>(object)?.metadata;
    request.retain(|field, _| field == "name" || field == "namespace");

    let (group, version) = split_api_version(Head::of(object).api_version);
    request.insert("kind".to_owned(), json!({"group": group, "version": version, "kind": document.kind()}));
    request.insert("object".to_owned(), object.clone());
    Ok(request)
}

fn answer(document: &Document, query: &Value, inventory: &[Value]) -> Result<Value, RegoError> {
    let ListQuery { list } = document.decode(query)?;
    let is_selected = |object: &&Value| {
        let Head { api_version, kind, metadata } = Head::of(object);
        api_version == list.api_version
            && kind == list.resource
            && (list.namespace.is_empty() || metadata.namespace == list.namespace)
    };
    Ok(json!({"query": query, "result": inventory.iter().filter(is_selected).collect::<Vec<_>>()}))
}

/// Returns the verdict's status.
fn call(
    slot: &mut Slot<AdmissionWorld>,
    review: &Review,
    namespace: &Value,
    answers: &[Value],
) -> Result<Value, RegoError> {
    let attributes = json!({"now": jiff::Timestamp::now().as_millisecond(), "answers": answers});
    let request = Request {
        object: json!(review).to_string().into_bytes(),
        context: vec![namespace.to_string().into_bytes()],
        attributes: attributes.to_string().into_bytes(),
        operation: 0,
        group: String::new(),
        version: String::new(),
        resource: String::new(),
        subresource: String::new(),
        kind: String::new(),
        namespace: String::new(),
        name: String::new(),
        dry_run: false,
        old_object: Vec::new(),
        seed: 0,
    };

    let verdicts = slot.validate(&[request]).map_err(RegoError::Interpreter)?;
    Ok(verdicts.first().map_or(Value::Null, |verdict| RecordedVerdict::of(&verdict.to_recorded()).status))
}
