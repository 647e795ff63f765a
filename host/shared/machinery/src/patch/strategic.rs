//! Strategic merge patch, as in `k8s.io/apimachinery/pkg/util/strategicpatch`.
//!
//! Directives: `$patch: replace|delete|merge` in maps and list items, `$retainKeys`, `$deleteFromPrimitiveList/x`,
//! `$setElementOrder/x`.

use super::{PatchError, Work};
use crate::schema::{Node, Resolved, SchemaSet, Shape, StructType, TypeId};
use serde_json::{Map, Value};
use std::collections::{HashMap, HashSet};

const PATCH: &str = "$patch";
const RETAIN_KEYS: &str = "$retainKeys";
const DELETE_FROM: &str = "$deleteFromPrimitiveList/";
const SET_ORDER: &str = "$setElementOrder/";
/// Units of [`Work`] for each item of a list that is merged: its key is hashed and sorted several times.
const MERGE_COST: usize = 16;

type Object = Map<String, Value>;

/// The schema information available for a value.
#[derive(Clone, Copy)]
enum Place<'a> {
    Struct(&'a StructType),
    /// A map with arbitrary keys and values of one type.
    Map(&'a Node),
    Unknown,
}

struct Merger<'a> {
    set: &'a SchemaSet,
    work: Work,
}

pub(super) fn merge_root(
    set: &SchemaSet,
    id: TypeId,
    target: Value,
    patch: &Object,
) -> Result<Value, PatchError> {
    let place = set.get(id).map_or(Place::Unknown, Place::Struct);
    let original = if let Value::Object(members) = target { members } else { Map::new() };
    Merger { set, work: Work::default() }.merge_map(place, original, patch).map(Value::Object)
}

fn malformed<T>(message: String) -> Result<T, PatchError> {
    Err(PatchError::Malformed(message))
}

fn is_directive(key: &str) -> bool {
    key == PATCH || key == RETAIN_KEYS || key.starts_with(DELETE_FROM) || key.starts_with(SET_ORDER)
}

/// Strips directives and nulls from a patch value that has nothing to merge with.
fn plain(value: &Value) -> Value {
    match value {
        Value::Object(object) => {
            if object.get(PATCH).and_then(Value::as_str) == Some("delete") {
                return Value::Object(Map::new());
            }
            let entries = object.iter().filter(|(k, v)| !is_directive(k) && !v.is_null());
            Value::Object(entries.map(|(k, v)| (k.clone(), plain(v))).collect())
        }
        Value::Array(items) => {
            let deleted = |item: &&Value| item.get(PATCH).and_then(Value::as_str) == Some("delete");
            let marker =
                |item: &&Value| item.as_object().is_some_and(|o| o.len() == 1 && o.contains_key(PATCH));
            Value::Array(items.iter().filter(|i| !deleted(i) && !marker(i)).map(plain).collect())
        }
        other => other.clone(),
    }
}

