//! Keeps a shadow's mutations, so that its validating phase sees its own changes.
//!
//! The object that reaches validation has the active revision's changes. Wherever the two revisions differed, the
//! candidate's value is substituted.

use super::wire;
use serde_json::Value;
use std::collections::VecDeque;

/// The maximum number of requests between their two phases. Those that are denied in between never return, and age out.
const MAX_ENTRIES: usize = 1024;
const MAX_BYTES: usize = 32 << 20;

/// How the candidate's mutating phase ended, compared with the active revision's.
pub(super) enum Mutation {
    Same,
    Denied,
    Differs { active: Value, candidate: Value },
}

struct Entry {
    revision: u64,
    uid: String,
    mutation: Mutation,
    bytes: usize,
}

#[derive(Default)]
pub(super) struct Mutations {
    entries: VecDeque<Entry>,
    bytes: usize,
}

impl Mutations {
    pub(super) fn put(&mut self, revision: u64, uid: &str, mutation: Mutation) {
        let bytes = match &mutation {
            Mutation::Differs { active, candidate } => wire::weigh(active) + wire::weigh(candidate),
            Mutation::Same | Mutation::Denied => 0,
        };
        self.bytes += bytes;
        self.entries.push_back(Entry { revision, uid: uid.to_owned(), mutation, bytes });
        while (self.entries.len() > MAX_ENTRIES || self.bytes > MAX_BYTES)
            && let Some(oldest) = self.entries.pop_front()
        {
            self.bytes -= oldest.bytes;
        }
    }

    /// `None` if the mutating phase of this request was not compared, or has aged out.
    pub(super) fn take(&mut self, revision: u64, uid: &str) -> Option<Mutation> {
        let at = self.entries.iter().rposition(|entry| entry.revision == revision && entry.uid == uid)?;
        let entry = self.entries.remove(at)?;
        self.bytes -= entry.bytes;
        Some(entry.mutation)
    }
}

/// Changes `object`, which descends from `active`, as if it descended from `candidate`.
pub(super) fn rebase(object: &mut Value, active: &Value, candidate: &Value) {
    if active == candidate {
        return;
    }
    match (&mut *object, candidate) {
        (Value::Object(fields), Value::Object(wanted)) if active.is_object() || active.is_null() => {
            fields.retain(|key, _| wanted.contains_key(key) || active.get(key).is_none());
            for (key, value) in wanted.iter().filter(|(key, value)| active.get(key) != Some(value)) {
                rebase(fields.entry(key).or_insert(Value::Null), &active[key], value);
            }
        }
        (Value::Array(items), Value::Array(wanted)) if active.is_array() || active.is_null() => {
            let before = active.as_array().map_or(&[][..], Vec::as_slice);
            // Later plugins may have changed items and appended others.
            let appended = items.split_off(before.len().min(items.len()));
            items.truncate(wanted.len());
            for (at, value) in wanted.iter().enumerate() {
                match items.get_mut(at) {
                    Some(item) => rebase(item, &active[at], value),
                    None => items.push(value.clone()),
                }
            }
            items.extend(appended);
        }
        _ => object.clone_from(candidate),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_candidates_changes_replace_the_active_ones_and_later_changes_stay() {
        let active = json!({ "labels": { "old": "x" }, "containers": [{ "name": "app" }, { "name": "v1" }] });
        let candidate =
            json!({ "labels": { "new": "y" }, "containers": [{ "name": "app" }, { "name": "v2" }] });
        let mut object = json!({
            "labels": { "old": "x", "later": "z" },
            "containers": [{ "name": "app", "mounts": 1 }, { "name": "v1" }, { "name": "later" }],
            "status": {},
        });
        rebase(&mut object, &active, &candidate);
        let expected = json!({
            "labels": { "new": "y", "later": "z" },
            "containers": [{ "name": "app", "mounts": 1 }, { "name": "v2" }, { "name": "later" }],
            "status": {},
        });
        assert_eq!(object, expected);
    }

    #[test]
    fn requests_that_never_reach_validation_age_out() {
        let mut mutations = Mutations::default();
        (0..=MAX_ENTRIES).for_each(|uid| mutations.put(1, &uid.to_string(), Mutation::Same));
        assert!(mutations.take(1, "0").is_none() && mutations.take(2, "1").is_none());
        assert!(mutations.take(1, "1").is_some() && mutations.take(1, "1").is_none());
    }
}
