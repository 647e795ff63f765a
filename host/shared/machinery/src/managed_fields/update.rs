//! Records a write other than an apply. Stored entries are edited in their encoded form, so the cost depends on the
//! size of the change and not on how many fields the managers own.

use super::compare::{Change, Differences, differences};
use super::{
    Comparison, Entry, FieldSet, MAX_UPDATE_MANAGERS, Managed, PathElement, STRIPPED, Writer, compare,
    set_entries, sort_key,
};
use crate::schema::{SchemaSet, TypeId};
use serde_json::{Map, Value, json};

/// The key that marks a path as a member if it also has members below it.
const SELF: &str = ".";

/// Records a create, update or non-apply patch by setting `metadata.managedFields` of `new`.
///
/// `live` is the stored object, or `None` for a create. `reset` holds the fields that callers of this endpoint cannot
/// own. The client's entries are used on the main endpoint, and those of `live` otherwise. Entries that cannot be
/// decoded are dropped, as upstream does.
pub fn track_update(
    set: &SchemaSet,
    id: TypeId,
    live: Option<&Value>,
    new: &mut Value,
    writer: &Writer<'_>,
    reset: Option<&FieldSet>,
) {
    let mut entries = take_entries(live, new, writer);
    if entries.is_empty() {
        // An existing object without managers is tracked again from its next apply.
        if live.is_none() {
            entries.extend(first_entry(set, id, new, writer, reset));
        }
        return set_entries(new, entries);
    }
    let Comparison { removed, modified, added } =
        compare(set, id, live.unwrap_or(&json!({})), new).without(&STRIPPED, reset);
    let taken = modified.join(added);
    let mut has_own = false;
    entries.retain_mut(|entry| {
        let [operation, _, identity @ ..] = sort_key(entry);
        let is_own = !has_own
            && operation == "Update"
            && identity == [writer.manager, writer.api_version, writer.subresource];
        has_own |= is_own;
        let Some(Value::Object(fields)) = entry.get_mut("fieldsV1") else { return false };
        let has_lost = subtract(fields, &removed, false);
        if is_own {
            extend(fields, &taken);
        } else {
            subtract(fields, &taken, false);
        }
        let owns_fields = !fields.is_empty();
        if is_own && (has_lost || !taken.is_empty()) {
            entry["time"] = writer.now.into();
        }
        owns_fields
    });
    if !has_own && !taken.is_empty() {
        entries.push(new_entry(writer, taken.to_value()));
    }
    let needs_merge = entries.len() > MAX_UPDATE_MANAGERS;
    set_entries(new, entries);
    if needs_merge {
        Managed::decode(new).unwrap_or_default().encode(new);
    }
}

fn new_entry(writer: &Writer<'_>, fields: Value) -> Value {
    let own = Entry {
        manager: writer.manager.to_owned(),
        applies: false,
        api_version: writer.api_version.to_owned(),
        subresource: writer.subresource.to_owned(),
        time: writer.now.to_owned(),
        fields: FieldSet::default(),
    };
    let mut own = own.to_value();
    own["fieldsV1"] = fields;
    own
}

/// The added and modified paths as `fieldsV1`. For a new object, these are all its paths, so no [`FieldSet`] is built first.
#[derive(Default)]
struct Encoded(Map<String, Value>);

impl Differences for Encoded {
    fn put(&mut self, element: impl Fn() -> PathElement, (change, Self(mut below)): (Change, Self)) {
        if mark(&mut below, matches!(change, Change::Added | Change::Modified)) {
            self.0.insert(element().text(), below.into());
        }
    }
}

/// Returns the entry of the manager that creates an object, unless it owns nothing.
fn first_entry(
    set: &SchemaSet,
    id: TypeId,
    new: &Value,
    writer: &Writer<'_>,
    reset: Option<&FieldSet>,
) -> Option<Value> {
    let Encoded(mut fields) = differences(set, id, &json!({}), new);
    subtract(&mut fields, &STRIPPED, false);
    if let Some(reset) = reset {
        subtract(&mut fields, reset, true);
    }
    (!fields.is_empty()).then(|| new_entry(writer, fields.into()))
}

