//! The ConfigMap in which each master lists the objects of its directory, and its errors.
//!
//! The key `objects.MASTER` holds a JSON array of [`ObjectId`], and `errors.MASTER` holds one error on each line.

use orlop_apimachinery::Gvr;
use orlop_client::{ApiClient, ApiError, PatchType, ResourceRef, WriteOptions};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeSet;

static CONFIG_MAPS: Gvr = Gvr::new("", "v1", "configmaps");
const NAMESPACE: &str = "kube-system";
const NAME: &str = "orlop-manifests";
const OBJECTS: &str = "objects.";
const MAX_ERRORS: usize = 20;
const MAX_ERROR_LENGTH: usize = 1000;

/// The API group, kind, namespace and name of an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ObjectId(pub(crate) String, pub(crate) String, pub(crate) String, pub(crate) String);

/// The ConfigMap as one master has last read or written it.
pub(crate) struct Inventory<'a> {
    client: &'a dyn ApiClient,
    master: &'a str,
    map: Value,
}

fn at() -> ResourceRef<'static> {
    ResourceRef::new(&CONFIG_MAPS, NAMESPACE, NAME)
}

/// A damaged list counts as empty, so its objects are kept.
fn ids(list: &Value) -> BTreeSet<ObjectId> {
    list.as_str().and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

impl<'a> Inventory<'a> {
    pub(crate) async fn open(client: &'a dyn ApiClient, master: &'a str) -> Result<Self, ApiError> {
        let map = match client.get(at()).await {
            Err(error) if error.is_not_found() => {
                let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME}});
                client.create(at(), map.to_string().into(), &WriteOptions::default()).await?
            }
            map => map?,
        };
        Ok(Self { client, master, map: map.to_value() })
    }

    pub(crate) fn own(&self) -> BTreeSet<ObjectId> {
        ids(&self.map["data"][format!("{OBJECTS}{}", self.master)])
    }

    pub(crate) fn of_other_masters(&self) -> BTreeSet<ObjectId> {
        let is_other = |key: &str| key.strip_prefix(OBJECTS).is_some_and(|master| master != self.master);
        let all = self.map["data"].as_object().into_iter().flatten();
        all.filter(|(key, _)| is_other(key)).flat_map(|(_, list)| ids(list)).collect()
    }

    /// Adds to this master's objects.
    pub(crate) async fn add(&mut self, objects: &BTreeSet<ObjectId>) -> Result<(), ApiError> {
        self.write(OBJECTS, json!(&self.own() | objects).to_string().into(), Value::Null).await
    }

    /// Replaces this master's objects. Fails if another master has written meanwhile: two masters that drop an object
    /// at the same time would each leave its deletion to the other.
    pub(crate) async fn replace(&mut self, objects: &BTreeSet<ObjectId>) -> Result<(), ApiError> {
        let version = self.map["metadata"]["resourceVersion"].clone();
        self.write(OBJECTS, json!(objects).to_string().into(), version).await
    }

    pub(crate) async fn set_errors(&mut self, errors: &[String]) -> Result<(), ApiError> {
        let line =
            |error: &String| error.chars().take(MAX_ERROR_LENGTH).collect::<String>().replace('\n', " ");
        let lines: Vec<String> = errors.iter().take(MAX_ERRORS).map(line).collect();
        self.write("errors.", (!lines.is_empty()).then(|| lines.join("\n")).into(), Value::Null).await
    }

    async fn write(&mut self, prefix: &str, value: Value, version: Value) -> Result<(), ApiError> {
        let key = format!("{prefix}{}", self.master);
        if self.map["data"][&key] == value {
            return Ok(());
        }
        let mut patch = json!({"data": {key: value}});
        if !version.is_null() {
            patch["metadata"] = json!({"resourceVersion": version});
        }
        let options = WriteOptions::default();
        self.map =
            self.client.patch(at(), PatchType::Merge, patch.to_string().into(), &options).await?.to_value();
        Ok(())
    }
}
