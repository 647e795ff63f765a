//! The ConfigMap in which each master records the objects of its directory.
//!
//! | Key | Value |
//! |---|---|
//! | `objects.MASTER` | The [`ObjectId`]s in the directory. Kept objects are left out |
//! | `sources.MASTER` | These and the kept objects, grouped by [`Source`] |
//! | `errors.MASTER`, `kept.MASTER` | One message on each line |

use crate::directory::Source;
use orlop_client::{Api, ApiClient, ApiError, Patch};
use orlop_types::core::v1::ConfigMap;
use orlop_types::prelude::*;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

const NAMESPACE: &str = "kube-system";
const NAME: &str = "orlop-manifests";
const OBJECTS: &str = "objects.";
const SOURCES: &str = "sources.";
const MAX_MESSAGES: usize = 20;
const MAX_MESSAGE_LENGTH: usize = 1000;

/// The API group, kind, namespace and name of an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ObjectId(pub(crate) String, pub(crate) String, pub(crate) String, pub(crate) String);

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(_, kind, namespace, name) = self;
        if namespace.is_empty() { write!(f, "{kind} {name}") } else { write!(f, "{kind} {namespace}/{name}") }
    }
}

/// Objects, and where each was last seen.
pub(crate) type Sources = BTreeMap<ObjectId, Source>;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SourceRecord {
    source: Source,
    objects: Vec<ObjectId>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum InventoryError {
    /// Retried.
    #[error("cannot update the ConfigMap {NAMESPACE}/{NAME}")]
    Api(#[source] ApiError),
    /// The operator must act.
    #[error("the key {key} of the ConfigMap {NAMESPACE}/{NAME} is damaged; delete the key")]
    Damaged { key: String, source: serde_json::Error },
}

/// The ConfigMap as one master has last read or written it.
pub(crate) struct Inventory<'a> {
    api: Api<'a, ConfigMap>,
    master: &'a str,
    /// Empty, and without a resourceVersion, until there is something to record.
    map: ConfigMap,
}

fn entry<'m>(map: &'m ConfigMap, key: &str) -> Option<&'m String> {
    map.data.as_ref()?.get(key)
}

fn decode<T: DeserializeOwned>(map: &ConfigMap, key: &str) -> Result<Vec<T>, InventoryError> {
    let Some(text) = entry(map, key) else { return Ok(Vec::new()) };
    serde_json::from_str(text).map_err(|source| InventoryError::Damaged { key: key.to_owned(), source })
}

fn encode<T: Serialize>(items: impl IntoIterator<Item = T>) -> Option<String> {
    let items = Vec::from_iter(items);
    (!items.is_empty()).then(|| json!(items).to_string())
}

fn decode_sources(map: &ConfigMap, master: &str) -> Result<Sources, InventoryError> {
    // Release 0.2 recorded no sources.
    let listed = decode(map, &format!("{OBJECTS}{master}"))?;
    let mut all: Sources = listed.into_iter().map(|id| (id, Source::default())).collect();

    for SourceRecord { source, objects } in decode(map, &format!("{SOURCES}{master}"))? {
        all.extend(objects.into_iter().map(|id| (id, source.clone())));
    }
    Ok(all)
}

fn encode_sources(sources: Sources) -> Option<String> {
    let mut grouped: BTreeMap<Source, Vec<ObjectId>> = BTreeMap::new();
    for (id, source) in sources {
        grouped.entry(source).or_default().push(id);
    }
    encode(grouped.into_iter().map(|(source, objects)| SourceRecord { source, objects }))
}

fn encode_messages(messages: &[String]) -> Option<String> {
    let line = |text: &String| text.chars().take(MAX_MESSAGE_LENGTH).collect::<String>().replace('\n', " ");
    let mut lines: Vec<String> = messages.iter().take(MAX_MESSAGES).map(line).collect();
    if messages.len() > MAX_MESSAGES {
        lines.push(format!("{} more are in the master's log", messages.len() - MAX_MESSAGES));
    }
    (!lines.is_empty()).then(|| lines.join("\n"))
}