/// Returns the entries from which the write starts. A client's own entries are checked and made canonical.
fn take_entries(live: Option<&Value>, new: &mut Value, writer: &Writer<'_>) -> Vec<Value> {
    let stored = live.and_then(|live| live["metadata"]["managedFields"].as_array());
    let is_valid = |entry: &Value| matches!(entry["operation"].as_str(), Some("Apply" | "Update"));
    let stored = stored.filter(|entries| entries.iter().all(is_valid));
    match new.get_mut("metadata").and_then(|metadata| metadata.get_mut("managedFields")) {
        Some(Value::Array(sent)) if Some(&*sent) == stored => return std::mem::take(sent),
        Some(Value::Array(sent)) if writer.subresource.is_empty() => {
            // This value clears all entries.
            if *sent == [json!({})] {
                return Vec::new();
            }
            if let Some(sent) = Managed::decode(new).ok().filter(|sent| !sent.entries.is_empty()) {
                return sent.entries.iter().map(Entry::to_value).collect();
            }
        }
        _ => {}
    }
    stored.cloned().unwrap_or_default()
}

/// Removes paths from an encoded set, with their descendants if `deep` is set. Returns whether it had any of them.
fn subtract(fields: &mut Map<String, Value>, gone: &FieldSet, deep: bool) -> bool {
    let mut has_lost = false;
    // Returns whether anything is left of the branch.
    let mut cut = |own: &mut Value, is_gone: bool, below: &FieldSet| {
        let Value::Object(own) = own else { return false };
        if is_gone && deep {
            has_lost = true;
            return false;
        }
        let was_member = unmark(own);
        has_lost |= subtract(own, below, deep) || was_member && is_gone;
        mark(own, was_member && !is_gone)
    };
    // Walks the smaller side: one large change is subtracted from the sets of many managers.
    if fields.len() < gone.len() {
        fields.retain(|key, own| gone.branch(key).is_none_or(|(is_gone, below)| cut(own, is_gone, below)));
    } else {
        for (element, is_gone, below) in gone.iter() {
            let key = element.text();
            if fields.get_mut(&key).is_some_and(|own| !cut(own, is_gone, below)) {
                fields.remove(&key);
            }
        }
    }
    has_lost
}

/// Adds paths to an encoded set.
fn extend(fields: &mut Map<String, Value>, more: &FieldSet) {
    for (element, is_member, below) in more.iter() {
        let slot = fields.entry(element.text()).or_insert(Value::Null);
        let (was_member, mut own) = match slot.take() {
            Value::Object(mut own) => (unmark(&mut own), own),
            _ => (false, Map::new()),
        };
        extend(&mut own, below);
        mark(&mut own, was_member || is_member);
        *slot = own.into();
    }
}

/// Leaves only the paths below a branch, and returns whether its own path is a member.
fn unmark(branch: &mut Map<String, Value>) -> bool {
    branch.is_empty() || branch.remove(SELF).is_some()
}

/// Reverses [`unmark`]. Returns whether the branch has any path.
fn mark(branch: &mut Map<String, Value>, is_member: bool) -> bool {
    if is_member && !branch.is_empty() {
        branch.insert(SELF.to_owned(), Map::new().into());
    }
    is_member || !branch.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn field_set() -> impl Strategy<Value = FieldSet> {
        let elements = vec![
            PathElement::field("a"),
            PathElement::field("."),
            PathElement::Key(r#"{"name":"a:b"}"#.into()),
            PathElement::value(&json!(1)),
        ];
        vec(vec(proptest::sample::select(elements), 1..4), 0..12).prop_map(|paths| {
            let mut set = FieldSet::default();
            paths.iter().for_each(|path| set.insert(path));
            set
        })
    }

    proptest! {
        #[test]
        fn editing_an_encoded_set_equals_editing_the_decoded_one(own in field_set(), other in field_set()) {
            let (mut less, mut more) = (own.to_value(), own.to_value());
            let has_lost = subtract(less.as_object_mut().unwrap(), &other, false);
            prop_assert_eq!(has_lost, !own.intersection(&other).is_empty());
            prop_assert_eq!(less, own.difference(&other).to_value());
            let mut pruned = own.to_value();
            subtract(pruned.as_object_mut().unwrap(), &other, true);
            prop_assert_eq!(pruned, own.recursive_difference(&other).to_value());
            extend(more.as_object_mut().unwrap(), &other);
            prop_assert_eq!(more, own.union(&other).to_value());
        }
    }
}