impl<'a> Merger<'a> {
    fn place(&self, shape: &'a Shape) -> Place<'a> {
        match self.set.resolve(shape) {
            Resolved::Struct(_, one) => Place::Struct(one),
            Resolved::Shape(Shape::Map(node)) => Place::Map(node),
            Resolved::Shape(_) => Place::Unknown,
        }
    }

    fn child(place: Place<'a>, key: &str) -> Option<&'a Node> {
        match place {
            Place::Struct(one) => one.field(key).map(|f| &f.node),
            Place::Map(node) => Some(node),
            Place::Unknown => None,
        }
    }

    fn merge_map(
        &self,
        place: Place<'a>,
        mut original: Object,
        patch: &Object,
    ) -> Result<Object, PatchError> {
        match patch.get(PATCH) {
            None => {}
            Some(Value::String(directive)) if directive == "replace" => {
                let rest: Object =
                    patch.iter().filter(|(k, _)| *k != PATCH).map(|(k, v)| (k.clone(), v.clone())).collect();
                return Ok(plain(&Value::Object(rest)).as_object().cloned().unwrap_or_default());
            }
            Some(Value::String(directive)) if directive == "delete" => return Ok(Map::new()),
            Some(Value::String(directive)) if directive == "merge" => {}
            Some(other) => {
                return malformed(format!(
                    "unknown patch type: {} in map: {}",
                    text(other),
                    Value::from(patch.clone())
                ));
            }
        }
        if let Some(retain) = patch.get(RETAIN_KEYS) {
            let Some(keys) = retain.as_array() else {
                return malformed("invalid retainKeys patch format".to_owned());
            };
            self.work.add(original.len())?;
            let keys: HashSet<&str> = keys.iter().filter_map(Value::as_str).collect();
            let kept = |key: &str| keys.contains(key);
            if patch.iter().any(|(k, v)| !is_directive(k) && !v.is_null() && !kept(k)) {
                return malformed("patch doesn't match retainKeys list".to_owned());
            }
            original.retain(|key, _| kept(key));
        }
        self.merge_ordered_lists(place, &mut original, patch)?;
        for (key, change) in patch {
            let ordered =
                || patch.contains_key(&format!("{SET_ORDER}{key}")) && self.merges_lists(place, key);
            if is_directive(key) || (change.is_array() && original.contains_key(key) && ordered()) {
                continue;
            }
            if change.is_null() {
                original.remove(key);
                continue;
            }
            let Some(current) = original.get_mut(key) else {
                original.insert(key.clone(), plain(change));
                continue;
            };
            let node = Self::child(place, key);
            let replaces = node.is_some_and(|n| n.merge().patch_replace);
            *current = match (std::mem::take(current), change) {
                (Value::Object(before), Value::Object(change)) if !replaces => {
                    let place = node.map_or(Place::Unknown, |n| self.place(&n.shape));
                    Value::Object(self.merge_map(place, before, change)?)
                }
                (Value::Array(before), Value::Array(change))
                    if node.is_some_and(|n| n.merge().patch_merge) =>
                {
                    Value::Array(self.merge_list(node, before, change, None)?)
                }
                _ => plain(change),
            };
        }
        Ok(original)
    }

    fn merges_lists(&self, place: Place<'a>, key: &str) -> bool {
        Self::child(place, key).is_some_and(|n| n.merge().patch_merge)
    }

    /// Applies `$deleteFromPrimitiveList` and `$setElementOrder`, and merges the lists that they refer to.
    fn merge_ordered_lists(
        &self,
        place: Place<'a>,
        original: &mut Object,
        patch: &Object,
    ) -> Result<(), PatchError> {
        for (key, gone) in patch {
            let Some(field) = key.strip_prefix(DELETE_FROM) else { continue };
            let Some(gone) = gone.as_array() else {
                return malformed("invalid deleteFromPrimitiveList patch format".to_owned());
            };
            if let Some(items) = original.get_mut(field).and_then(Value::as_array_mut) {
                self.work.add(items.len() * MERGE_COST)?;
                let gone: HashSet<&Value> = gone.iter().collect();
                items.retain(|item| !gone.contains(item));
            }
        }
        for (key, order) in patch {
            let Some(field) = key.strip_prefix(SET_ORDER) else { continue };
            let Some(order) = order.as_array() else {
                return malformed("invalid setElementOrder patch format".to_owned());
            };
            if !self.merges_lists(place, field) || !original.get(field).is_some_and(Value::is_array) {
                continue;
            }
            let empty = Vec::new();
            let change = match patch.get(field) {
                Some(Value::Array(change)) => change,
                None => &empty,
                Some(_) => continue,
            };
            let Some(Value::Array(before)) = original.get_mut(field).map(std::mem::take) else { continue };
            let merged = self.merge_list(Self::child(place, field), before, change, Some(order))?;
            original.insert(field.to_owned(), Value::Array(merged));
        }
        Ok(())
    }

    fn merge_list(
        &self,
        node: Option<&'a Node>,
        original: Vec<Value>,
        patch: &[Value],
        order: Option<&[Value]>,
    ) -> Result<Vec<Value>, PatchError> {
        self.work.add(original.len() * MERGE_COST)?;
        let merge_key = node.and_then(|n| n.merge().merge_key.as_deref());
        let Some(merge_key) = merge_key else {
            let mut seen = HashSet::new();
            let merged = original.iter().chain(patch).filter(|item| seen.insert(*item)).cloned().collect();
            return Ok(arrange(merged, order.unwrap_or(patch), &original, |item| item.clone()));
        };
        let item_place = match node.map(|n| &n.shape) {
            Some(Shape::List(item)) => self.place(&item.shape),
            _ => Place::Unknown,
        };
        let key_of = |item: &Value| item.get(merge_key).cloned().unwrap_or(Value::Null);
        let server_order: Vec<Value> = original.iter().map(key_of).collect();
        let mut merged = original;
        let mut changes = Vec::new();
        let mut deleted = HashSet::new();
        let mut replace = false;
        for item in patch {
            let Some(object) = item.as_object() else {
                return malformed(format!("expected a map with merge key {merge_key}, got {item}"));
            };
            match object.get(PATCH).map(text).as_deref() {
                Some("replace") => {
                    replace = true;
                    if object.len() > 1 {
                        changes.push(object);
                    }
                }
                Some("delete") => {
                    let Some(key) = object.get(merge_key) else { return missing_key(item, merge_key) };
                    deleted.insert(key);
                }
                None | Some("merge") => changes.push(object),
                Some(other) => return malformed(format!("unknown patch type: {other} in map: {item}")),
            }
        }
        if replace {
            return Ok(changes.into_iter().map(|o| plain(&Value::Object(o.clone()))).collect());
        }
        merged.retain(|existing| existing.get(merge_key).is_none_or(|key| !deleted.contains(key)));
        // If several items have the same key, the first one is patched.
        let mut places: HashMap<Value, usize> =
            merged.iter().enumerate().rev().map(|(at, item)| (key_of(item), at)).collect();
        for change in &changes {
            let Some(key) = change.get(merge_key) else {
                return missing_key(&Value::Object((*change).clone()), merge_key);
            };
            match places.get(key).and_then(|at| merged.get_mut(*at)) {
                Some(item) => {
                    let before = item.as_object_mut().map(std::mem::take).unwrap_or_default();
                    *item = Value::Object(self.merge_map(item_place, before, change)?);
                }
                None => {
                    places.insert(key.clone(), merged.len());
                    merged.push(plain(&Value::Object((*change).clone())));
                }
            }
        }
        let wanted: Vec<Value> = match order {
            Some(order) => order.iter().map(key_of).collect(),
            None => changes.iter().filter_map(|c| c.get(merge_key).cloned()).collect(),
        };
        let known = first_indexes(&wanted);
        if order.is_some() && changes.iter().any(|c| c.get(merge_key).is_none_or(|k| !known.contains_key(k)))
        {
            return malformed(format!(
                "The order in patch list:\n{}\n doesn't match {SET_ORDER} list:\n{}\n",
                Value::from(patch.to_vec()),
                Value::from(order.unwrap_or_default().to_vec())
            ));
        }
        Ok(arrange(merged, &wanted, &server_order, key_of))
    }
}

fn missing_key<T>(item: &Value, merge_key: &str) -> Result<T, PatchError> {
    malformed(format!("map: {item} does not contain declared merge key: {merge_key}"))
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Orders the items that the patch names as in the patch, and inserts the others according to the live order.
fn arrange(
    merged: Vec<Value>,
    wanted: &[Value],
    live: &[Value],
    key_of: impl Fn(&Value) -> Value,
) -> Vec<Value> {
    let (wanted, live) = (first_indexes(wanted), first_indexes(live));
    let keyed = merged.into_iter().map(|item| (key_of(&item), item));
    let (mut named, mut others): (Vec<_>, Vec<_>) = keyed.partition(|(key, _)| wanted.contains_key(key));
    named.sort_by_key(|(key, _)| wanted.get(key));
    others.sort_by_key(|(key, _)| live.get(key));
    let mut result = Vec::with_capacity(named.len() + others.len());
    let mut others = others.into_iter().peekable();
    for (key, item) in named {
        let at = live.get(&key);
        while let Some((_, other)) =
            others.next_if(|(other, _)| live.get(other).zip(at).is_some_and(|(other, this)| other < this))
        {
            result.push(other);
        }
        result.push(item);
    }
    result.extend(others.map(|(_, item)| item));
    result
}

/// Maps each value to the index of its first occurrence.
fn first_indexes(values: &[Value]) -> HashMap<&Value, usize> {
    values.iter().enumerate().rev().map(|(at, value)| (value, at)).collect()
}
