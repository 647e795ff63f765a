//! Gathers the declared inputs of a key and serializes them as a JSON request.

mod collectors;
mod projection;

pub(crate) use projection::passed_paths;

use crate::adapters;
use crate::cache::{Caches, IndexKind, Shared, object_key};
use crate::declaration::{Declaration, Input, InputRule};
use crate::keys::Key;
use crate::live::{self, Answers};
use crate::names::{self, Name};
use crate::paths;
use crate::plan::Failure;
use collectors::{content, dependents, owners};
use orlop_apimachinery::Object;
use orlop_client::ApiError;
use projection::Projection;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A key with its stored memo and last failure.
pub(crate) struct PendingKey {
    pub(crate) key: Key,
    pub(crate) attempt: u32,
    pub(crate) memo: Value,
    pub(crate) failure: Option<Failure>,
}

/// One item of a request, and the object that it is about.
pub(crate) struct Item {
    pub(crate) json: Vec<u8>,
    pub(crate) object: Option<Arc<Object>>,
    /// The number of objects that the inputs list or count.
    pub(crate) input_objects: usize,
    /// Whether the declaration says to skip the key.
    pub(crate) is_idle: bool,
}

/// Starts the informers and indexes for the inputs, except those for [`reads_everything`].
pub(crate) fn prepare(declaration: &Declaration, caches: &Caches) -> Vec<Arc<Shared>> {
    let mut used: Vec<Arc<Shared>> = declaration.primary.iter().map(|p| caches.resource(&p.gvr())).collect();
    used.extend(declaration.primaries.iter().map(|primary| caches.resource(&primary.gvr())));
    used.extend(declaration.owns.iter().map(|owned| caches.resource(&owned.gvr())));
    for input in &declaration.inputs {
        if input.resource.is_empty() {
            continue;
        }
        let shared = caches.resource(&gvr_of(input));
        match &input.by {
            InputRule::Owned {}
            | InputRule::OwnedCounts { .. }
            | InputRule::Siblings {}
            | InputRule::OwnedByInput { .. } => shared.ensure_index(&IndexKind::Controller),
            InputRule::Orphans { .. } => shared.ensure_index(&IndexKind::Orphans),
            InputRule::Selected { .. } | InputRule::SelectedBy { .. } | InputRule::Namespace {} => {
                shared.ensure_index(&IndexKind::Namespace)
            }
            InputRule::Label { key } => shared.ensure_index(&IndexKind::Label(key.clone())),
            InputRule::Referencing { path, namespaced, .. } => {
                shared.ensure_index(&IndexKind::field(path, *namespaced))
            }
            InputRule::FieldIs { path, .. } => shared.ensure_index(&IndexKind::field(path, false)),
            _ => {}
        }
        used.push(shared);
    }
    used
}

/// Whether an input needs an object's dependents across all resources.
pub(crate) fn reads_everything(declaration: &Declaration) -> bool {
    declaration.inputs.iter().any(|i| matches!(i.by, InputRule::Dependents {}))
}

fn gvr_of(input: &Input) -> orlop_apimachinery::Gvr {
    orlop_apimachinery::Gvr::from_api_version(&input.api_version, &input.resource)
}

/// Why the inputs of a key could not be gathered.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GatherError {
    /// A read from the API failed. Retried with backoff.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// The inputs do not fit in an instance's memory. The author must request fewer inputs or more memory.
    #[error(
        "the inputs of the key {key} have more than {limit} bytes with `{input}` and do not fit in the \
         plugin's memory: narrow that input, or raise `limits.memoryBytes` in the manifest"
    )]
    TooLarge {
        /// The key.
        key: String,
        /// The input that exceeded the limit.
        input: String,
        /// The limit in bytes.
        limit: usize,
    },
}

