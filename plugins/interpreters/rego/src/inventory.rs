//! Provides `data.inventory` through the host's queries.
//!
//! Invariant: a template is evaluated only with every synced object that its references can reach.

use crate::json::{self, string, text};
use crate::matching::Subject;
use crate::program::SyncedKind;
use anyhow::{Context, Result, bail};
use regorus::Value;
use regorus::unstable::Span;
use serde::Serialize;

/// A reference to `data.inventory`.
pub(crate) struct Lookup {
    pub(crate) span: Span,
    pub(crate) namespace: Key,
    pub(crate) api_version: Key,
    pub(crate) kind: Key,
}

/// What is known about one step of a reference before the evaluation.
#[derive(PartialEq)]
pub(crate) enum Key {
    Any,
    Literal(String),
    /// The value at this path of `input`.
    Input(Vec<Value>),
}

/// A query for the objects of a kind.
#[derive(Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct List {
    api_version: String,
    resource: String,
    /// Empty for all namespaces.
    namespace: String,
}

impl Key {
    /// Returns `None` if the step can have any value.
    fn value<'a>(&'a self, input: Option<&'a Value>) -> Option<&'a str> {
        match self {
            Self::Any => None,
            Self::Literal(value) => Some(value),
            Self::Input(path) => Some(text(path.iter().fold(input?, |value, field| &value[field]))),
        }
    }
}

impl Lookup {
    pub(crate) fn forget_input(&mut self) {
        for key in [&mut self.namespace, &mut self.api_version, &mut self.kind] {
            if matches!(key, Key::Input(_)) {
                *key = Key::Any;
            }
        }
    }

    /// Whether it lists the objects of this kind without a namespace.
    pub(crate) fn lists_all(&self, synced: &SyncedKind) -> bool {
        self.namespace == Key::Any && self.reaches(synced, None)
    }

    fn reaches(&self, synced: &SyncedKind, input: Option<&Value>) -> bool {
        self.api_version.value(input).is_none_or(|value| value == synced.api_version)
            && self.kind.value(input).is_none_or(|value| value == synced.kind)
    }
}

/// Returns the kinds that a template reads. Fails if a lookup could never find an object.
pub(crate) fn reads<'a>(lookups: &[Lookup], synced: &'a [SyncedKind]) -> Result<Vec<&'a SyncedKind>> {
    let mut reads = Vec::new();
    for lookup in lookups {
        // A template can read a kind in several versions, of which only one is still served.
        let mut versions = lookups.iter().filter(|other| other.kind == lookup.kind);
        if !versions.any(|other| synced.iter().any(|kind| other.reaches(kind, None))) {
            bail!(lookup.span.error(
                "this part of `data.inventory` would always be empty; declare its kind, in a version that the API \
                 serves, in a SyncSet, a Config or the annotation metadata.gatekeeper.sh/requires-sync-data"
            ));
        }

        for read @ SyncedKind { api_version, kind, resource } in
            synced.iter().filter(|kind| lookup.reaches(kind, None))
        {
            if resource.is_none() {
                bail!(lookup.span.error(&format!(
                    "the resource name of {kind} in {api_version} is unknown; add its CustomResourceDefinition to the project"
                )));
            }
            reads.push(read);
        }
    }
    Ok(reads)
}

/// Returns the queries that an evaluation needs.
pub(crate) fn lists(lookups: &[Lookup], synced: &[SyncedKind], input: &Value) -> Vec<List> {
    let mut lists = Vec::new();
    for lookup in lookups {
        let namespace = lookup.namespace.value(Some(input));
        if namespace == Some("") {
            continue;
        }

        for kind in synced.iter().filter(|kind| lookup.reaches(kind, Some(input))) {
            let list = List {
                api_version: kind.api_version.clone(),
                resource: kind.resource.clone().unwrap_or_default(),
                namespace: namespace.unwrap_or_default().to_owned(),
            };
            if !lists.contains(&list) {
                lists.push(list);
            }
        }
    }
    lists
}

impl List {
    pub(crate) fn answer<'a>(&self, answers: &'a Value) -> Option<&'a Value> {
        json::items(answers)?.into_iter().find(|answer| {
            let query = &answer["query"]["list"];
            text(&query["apiVersion"]) == self.api_version
                && text(&query["resource"]) == self.resource
                && text(&query["namespace"]) == self.namespace
        })
    }
}

/// Builds `data.inventory` without the `excluded` namespaces. Fails if a query has failed.
pub(crate) fn build(lists: &[List], answers: &Value, excluded: &[String]) -> Result<Value> {
    let mut inventory = Value::new_object();
    for list in lists {
        let answer = list.answer(answers).context("a query has no answer")?;
        let Some(objects) = json::items(&answer["result"]) else {
            bail!("cannot list {} for data.inventory: {}", list.resource, text(&answer["error"]));
        };

        for object in objects {
            if excluded.is_empty() || !Subject::new(object, &Value::Null).is_in(excluded) {
                insert(&mut inventory, object)?;
            }
        }
    }
    Ok(inventory)
}

fn insert(inventory: &mut Value, object: &Value) -> Result<()> {
    let metadata = &object["metadata"];
    let mut path = match string(&metadata["namespace"]) {
        None | Some("") => vec!["cluster"],
        Some(namespace) => vec!["namespace", namespace],
    };
    path.extend([&object["apiVersion"], &object["kind"]].map(text));

    let mut parent = inventory.as_object_mut()?;
    for key in path {
        parent = parent.get_or_insert_with(key.into(), Value::new_object).as_object_mut()?;
    }
    parent.insert(text(&metadata["name"]).into(), object.clone());
    Ok(())
}
