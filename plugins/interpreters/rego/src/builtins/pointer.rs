//! `json.filter` and `json.remove`. regorus does not read their paths as JSON pointers.

use super::{Failure, Outcome, defined, items};
use regorus::Value;
use std::collections::{BTreeMap, BTreeSet};

type Path = Vec<Value>;

pub(super) fn filter(args: &[Value]) -> Outcome {
    apply(args, true)
}

pub(super) fn remove(args: &[Value]) -> Outcome {
    apply(args, false)
}

fn apply(args: &[Value], keeps_paths: bool) -> Outcome {
    defined(args[0].as_object())?;
    let paths = items(&args[1])?.into_iter().map(parse).collect::<Outcome<Vec<_>>>()?;

    let paths: Vec<_> = paths.iter().map(Vec::as_slice).filter(|path| !path.is_empty()).collect();
    select(&args[0], &paths, keeps_paths).ok_or(Failure::Undefined)
}

fn parse(path: &Value) -> Outcome<Path> {
    match path {
        Value::String(text) if text.is_empty() => Ok(Path::new()),
        Value::String(text) => {
            let keys = text.trim_start_matches('/').split('/');
            Ok(keys.map(|key| key.replace("~1", "/").replace("~0", "~").into()).collect())
        }
        Value::Array(keys) => Ok(keys.iter().cloned().collect()),
        _ => Err(Failure::Undefined),
    }
}

/// Returns what remains of a value, given the rest of the paths that lead to it.
fn select(value: &Value, paths: &[&[Value]], keeps_paths: bool) -> Option<Value> {
    let child = |key: &Value, child: &Value| {
        let below: Vec<_> =
            paths.iter().filter_map(|path| path.strip_prefix(std::slice::from_ref(key))).collect();
        if below.is_empty() || below.iter().any(|path| path.is_empty()) {
            return (below.is_empty() != keeps_paths).then(|| child.clone());
        }
        select(child, &below, keeps_paths)
    };

    Some(match value {
        Value::Object(fields) => {
            let fields = fields.iter().filter_map(|(key, value)| Some((key.clone(), child(key, value)?)));
            fields.collect::<BTreeMap<_, _>>().into()
        }
        Value::Array(items) => items
            .iter()
            .enumerate()
            .filter_map(|(at, item)| child(&at.to_string().into(), item))
            .collect::<Vec<_>>()
            .into(),
        Value::Set(items) => {
            items.iter().filter_map(|item| child(item, item)).collect::<BTreeSet<_>>().into()
        }
        scalar => scalar.clone(),
    })
}
