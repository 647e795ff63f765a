//! Computes the difference between two objects as field sets.

use super::field_set::{FieldSet, PathElement};
use super::typed::{self, View, item_element};
use crate::schema::{SchemaSet, TypeId};
use serde_json::{Map, Value};
use std::cmp::Ordering;

/// The difference of two objects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// Fields that only the old object has.
    pub removed: FieldSet,
    /// Fields whose value changed.
    pub modified: FieldSet,
    /// Fields that only the new object has.
    pub added: FieldSet,
}

impl Comparison {
    /// Removes the paths that cannot be owned: exactly those in `exact`, and those in `reset` with their descendants.
    #[must_use]
    pub fn without(mut self, exact: &FieldSet, reset: Option<&FieldSet>) -> Self {
        for set in [&mut self.removed, &mut self.modified, &mut self.added] {
            set.subtract(exact, false);
            if let Some(reset) = reset {
                set.subtract(reset, true);
            }
        }
        self
    }
}

/// Compares two objects of one type, ignoring `metadata.managedFields`.
///
/// A field that Go encodes even when unset exists whenever its parent does, so it is never added or removed on its own.
#[must_use]
pub fn compare(set: &SchemaSet, id: TypeId, old: &Value, new: &Value) -> Comparison {
    differences(set, id, old, new)
}

/// Like [`compare`], for any representation of the result.
pub(super) fn differences<D: Differences>(set: &SchemaSet, id: TypeId, old: &Value, new: &Value) -> D {
    let empty = Map::new();
    let (old, new) = (old.as_object().unwrap_or(&empty), new.as_object().unwrap_or(&empty));
    fields(set, typed::root(set, id), Place::Root, Some(old), Some(new))
}

/// The position of a value in the object.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Root,
    /// The object's own metadata.
    Metadata,
    Other,
}

/// How the value at a path changed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    None,
    Removed,
    Modified,
    Added,
}

impl Change {
    fn of(old: Option<&Value>, new: Option<&Value>) -> Self {
        match (old, new) {
            (None, Some(_)) => Self::Added,
            (Some(_), None) => Self::Removed,
            (Some(old), Some(new)) if old != new => Self::Modified,
            _ => Self::None,
        }
    }
}

/// Collects the differences below one path.
pub(super) trait Differences: Default {
    /// Adds the result of comparing a child.
    fn put(&mut self, element: impl Fn() -> PathElement, found: (Change, Self));
}

impl Differences for Comparison {
    fn put(&mut self, element: impl Fn() -> PathElement, (change, below): (Change, Self)) {
        for (set, own, below) in [
            (&mut self.removed, Change::Removed, below.removed),
            (&mut self.modified, Change::Modified, below.modified),
            (&mut self.added, Change::Added, below.added),
        ] {
            if change == own || !below.is_empty() {
                set.put(element(), change == own, below);
            }
        }
    }
}

fn value<D: Differences>(
    set: &SchemaSet,
    view: View<'_>,
    place: Place,
    old: Option<&Value>,
    new: Option<&Value>,
) -> (Change, D) {
    if old == new {
        return (Change::None, D::default());
    }
    // Null is an empty container of either kind.
    let all =
        |is_kind: fn(&Value) -> bool| [old, new].into_iter().flatten().all(|v| v.is_null() || is_kind(v));
    let below = match view {
        View::Struct(_) | View::Map(_) if all(Value::is_object) => {
            fields(set, view, place, old.and_then(Value::as_object), new.and_then(Value::as_object))
        }
        View::Set | View::Keyed(..) if all(Value::is_array) => items(set, view, old, new),
        _ => return (Change::of(old, new), D::default()),
    };
    if is_empty(old) && is_empty(new) {
        return (Change::of(old, new), below);
    }
    // Adding or removing a container is itself a change.
    let own = if old.is_some() && new.is_some() { Change::None } else { Change::of(old, new) };
    (own, below)
}

type Members<'v> = Option<&'v Map<String, Value>>;

