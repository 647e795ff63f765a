//! Stores the changes of a test, and reports which keys the controller's watches enqueue for each.

use super::definitions::ForeignResources;
use super::format::present;
use super::objects::{self, Objects};
use super::{ControllerInput, InputError};
use crate::head::{Metadata, lenient};
use crate::reconcile::Key;
use crate::resources::Resources;
use crate::test_cluster::TestCluster;
use crate::workbench::Workbench;
use orlop_apimachinery::patch::merge_patch;
use orlop_apimachinery::{Gvr, Object};
use orlop_controller_manager::Declaration;
use orlop_controller_manager::simulation::{self, EnqueuedKey, Watcher};
use orlop_plugin::{Manifest, did_you_mean};
use orlop_plugin_set::sections;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// An item of `changes`.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct GivenChange {
    #[serde(deserialize_with = "lenient")]
    title: String,
    resource: String,
    #[serde(deserialize_with = "present")]
    add: Option<Value>,
    #[serde(deserialize_with = "present")]
    update: Option<Value>,
    #[serde(deserialize_with = "present")]
    delete: Option<Value>,
}

struct Change {
    title: String,
    gvr: Gvr,
    /// The new state, or the last state of a deleted object.
    object: Value,
    is_deletion: bool,
}

/// The objects that currently exist, by resource, namespace and name.
struct World {
    /// The resources that the controller names, unless it watches all.
    watched: Option<Vec<Gvr>>,
    objects: BTreeMap<[String; 3], Value>,
    additions: usize,
}

impl World {
    /// Applies a change. Rejects an impossible one, which would test nothing.
    fn change(
        &mut self,
        at: String,
        verb: &str,
        resource: &str,
        mut object: Value,
    ) -> Result<Change, InputError> {
        let gvr = self.watched_resource(&at, resource)?;
        let parsed = Object::from_value(&object);
        let name = Metadata::of(&object).name.to_owned();
        if name.is_empty() {
            return Err(InputError::missing(format!("{at}.metadata.name")));
        }
        let parsed = parsed.map_err(|source| InputError::Object { at: at.clone(), source })?;

        let key = [resource, parsed.namespace(), &name].map(str::to_owned);
        let described = format!("{resource} {}", key[1..].join("/").trim_start_matches('/'));
        let uid = match (verb, self.objects.remove(&key)) {
            ("add", Some(_)) => return Err(InputError::AlreadyExists { at, object: described }),
            ("update" | "delete", None) => return Err(InputError::NotFound { at, object: described }),
            (_, Some(old)) => Metadata::of(&old).uid.to_owned(),
            (_, None) => {
                self.additions += 1;
                format!("00000000-0000-0000-0000-{:012}", self.additions)
            }
        };
        if parsed.uid().is_empty() {
            merge_patch(&mut object, &json!({ "metadata": { "uid": uid } }));
        }

        let is_deletion = verb == "delete";
        if !is_deletion {
            self.objects.insert(key, object.clone());
        }
        Ok(Change { title: format!("{verb} {resource} {name}"), gvr, object, is_deletion })
    }

    fn watched_resource(&self, at: &str, resource: &str) -> Result<Gvr, InputError> {
        let (api_version, plural) = resource
            .rsplit_once('/')
            .ok_or_else(|| InputError::invalid_resource(format!("the resource of {at}")))?;
        let gvr = Gvr::from_api_version(api_version, plural);
        let Some(watched) = self.watched.as_ref().filter(|watched| !watched.contains(&gvr)) else {
            return Ok(gvr);
        };

        let watched: Vec<String> = watched.iter().map(ToString::to_string).collect();
        let suggestion = did_you_mean(resource, watched.iter().map(String::as_str));
        Err(InputError::NotWatched { at: at.to_owned(), resource: resource.to_owned(), suggestion })
    }

    /// Adds the input's `objects`.
    fn add_existing(&mut self, objects: &Objects) -> Result<Vec<Change>, InputError> {
        if !objects.listed.is_empty() {
            return Err(InputError::invalid_objects());
        }

        let mut added = Vec::new();
        for (resource, objects) in &objects.by_resource {
            for (i, object) in objects.iter().enumerate() {
                added.push(self.change(
                    format!("objects.{resource}[{i}]"),
                    "add",
                    resource,
                    object.clone(),
                )?);
            }
        }
        Ok(added)
    }

