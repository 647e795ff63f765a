//! Rewrites the unusual base64 that early releases accepted, and that strict decoders cannot read.
//!
//! The encoded bytes stay the same. The API would refuse the change for an immutable ConfigMap.

use orlop_admission::schema::of_kind;
use orlop_apimachinery::Gvr;
use orlop_apiserver::ApiServer;
use orlop_client::ApiError;
use orlop_registry::{Resource, schemas};
use orlop_types::resources::{
    API_SERVICES, CONFIG_MAPS, CUSTOM_RESOURCE_DEFINITIONS, MUTATING_WEBHOOK_CONFIGURATIONS,
    VALIDATING_WEBHOOK_CONFIGURATIONS,
};
use serde_json::Value;

static WITH_CA_BUNDLE: [&Gvr; 4] = [
    &API_SERVICES,
    &CUSTOM_RESOURCE_DEFINITIONS,
    &MUTATING_WEBHOOK_CONFIGURATIONS,
    &VALIDATING_WEBHOOK_CONFIGURATIONS,
];

pub(super) async fn rewrite(api: &ApiServer) -> Result<(), ApiError> {
    for resource in WITH_CA_BUNDLE {
        api.rewrite(resource, |row, object| make_canonical(row, object, "caBundle")).await?;
    }
    Ok(api.rewrite(&CONFIG_MAPS, |row, object| make_canonical(row, object, "binaryData")).await?)
}

fn make_canonical(row: &Resource, object: &mut Value, field: &str) -> bool {
    let mut canonical = object.clone();
    let is_valid = of_kind(&row.gvk()).is_some_and(|kind| schemas().normalize(kind, &mut canonical).is_ok());

    // Normalizing also drops what a later release has added, so only the encoded fields are taken over.
    is_valid && copy_fields(&canonical, object, field)
}

/// Copies every member with the name `field` to the same place in `to`. Returns whether one differed.
fn copy_fields(from: &Value, to: &mut Value, field: &str) -> bool {
    let mut has_changed = false;
    match (from, to) {
        (Value::Array(from), Value::Array(to)) => {
            for (from, to) in from.iter().zip(to) {
                has_changed |= copy_fields(from, to, field);
            }
        }
        (Value::Object(from), Value::Object(to)) => {
            for (name, to) in to {
                has_changed |= match from.get(name) {
                    Some(from) if name == field => std::mem::replace(to, from.clone()) != *from,
                    Some(from) => copy_fields(from, to, field),
                    None => false,
                };
            }
        }
        _ => {}
    }
    has_changed
}