impl<'a> Inventory<'a> {
    pub(crate) async fn open(client: &'a dyn ApiClient, master: &'a str) -> Result<Self, InventoryError> {
        let api = Api::<ConfigMap>::namespaced(client, NAMESPACE);
        let map = api.get_opt(NAME).await.map_err(InventoryError::Api)?.unwrap_or_default();
        Ok(Self { api, master, map })
    }

    /// Returns the objects that this master lists or has kept.
    pub(crate) fn own(&self) -> Result<Sources, InventoryError> {
        decode_sources(&self.map, self.master)
    }

    pub(crate) fn of_other_masters(&self) -> Result<BTreeSet<ObjectId>, InventoryError> {
        let mut all = BTreeSet::new();
        for (key, _) in self.map.data.iter().flatten() {
            if key.strip_prefix(OBJECTS).is_some_and(|master| master != self.master) {
                all.extend(decode::<ObjectId>(&self.map, key)?);
            }
        }
        Ok(all)
    }

    /// Adds to this master's objects.
    pub(crate) async fn add(&mut self, wanted: &Sources) -> Result<(), InventoryError> {
        let listed: Vec<ObjectId> = decode(&self.map, &format!("{OBJECTS}{}", self.master))?;
        let listed: BTreeSet<&ObjectId> = listed.iter().chain(wanted.keys()).collect();

        let mut all = self.own()?;
        all.extend(wanted.clone());
        self.write([(OBJECTS, encode(listed)), (SOURCES, encode_sources(all))], None).await
    }

    /// Replaces this master's objects. Fails if another master has written meanwhile: two masters that drop an object
    /// at the same time would each leave its deletion to the other.
    pub(crate) async fn replace(
        &mut self,
        wanted: &Sources,
        mut kept: Sources,
    ) -> Result<(), InventoryError> {
        let version = self.map.metadata.resource_version.clone();
        kept.extend(wanted.clone());
        self.write([(OBJECTS, encode(wanted.keys())), (SOURCES, encode_sources(kept))], version).await
    }

    /// Publishes the messages for `orlop doctor`.
    pub(crate) async fn report(&mut self, errors: &[String], kept: &[String]) -> Result<(), InventoryError> {
        self.write([("errors.", encode_messages(errors)), ("kept.", encode_messages(kept))], None).await
    }

    async fn write(
        &mut self,
        values: [(&str, Option<String>); 2],
        version: Option<String>,
    ) -> Result<(), InventoryError> {
        let data: BTreeMap<_, _> = values
            .into_iter()
            .map(|(prefix, value)| (format!("{prefix}{}", self.master), value))
            .filter(|(key, value)| entry(&self.map, key) != value.as_ref())
            .collect();
        if data.is_empty() {
            return Ok(());
        }

        let written = if self.map.resource_version().is_empty() {
            let map =
                json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME}, "data": data});
            self.api.create(&map).await
        } else {
            let mut patch = Patch::merge(json!({"data": data}));
            if let Some(version) = version {
                patch = patch.if_unchanged(version);
            }
            self.api.patch(NAME, patch).await
        };

        self.map = written.and_then(|stored| Ok(ConfigMap::decode(&stored)?)).map_err(InventoryError::Api)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(json: &str) -> ConfigMap {
        orlop_types::Kind::from_json(json.as_bytes()).unwrap()
    }

    #[test]
    fn both_formats_are_read_and_damage_is_an_error() {
        let first = map(include_str!("../testdata/format-1/inventory.json"));
        let (id, source) = decode_sources(&first, "m1").unwrap().pop_first().unwrap();
        assert_eq!(id.to_string(), "Namespace shop");
        assert_eq!(source, Source::default());

        let second = map(include_str!("../testdata/format-2/inventory.json"));
        let sources = decode_sources(&second, "m1").unwrap();
        assert_eq!(sources[&id].file, "shop.yaml");
        let written = json!({"data": {"sources.m1": encode_sources(sources.clone())}});
        assert_eq!(decode_sources(&map(&written.to_string()), "m1").unwrap(), sources);

        assert!(decode_sources(&map(r#"{"data": {"objects.m1": "[["}}"#), "m1").is_err());
    }
}