    /// Applies an entry of the input's `changes`.
    fn apply(
        &mut self,
        at: String,
        entry: &GivenChange,
        workbench: &Workbench,
    ) -> Result<Change, InputError> {
        let GivenChange { title, resource, add, update, delete } = entry;
        if resource.is_empty() {
            return Err(InputError::missing(format!("{at}.resource")));
        }
        let verbs = [("add", add), ("update", update), ("delete", delete)];
        let mut given = verbs.into_iter().filter_map(|(verb, object)| Some((verb, object.as_ref()?)));
        let (Some((verb, object)), None) = (given.next(), given.next()) else {
            return Err(InputError::AmbiguousChange { at });
        };

        let parts = resource
            .rsplit_once('/')
            .ok_or_else(|| InputError::invalid_resource(format!("{at}.resource")))?;
        let at = format!("{at}.{verb}");
        let mut object = object.clone();
        objects::one(&at, parts, &mut object, workbench.object_check())?;

        let mut change = self.change(at, verb, resource, object)?;
        if !title.is_empty() {
            change.title.clone_from(title);
        }
        Ok(change)
    }
}

/// Returns the output for `changes`, or `None` if the input has none.
pub(super) async fn run(
    input: &ControllerInput,
    workbench: &Workbench,
    manifest: &Manifest,
) -> Result<Option<Value>, InputError> {
    let entries = &input.changes;
    if entries.is_empty() {
        return Ok(None);
    }

    let declaration = sections::declaration(manifest)?;
    let mut world =
        World { watched: simulation::named_resources(&declaration), objects: BTreeMap::new(), additions: 0 };
    let existing = world.add_existing(&input.objects)?;
    let changes =
        entries.iter().enumerate().map(|(i, entry)| world.apply(format!("changes[{i}]"), entry, workbench));
    let changes = changes.collect::<Result<Vec<_>, _>>()?;

    watch(manifest, declaration, &existing, &changes).await.map(Some)
}

async fn watch(
    manifest: &Manifest,
    declaration: Declaration,
    existing: &[Change],
    changes: &[Change],
) -> Result<Value, InputError> {
    let mut foreign = ForeignResources::default();
    foreign.note_declared(manifest, &declaration);
    for Change { gvr, object, .. } in existing.iter().chain(changes) {
        foreign.note_object(manifest, gvr, object);
    }
    let crds = foreign.crds(manifest);
    let cluster = TestCluster::start(None).await?;
    cluster.define(&crds).await?;

    // The cluster stores an object without a namespace in `default`, which the output must not show.
    let resources = Resources::with(&crds);
    let namespace = |Change { gvr, object, .. }: &Change| {
        let is_namespaced =
            resources.find(&gvr.api_version(), &gvr.resource).is_some_and(|row| row.namespaced);
        is_namespaced.then(|| Metadata::of(object).namespace.to_owned())
    };
    let omits_namespace = existing.iter().chain(changes).filter_map(namespace).any(|it| it.is_empty());

    for Change { gvr, object, .. } in existing {
        cluster.store(gvr, object).await?;
    }
    let watcher = Watcher::start(declaration, cluster.client.clone()).await?;

    let mut output = Vec::new();
    for change in changes {
        let Change { title, gvr, object, is_deletion } = change;
        let revision = if *is_deletion {
            let namespace = namespace(change).map(|it| if it.is_empty() { "default".to_owned() } else { it });
            cluster.remove(gvr, &namespace.unwrap_or_default(), Metadata::of(object).name).await?
        } else {
            cluster.store(gvr, object).await?
        };

        let keys = watcher.keys_until(gvr, revision).await?;
        let keys: Vec<_> = keys.iter().map(|key| show_key(key, omits_namespace)).collect();
        output.push(json!({ "title": title, "keys": keys }));
    }
    Ok(output.into())
}

/// Formats a key as in a request, so that it can be copied into one.
fn show_key(key: &EnqueuedKey, omits_namespace: bool) -> Key {
    let is_implied = omits_namespace && key.namespace == "default";
    Key {
        namespace: (!key.namespace.is_empty() && !is_implied).then(|| key.namespace.clone()),
        name: Some(key.name.clone()),
        api_version: key.resource.as_ref().map(Gvr::api_version),
        resource: key.resource.as_ref().map(|gvr| gvr.resource.to_string()),
    }
}
