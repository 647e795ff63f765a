//! Applies a handler's changes to the original object, and keeps the fields that the handler's type lacks.

use crate::{Result, bail};
use serde_json::Value;

/// `before` and `after` are the JSON of the handler's value. `path` is for the error.
pub(super) fn merge(original: &Value, before: &Value, after: &Value, path: &str) -> Result<Value> {
    match (original, before, after) {
        _ if before == after => Ok(original.clone()),
        (_, Value::Object(old), Value::Object(new)) => {
            let mut merged = original.as_object().cloned().unwrap_or_default();
            let keys = old.keys().chain(new.keys().filter(|key| !old.contains_key(*key)));
            for key in keys.filter(|key| before[key] != after[key]) {
                match merge(&original[key], &before[key], &after[key], &format!("{path}.{key}"))? {
                    Value::Null => merged.remove(key),
                    value => merged.insert(key.clone(), value),
                };
            }
            Ok(merged.into())
        }
        (Value::Array(original), Value::Array(before), Value::Array(after))
            if original.len() == before.len() =>
        {
            merge_items(original, before, after, path)
        }
        _ => Ok(without_nulls(after)),
    }
}

fn merge_items(original: &[Value], before: &[Value], after: &[Value], path: &str) -> Result<Value> {
    let Matching { sources, unmatched } = Matching::new(before, after);

    // An item that seems removed may instead have become a new one, or be confused with a twin that remains.
    for i in unmatched {
        let may_be_edited = sources.contains(&None) && has_hidden_fields(&original[i], &before[i]);
        let has_twin =
            sources.iter().flatten().any(|&j| before[i] == before[j] && original[i] != original[j]);
        if may_be_edited || has_twin {
            bail!("cannot tell which items of {path} were changed: declare the list as `Vec<Value>`");
        }
    }

    let merge_item = |(source, item): (Option<usize>, _)| match source {
        Some(i) => merge(&original[i], &before[i], item, &format!("{path}[]")),
        None => Ok(without_nulls(item)),
    };
    sources.into_iter().zip(after).map(merge_item).collect()
}

/// Pairs the items of two versions of a list: by content, then by `name`, then by position.
struct Matching {
    /// The old position of each new item.
    sources: Vec<Option<usize>>,
    /// The old positions without a new item.
    unmatched: Vec<usize>,
}

impl Matching {
    fn new(before: &[Value], after: &[Value]) -> Self {
        let mut matching = Self { sources: vec![None; after.len()], unmatched: (0..before.len()).collect() };
        let has_same_length = before.len() == after.len();
        let is_named = |i: usize| before[i]["name"].as_str().is_some_and(|name| !name.is_empty());

        matching.pair(|i, j| has_same_length && i == j && before[i] == after[j]);
        matching.pair(|i, j| before[i] == after[j]);
        matching.pair(|i, j| is_named(i) && before[i]["name"] == after[j]["name"]);

        let is_in_place =
            matching.sources.iter().enumerate().all(|(j, source)| source.is_none_or(|i| i == j));
        matching.pair(|i, j| has_same_length && is_in_place && i == j && !is_named(i));
        matching
    }

    fn pair(&mut self, is_same: impl Fn(usize, usize) -> bool) {
        for (j, source) in self.sources.iter_mut().enumerate().filter(|(_, source)| source.is_none()) {
            *source = self.unmatched.iter().position(|&i| is_same(i, j)).map(|at| self.unmatched.remove(at));
        }
    }
}

/// Whether the handler's view of a value lacks any of its fields.
fn has_hidden_fields(original: &Value, view: &Value) -> bool {
    match original {
        Value::Object(fields) => {
            fields.iter().any(|(key, value)| view.get(key).is_none_or(|seen| has_hidden_fields(value, seen)))
        }
        Value::Array(items) => items.iter().enumerate().any(|(i, item)| has_hidden_fields(item, &view[i])),
        _ => false,
    }
}

fn without_nulls(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let present = fields.iter().filter(|(_, value)| !value.is_null());
            present.map(|(key, value)| (key, without_nulls(value))).collect()
        }
        Value::Array(items) => items.iter().map(without_nulls).collect(),
        _ => value.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The Go SDK runs the same cases. One without `merged` must fail.
    #[test]
    fn hidden_fields_stay_with_their_items() {
        let cases: Vec<Value> = serde_json::from_str(include_str!("merge.json")).unwrap();
        for case in cases {
            let merged = merge(&case["original"], &case["before"], &case["after"], "");
            assert_eq!(merged.ok().as_ref(), case.get("merged"), "{}", case["title"]);
        }
    }
}