/// Gathers one item of at most `limit` bytes.
///
/// # Errors
/// See [`GatherError`].
pub(crate) async fn gather(
    declaration: &Declaration,
    caches: &Caches,
    asked: &PendingKey,
    limit: usize,
) -> Result<Item, GatherError> {
    let key = &asked.key;
    let gvr = key.resource.as_deref().cloned().or_else(|| declaration.primary.as_ref().map(|p| p.gvr()));
    let object = match &gvr {
        None => None,
        Some(gvr) if declaration.live => caches.live(gvr, &key.namespace).get_opt(&key.name).await?,
        Some(gvr) => caches.resource(gvr).cache.get(&key.namespace, &key.name),
    };
    let mut json = Vec::with_capacity(4096);
    json.extend_from_slice(b"{\"key\":");
    let name = match &key.resource {
        Some(gvr) => json!({
            "namespace": key.namespace, "name": key.name, "apiVersion": gvr.api_version(), "resource": gvr.resource,
        }),
        None => json!({"namespace": key.namespace, "name": key.name}),
    };
    json.extend_from_slice(name.to_string().as_bytes());
    json.extend_from_slice(b",\"object\":");
    json.extend_from_slice(&object.as_ref().map_or_else(|| "null".into(), |o| o.bytes()));
    json.extend_from_slice(b",\"inputs\":{");
    let mut lists: Vec<(&str, Vec<Arc<Object>>)> = Vec::new();
    let mut projections = Vec::new();
    let mut answers = Answers::new();
    let mut input_objects = 0;
    for (i, input) in declaration.inputs.iter().enumerate() {
        if i > 0 {
            json.push(b',');
        }
        json.extend_from_slice(json!(input.name).to_string().as_bytes());
        json.extend_from_slice(b":[");
        let holds = |path: &str, is: &str| object.as_ref().is_some_and(|o| paths::text(o, path) == is);
        let skipped = input.when_deleting && !object.as_ref().is_some_and(|o| o.is_being_deleted())
            || (!input.for_key.is_empty() && *input.for_key != *key.name)
            || (input.on_demand && !wanted(&asked.memo).any(|name| name == input.name))
            || (!input.having.is_empty()
                && !object.as_ref().is_some_and(|o| paths::has_any(o, &input.having)))
            || input.only_if.as_ref().is_some_and(|only| !holds(&only.path, &only.is));
        let too_large = || GatherError::TooLarge { key: key.to_string(), input: input.name.clone(), limit };
        let list = if skipped {
            Vec::new()
        } else if input.resource.is_empty() {
            let values = special(input, caches, object.as_deref(), &key.name, &lists, &answers).await?;
            join(&mut json, values.iter().map(Value::to_string), limit).ok_or_else(too_large)?;
            if let InputRule::Scale { .. } = input.by {
                answers.push((&input.name, values));
            }
            Vec::new()
        } else if let InputRule::OwnedCounts { group_by } = &input.by {
            let shared = caches.resource(&gvr_of(input));
            let groups = object.as_ref().map(|o| shared.owned_counts(o.uid(), group_by)).unwrap_or_default();
            input_objects += groups.iter().map(|(_, count)| count).sum::<usize>();
            let entries = groups.iter().map(|(fields, count)| count_entry(fields, *count));
            join(&mut json, entries, limit).ok_or_else(too_large)?;
            Vec::new()
        } else if let InputRule::SelectedBy { input: from, path } = &input.by {
            live::selected(&caches.resource(&gvr_of(input)), &key.namespace, live::text(&answers, from, path))
        } else if let Some(names) = named(input, object.as_slice(), &lists, &projections, &asked.memo) {
            look_up(caches, &gvr_of(input), &names, input.live).await?
        } else {
            cached(input, caches, key, gvr.as_ref(), object.as_deref(), &lists)
        };
        input_objects += list.len();
        let projection = if list.is_empty() { None } else { Projection::of(input) };
        let texts =
            list.iter().map(|o| projection.as_ref().map_or_else(|| o.bytes(), |fields| fields.apply(o)));
        join(&mut json, texts, limit).ok_or_else(too_large)?;
        json.push(b']');
        lists.push((&input.name, list));
        projections.extend(projection.map(|fields| (input.name.as_str(), fields)));
    }
    let is_idle = declaration.idle.as_ref().is_some_and(|idle| {
        let objects = earlier(&lists, &idle.input);
        asked.memo.is_null()
            && asked.failure.is_none()
            && !objects.is_empty()
            && !objects.iter().any(|o| paths::has_any(o, &idle.lacks))
    });
    json.extend_from_slice(format!("}},\"attempt\":{}", asked.attempt).as_bytes());
    if let Some(failure) = &asked.failure {
        json.extend_from_slice(b",\"failure\":");
        json.extend_from_slice(&serde_json::to_vec(failure).unwrap_or_else(|_| b"null".to_vec()));
    }
    json.extend_from_slice(b",\"memo\":");
    json.extend_from_slice(asked.memo.to_string().as_bytes());
    json.push(b'}');
    Ok(Item { json, object, input_objects, is_idle })
}

