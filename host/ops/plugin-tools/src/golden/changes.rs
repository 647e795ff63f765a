//! Changes of objects, and the keys of a controller that they wake.

use super::{check_names, list, text};
use crate::workbench::{Told, Workbench};
use orlop_plugin::Manifest;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

const VERBS: [&str; 3] = ["add", "update", "delete"];

/// What is there while the changes are told, by resource, namespace and name.
#[derive(Default)]
struct World(BTreeMap<[String; 3], Value>);

fn named<'v>(at: &str, object: &'v Value) -> Result<(&'v str, &'v str), String> {
    match text(object, "/metadata/name") {
        "" => Err(format!("{at}.metadata.name is missing")),
        name => Ok((text(object, "/metadata/namespace"), name)),
    }
}

impl World {
    /// The object as it is, or as it was where it goes. A change that cannot happen would test nothing.
    fn change(&mut self, at: &str, verb: &str, resource: &str, object: &Value) -> Result<Value, String> {
        let (namespace, name) = named(at, object)?;
        let key = [resource, namespace, name].map(str::to_owned);
        let place = if namespace.is_empty() { name.to_owned() } else { format!("{namespace}/{name}") };
        match (verb, self.0.contains_key(&key)) {
            ("add", true) => Err(format!("{at}: {resource} {place} is there already; `update` changes it")),
            ("update" | "delete", false) => Err(format!(
                "{at}: there is no {resource} {place}; put it into `objects`, or `add` it by a change before this one"
            )),
            ("delete", _) => Ok(self.0.remove(&key).unwrap_or_default()),
            _ => {
                self.0.insert(key, object.clone());
                Ok(object.clone())
            }
        }
    }
}

/// What comes out of `changes`; `None` where there are none.
pub(super) fn run(
    input: &Value,
    workbench: &Workbench,
    manifest: &Manifest,
) -> Result<Option<Value>, String> {
    let changes = list(input, "changes")?;
    if changes.is_empty() {
        return match input.get("objects") {
            None | Some(Value::Null) => Ok(None),
            Some(_) => Err("objects: they are there for `changes`, and there are none".to_owned()),
        };
    }
    let mut world = World::default();
    let mut before = Vec::new();
    let lists = match input.get("objects") {
        None | Some(Value::Null) => &Map::new(),
        Some(Value::Object(lists)) => lists,
        Some(_) => return Err("objects must be lists by apiVersion/resource, such as `v1/pods`".to_owned()),
    };
    for resource in lists.keys() {
        for (i, object) in list(&input["objects"], resource)?.iter().enumerate() {
            let at = format!("objects.{resource}[{i}]");
            let object = world.change(&at, "add", resource, object)?;
            before.push(Told { at, resource: resource.clone(), object, is_gone: false });
        }
    }
    let (mut titles, mut told) = (Vec::new(), Vec::new());
    for (i, change) in changes.iter().enumerate() {
        let at = format!("changes[{i}]");
        check_names(change, &at, &["title", "resource", "add", "update", "delete"])?;
        let resource = text(change, "/resource");
        if resource.is_empty() {
            return Err(format!("{at}.resource is missing: apiVersion/resource, such as `v1/pods`"));
        }
        let mut given = VERBS.iter().filter_map(|verb| Some((*verb, change.get(verb)?)));
        let (Some((verb, object)), None) = (given.next(), given.next()) else {
            return Err(format!("{at} must have one of add, update and delete, with the object"));
        };
        let (api_version, plural) = resource.rsplit_once('/').ok_or_else(|| {
            format!("{at}.resource: `{resource}` must be apiVersion/resource, such as `v1/pods`")
        })?;
        let known = workbench.object_check()(api_version, plural, object);
        known.map_err(|fault| format!("{at}.{verb}: {fault}"))?;
        let object = world.change(&format!("{at}.{verb}"), verb, resource, object)?;
        let title = match text(change, "/title") {
            "" => format!("{verb} {resource} {}", text(&object, "/metadata/name")),
            title => title.to_owned(),
        };
        titles.push(title);
        told.push(Told { at, resource: resource.to_owned(), object, is_gone: verb == "delete" });
    }
    let woken = workbench.wakes(manifest, before, told)?;
    let out = titles.into_iter().zip(woken).map(|(title, keys)| json!({ "title": title, "keys": keys }));
    Ok(Some(out.collect()))
}
