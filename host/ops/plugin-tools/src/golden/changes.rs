//! Applies object changes and reports which controller keys they enqueue.

use super::{InputError, check_names, list, objects};
use crate::workbench::{ObjectChange, Workbench};
use orlop_apimachinery::json::pointer::text;
use orlop_plugin::Manifest;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

const VERBS: [&str; 3] = ["add", "update", "delete"];

/// The objects that currently exist, by resource, namespace and name.
#[derive(Default)]
struct World(BTreeMap<[String; 3], Value>);

fn named<'v>(at: &str, object: &'v Value) -> Result<(&'v str, &'v str), InputError> {
    match text(object, "/metadata/name") {
        "" => Err(InputError::missing(format!("{at}.metadata.name"))),
        name => Ok((text(object, "/metadata/namespace"), name)),
    }
}

impl World {
    /// Applies a change, and returns the new object, or the last state of a deleted one. Rejects an impossible change,
    /// which would test nothing.
    fn change(&mut self, at: &str, verb: &str, resource: &str, object: &Value) -> Result<Value, InputError> {
        let (namespace, name) = named(at, object)?;
        let key = [resource, namespace, name].map(str::to_owned);
        let place = if namespace.is_empty() { name.to_owned() } else { format!("{namespace}/{name}") };
        let (at, described) = (at.to_owned(), format!("{resource} {place}"));
        match (verb, self.0.contains_key(&key)) {
            ("add", true) => Err(InputError::AlreadyExists { at, object: described }),
            ("update" | "delete", false) => Err(InputError::NotFound { at, object: described }),
            ("delete", _) => Ok(self.0.remove(&key).unwrap_or_default()),
            _ => {
                self.0.insert(key, object.clone());
                Ok(object.clone())
            }
        }
    }
}

/// Returns the output for `changes`, or `None` if the input has none.
pub(super) fn run(
    input: &Value,
    workbench: &Workbench,
    manifest: &Manifest,
) -> Result<Option<Value>, InputError> {
    let changes = list(input, "changes")?;
    if changes.is_empty() {
        return match input.get("objects") {
            None | Some(Value::Null) => Ok(None),
            Some(_) if manifest.queries.is_some() => Ok(None),
            Some(_) => Err(InputError::UnusedObjects),
        };
    }
    let mut world = World::default();
    let mut before = Vec::new();
    let lists = match input.get("objects") {
        None | Some(Value::Null) => &Map::new(),
        Some(Value::Object(lists)) => lists,
        Some(_) => return Err(InputError::invalid_objects()),
    };
    for resource in lists.keys() {
        for (i, object) in list(&input["objects"], resource)?.iter().enumerate() {
            let at = format!("objects.{resource}[{i}]");
            let object = world.change(&at, "add", resource, object)?;
            before.push(ObjectChange { at, resource: resource.clone(), object, is_deleted: false });
        }
    }
    let (mut titles, mut object_changes) = (Vec::new(), Vec::new());
    for (i, change) in changes.iter().enumerate() {
        let at = format!("changes[{i}]");
        check_names(change, &at, &["title", "resource", "add", "update", "delete"])?;
        let resource = text(change, "/resource");
        if resource.is_empty() {
            return Err(InputError::missing(format!("{at}.resource")));
        }
        let mut given = VERBS.iter().filter_map(|verb| Some((*verb, change.get(verb)?)));
        let (Some((verb, object)), None) = (given.next(), given.next()) else {
            return Err(InputError::AmbiguousChange { at });
        };
        let (api_version, plural) = resource
            .rsplit_once('/')
            .ok_or_else(|| InputError::invalid_resource(format!("{at}.resource")))?;
        let mut object = object.clone();
        objects::one(&format!("{at}.{verb}"), (api_version, plural), &mut object, workbench.object_check())?;
        let object = world.change(&format!("{at}.{verb}"), verb, resource, &object)?;
        let title = match text(change, "/title") {
            "" => format!("{verb} {resource} {}", text(&object, "/metadata/name")),
            title => title.to_owned(),
        };
        titles.push(title);
        object_changes.push(ObjectChange {
            at,
            resource: resource.to_owned(),
            object,
            is_deleted: verb == "delete",
        });
    }
    let woken = workbench.wakes(manifest, before, object_changes)?;
    let out = titles.into_iter().zip(woken).map(|(title, keys)| json!({ "title": title, "keys": keys }));
    Ok(Some(out.collect()))
}
