//! Reads and writes the Secrets that the replicas share.

use crate::installation::NAME;
use orlop_apimachinery::Object;
use orlop_client::{Api, ApiClient, ApiError, DynamicApi};
use orlop_types::ByteString;
use orlop_types::core::v1::Secret;
use orlop_types::prelude::*;
use serde_json::json;
use std::collections::BTreeMap;

/// The `data` of a Secret.
pub(crate) type Data = BTreeMap<String, ByteString>;

pub(crate) fn api<'a>(client: &'a dyn ApiClient, namespace: &'a str) -> DynamicApi<'a> {
    Api::<Secret>::namespaced(client, namespace).with_field_manager(NAME).undecoded()
}

pub(crate) fn data(secret: &Object) -> Result<Data, ApiError> {
    Ok(Secret::decode(secret)?.data.unwrap_or_default())
}

pub(crate) fn to_data<'a>(entries: impl IntoIterator<Item = (&'a str, &'a str)>) -> Data {
    entries.into_iter().map(|(key, text)| (key.to_owned(), ByteString(text.into()))).collect()
}

/// Returns the text under a key.
pub(crate) fn text(data: &Data, key: &str) -> Option<String> {
    String::from_utf8(data.get(key)?.0.clone()).ok()
}

/// Creates a Secret, or replaces the data of the `existing` one unless that has changed since it was read.
pub(crate) async fn write(
    secrets: DynamicApi<'_>,
    name: &str,
    existing: Option<&Object>,
    data: &Data,
) -> Result<(), ApiError> {
    let Some(existing) = existing else {
        let secret =
            json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "data": data });
        return secrets.create(&secret).await.map(drop);
    };

    // It stays JSON, so that the update keeps the fields that this release does not know.
    let mut secret = existing.to_value();
    secret["data"] = json!(data);
    secrets.replace(name, &secret).await.map(drop)
}