fn fields<D: Differences>(
    set: &SchemaSet,
    view: View<'_>,
    place: Place,
    old: Members<'_>,
    new: Members<'_>,
) -> D {
    let declared = match view {
        View::Struct(one) => Some(one),
        _ => None,
    };
    // Fields that Go always encodes are added and removed with their parent.
    let has = |key: &str| old.or(new).is_some_and(|members| members.contains_key(key));
    let unset = declared.filter(|_| old.is_none() || new.is_none()).into_iter().flat_map(|one| &one.fields);
    let unset = unset.filter(|field| field.unset().is_some() && !has(&field.name));
    let present = paired(old, new).filter(|(key, ..)| place != Place::Metadata || *key != "managedFields");
    let mut result = D::default();
    for (key, before, after) in present.chain(unset.map(|field| (&*field.name, None, None))) {
        let field = declared.and_then(|one| one.field(key));
        let [before, after] =
            [(old, before), (new, after)].map(|(of, value)| of.and(value.or_else(|| field?.unset())));
        let sample = before.filter(|value| !value.is_null()).or(after).unwrap_or(&Value::Null);
        let inner = typed::view(set, field.map(|field| &field.node).or_else(|| view.child(key)), sample);
        let place = if place == Place::Root && key == "metadata" { Place::Metadata } else { Place::Other };
        result.put(|| PathElement::field(key), value(set, inner, place, before, after));
    }
    result
}

/// Returns each key of two objects with its old and new value. Maps are sorted by key, so this needs no lookups.
fn paired<'v>(
    old: Members<'v>,
    new: Members<'v>,
) -> impl Iterator<Item = (&'v str, Option<&'v Value>, Option<&'v Value>)> {
    let [mut old, mut new] = [old, new].map(|members| members.into_iter().flatten().peekable());
    std::iter::from_fn(move || {
        let order = match (old.peek(), new.peek()) {
            (Some((a, _)), Some((b, _))) => a.cmp(b),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        let (before, after) = (old.next_if(|_| order.is_le()), new.next_if(|_| order.is_ge()));
        Some((before.or(after)?.0.as_str(), before.map(|(_, value)| value), after.map(|(_, value)| value)))
    })
}

fn items<D: Differences>(set: &SchemaSet, view: View<'_>, old: Option<&Value>, new: Option<&Value>) -> D {
    // Sorting brings the items with one key together, the old ones first. Several items may have the same key.
    let mut all: Vec<(PathElement, bool, &Value)> = Vec::new();
    for (is_new, list) in [(false, old), (true, new)] {
        let items = list.and_then(Value::as_array).into_iter().flatten();
        all.extend(items.map(|item| (item_element(set, view, item), is_new, item)));
    }
    all.sort_by(|a, b| a.0.cmp(&b.0));
    let mut result = D::default();
    for same in all.chunk_by(|a, b| a.0 == b.0) {
        let Some((element, ..)) = same.first() else { continue };
        let (before, after) = same.split_at(same.partition_point(|(_, is_new, _)| !is_new));
        let found = if before.len() > 1 || after.len() > 1 {
            let [before, after] = [before, after].map(|items| {
                (!items.is_empty()).then(|| items.iter().map(|item| item.2.clone()).collect::<Value>())
            });
            (Change::of(before.as_ref(), after.as_ref()), D::default())
        } else {
            let [before, after] = [before, after].map(|items| items.first().map(|item| item.2));
            let inner = match (view.item(), before.or(after)) {
                (Some(node), Some(item)) => typed::view(set, Some(node), item),
                _ => View::Leaf,
            };
            value(set, inner, Place::Other, before, after)
        };
        result.put(|| element.clone(), found);
    }
    result
}

fn is_empty(value: Option<&Value>) -> bool {
    match value {
        None | Some(Value::Null) => true,
        Some(Value::Object(object)) => object.is_empty(),
        Some(Value::Array(items)) => items.is_empty(),
        Some(_) => false,
    }
}