/// Returns one entry of an input of the rule `ownedCounts`.
pub(crate) fn count_entry(fields: &[u8], count: usize) -> Vec<u8> {
    [format!("{{\"count\":{count},\"object\":").as_bytes(), fields, b"}"].concat()
}

/// Returns the names of the `onDemand` inputs that a memo requests.
pub(crate) fn wanted(memo: &Value) -> impl Iterator<Item = &str> {
    memo["want"].as_array().into_iter().flatten().filter_map(Value::as_str)
}

fn earlier<'l>(lists: &'l [(&str, Vec<Arc<Object>>)], name: &str) -> &'l [Arc<Object>] {
    lists.iter().find(|(n, _)| *n == name).map(|(_, l)| l.as_slice()).unwrap_or_default()
}

/// Returns the names that an input looks up, or `None` if its rule does not use names.
fn named(
    input: &Input,
    object: &[Arc<Object>],
    lists: &[(&str, Vec<Arc<Object>>)],
    projections: &[(&str, Projection<'_>)],
    memo: &Value,
) -> Option<BTreeSet<Name>> {
    match &input.by {
        InputRule::FieldOf { input: from, path } => {
            let objects = if from.is_empty() { object } else { earlier(lists, from) };
            Some(match projections.iter().find(|(name, _)| name == from) {
                Some((_, fields)) => objects.iter().flat_map(|o| fields.names_at(o, path)).collect(),
                None => objects.iter().flat_map(|o| names::at(o, path)).collect(),
            })
        }
        InputRule::Memo { path } => {
            let name = path.split('.').try_fold(memo, |value, key| value.get(key)).and_then(Value::as_str);
            Some(name.into_iter().map(|name| Name { name: name.to_owned(), ..Name::default() }).collect())
        }
        _ => None,
    }
}

/// Returns the distinct objects with these names. With `live`, objects that are not cached or have another UID are read
/// from the API.
async fn look_up(
    caches: &Caches,
    gvr: &orlop_apimachinery::Gvr,
    names: &BTreeSet<Name>,
    live: bool,
) -> Result<Vec<Arc<Object>>, ApiError> {
    let shared = caches.resource(gvr);
    let mut found = BTreeMap::new();
    for name in names.iter().filter(|n| !n.name.is_empty()) {
        let mut object = shared.named(name);
        if live && !object.as_ref().is_some_and(|o| name.uid.is_empty() || name.uid == o.uid()) {
            let namespace = match caches.served().is_namespaced(gvr) {
                true if name.namespace.is_empty() => continue,
                true => &name.namespace,
                false => "",
            };
            object = caches.live(gvr, namespace).get_opt(&name.name).await?;
        }
        found.extend(object.map(|object| (object_key(&object), object)));
    }
    Ok(found.into_values().collect())
}

/// Appends the items. Returns `None` if the result would exceed `limit` bytes.
pub(crate) fn join(
    json: &mut Vec<u8>,
    items: impl Iterator<Item = impl AsRef<[u8]>>,
    limit: usize,
) -> Option<()> {
    for (i, item) in items.enumerate() {
        if i > 0 {
            json.push(b',');
        }
        let item = item.as_ref();
        if json.len().saturating_add(item.len()) > limit {
            return None;
        }
        json.extend_from_slice(item);
    }
    Some(())
}

fn cached(
    input: &Input,
    caches: &Caches,
    key: &Key,
    primary: Option<&orlop_apimachinery::Gvr>,
    object: Option<&Object>,
    lists: &[(&str, Vec<Arc<Object>>)],
) -> Vec<Arc<Object>> {
    let shared = caches.resource(&gvr_of(input));
    let selected = |path: &str, index: IndexKind| {
        let (Some(object), Some(primary)) = (object, primary) else { return Vec::new() };
        let selector = caches.resource(primary).selector(object, path);
        if index == IndexKind::Namespace {
            return shared.selected(object.namespace(), &selector);
        }
        let mut found = shared.by_index(&index, object.namespace());
        found.retain(|o| selector.matches(&o.meta().labels));
        found
    };
    match &input.by {
        InputRule::Owned {} => {
            object.map(|o| shared.by_index(&IndexKind::Controller, o.uid())).unwrap_or_default()
        }
        InputRule::Siblings {} => {
            let owner = object.and_then(Object::controller_ref).map(|r| r.uid.clone());
            let mut found =
                owner.map(|uid| shared.by_index(&IndexKind::Controller, &uid)).unwrap_or_default();
            found.retain(|o| object.is_some_and(|own| own.uid() != o.uid()));
            found
        }
        InputRule::OwnedByInput { input } => earlier(lists, input)
            .iter()
            .flat_map(|o| shared.by_index(&IndexKind::Controller, o.uid()))
            .collect(),
        InputRule::ControllersOf { input: from } => controllers(caches, &shared.gvr, earlier(lists, from)),
        InputRule::Orphans { path } => selected(path, IndexKind::Orphans),
        InputRule::Selected { path } => selected(path, IndexKind::Namespace),
        InputRule::Namespace {} => shared.by_index(&IndexKind::Namespace, &key.namespace),
        InputRule::SameName { namespace } => {
            let namespace = if namespace.is_empty() { &key.namespace } else { namespace.as_str() };
            shared.cache.get(namespace, &key.name).into_iter().collect()
        }
        InputRule::NamedIn { object } => shared.cache.get(&key.name, object).into_iter().collect(),
        InputRule::Label { key: label } => {
            shared.by_index(&IndexKind::Label(label.clone()), &format!("{}/{}", key.namespace, key.name))
        }
        InputRule::Referencing { path, input: from, of, namespaced } => {
            let names = match (from.as_str(), of.as_str()) {
                ("", "") => vec![Name {
                    namespace: key.namespace.to_string(),
                    name: key.name.to_string(),
                    uid: String::new(),
                }],
                ("", of) => object.map(|o| names::at(o, of)).unwrap_or_default(),
                (from, of) => earlier(lists, from).iter().flat_map(|o| names::at(o, of)).collect(),
            };
            shared.referencing(path, *namespaced, names)
        }
        InputRule::FieldIs { path, values, more_than } => {
            let index = IndexKind::field(path, false);
            let count: usize = values.iter().map(|v| shared.count(&index, v)).sum();
            if count <= *more_than {
                return Vec::new();
            }
            values.iter().flat_map(|v| shared.by_index(&index, v)).collect()
        }
        InputRule::All {} => shared.cache.list(),
        InputRule::FieldOf { .. }
        | InputRule::OwnedCounts { .. }
        | InputRule::Memo { .. }
        | InputRule::SelectedBy { .. }
        | InputRule::NamespaceContent {}
        | InputRule::Owners {}
        | InputRule::Dependents {}
        | InputRule::Scale { .. }
        | InputRule::ControllerScales { .. }
        | InputRule::AdapterMetrics { .. }
        | InputRule::Namesakes { .. } => Vec::new(),
    }
}

/// Returns the distinct controller owners of `objects` that belong to the resource.
fn controllers(caches: &Caches, gvr: &orlop_apimachinery::Gvr, objects: &[Arc<Object>]) -> Vec<Arc<Object>> {
    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    for object in objects {
        let Some(owner) = object.controller_ref() else { continue };
        let here = caches.locate(owner, object.namespace()).is_some_and(|(found, _)| found == *gvr);
        if here && seen.insert(owner.uid.clone()) {
            found.extend(caches.cached_owner(owner, object.namespace()));
        }
    }
    found
}

async fn special(
    input: &Input,
    caches: &Caches,
    object: Option<&Object>,
    name: &str,
    lists: &[(&str, Vec<Arc<Object>>)],
    answers: &Answers<'_>,
) -> Result<Vec<Value>, ApiError> {
    match &input.by {
        InputRule::NamespaceContent {} => content(caches, name).await,
        InputRule::Scale { path } => live::scale(caches, object, path).await,
        InputRule::Namesakes { of, input } => live::namesakes(caches, of, earlier(lists, input)).await,
        InputRule::ControllerScales { input, except } => {
            let known = except.iter().flat_map(|name| earlier(lists, name)).map(|o| o.uid()).collect();
            Ok(live::controller_scales(caches, earlier(lists, input), known).await)
        }
        InputRule::AdapterMetrics { path, input } => {
            let selector = live::text(answers, input, "scale.status.selector");
            Ok(adapters::metrics(caches, object, path, selector).await)
        }
        InputRule::Owners {} => match object {
            Some(object) => owners(caches, object).await,
            None => Ok(Vec::new()),
        },
        InputRule::Dependents {} => Ok(object.map(|object| dependents(caches, object)).unwrap_or_default()),
        _ => Ok(Vec::new()),
    }
}
