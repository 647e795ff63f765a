//! Limits on the size and shape of an object. They are checked before defaulting and validation, whose cost they bound.
//!
//! An object that is already stored beyond a limit can be updated as long as it does not grow in that measure.

use crate::row::Resource;
use crate::{apiextensions, at};
use orlop_apimachinery::extent::Extent;
use orlop_apimachinery::field::{Path, forbidden, too_many};
use orlop_apimachinery::raw::RESERVED_KEY;
use orlop_apimachinery::status::Cause;
use serde_json::Value;
use std::collections::BTreeMap;

const MAX_BYTES: usize = 3 << 20;
const MAX_VALUES: usize = 250_000;
const MAX_OBJECTS: usize = 100_000;
/// JSON parsers stop at 128 levels. `managedFields`, lists, watch events and admission reviews all add levels.
const MAX_DEPTH: usize = 100;
/// Enough for the `managedFields` of an object of [`MAX_DEPTH`].
const MAX_MANAGED_DEPTH: usize = MAX_DEPTH + 5;

/// Lists in the metadata of any object.
const METADATA_LISTS: [(&str, usize); 2] = [("finalizers", 1000), ("managedFields", 2000)];

/// The lowest limit that [`max_items`] returns.
const MAX_SHORT_LIST: usize = 100;

/// The limit of a list with this name, wherever it is in a built-in type. Validation compares the items of these lists with
/// one another or with those of another list.
fn max_items(field: &str) -> Option<usize> {
    match field {
        "containers"
        | "initContainers"
        | "ephemeralContainers"
        | "volumeDevices"
        | "conditions"
        | "drivers" => Some(1000),
        "volumes" | "volumeMounts" => Some(10_000),
        "matchLabelKeys" | "mismatchLabelKeys" | "usages" => Some(MAX_SHORT_LIST),
        _ => None,
    }
}

/// Returns whether this extent alone exceeds the limits of an object.
pub(crate) const fn is_exceeded(extent: &Extent) -> bool {
    extent.bytes > MAX_BYTES || extent.values > MAX_VALUES || extent.objects > MAX_OBJECTS
}

/// A limit that an object exceeds.
struct Excess {
    amount: usize,
    error: Cause,
}

/// The worst excess of each limit, by the name of the limit.
type Excesses<'o> = BTreeMap<&'o str, Excess>;

/// Checks an object that is to replace `old`, and returns its approximate size in bytes.
///
/// # Errors
/// The limits that it exceeds.
pub fn check(row: &Resource, new: &Value, old: Option<&Value>) -> Result<usize, Vec<Cause>> {
    let (bytes, mut found) = excesses(row, new);
    if let Some(old) = old.filter(|_| !found.is_empty()) {
        let (_, before) = excesses(row, old);
        found.retain(|limit, excess| before.get(limit).is_none_or(|before| excess.amount > before.amount));
    }
    if found.is_empty() { Ok(bytes) } else { Err(found.into_values().map(|excess| excess.error).collect()) }
}

fn excesses<'o>(row: &Resource, object: &'o Value) -> (usize, Excesses<'o>) {
    let managed = at(object, &["metadata", "managedFields"]);
    let (extent, of_managed) =
        (Extent::excluding(object, managed), managed.map(Extent::of).unwrap_or_default());
    let mut found = Excesses::new();
    for (unit, amount, limit) in [
        ("bytes", extent.bytes, MAX_BYTES),
        ("JSON values", extent.values, MAX_VALUES),
        ("JSON objects", extent.objects, MAX_OBJECTS),
        ("levels of nesting", extent.depth, MAX_DEPTH),
        ("levels of nesting in metadata.managedFields", of_managed.depth, MAX_MANAGED_DEPTH),
    ] {
        if amount > limit {
            let reason = format!("the object has {amount} {unit}; the limit is {limit}");
            found.insert(unit, Excess { amount, error: forbidden(&Path::new("<root>"), &reason) });
        }
    }
    let amount = extent.reserved_keys + of_managed.reserved_keys;
    if amount > 0 {
        let reason = format!("the key {RESERVED_KEY:?} crashes some Rust clients and plugins; rename it");
        found.insert(RESERVED_KEY, Excess { amount, error: forbidden(&Path::new("<root>"), &reason) });
    }
    found.extend(excess_patterns(row, object).map(|excess| ("patterns", excess)));
    for (list, limit) in METADATA_LISTS {
        let amount = at(object, &["metadata", list]).and_then(Value::as_array).map_or(0, Vec::len);
        if amount > limit {
            found.insert(
                list,
                Excess { amount, error: too_many(&Path::new("metadata").child(list), amount, limit) },
            );
        }
    }
    // Field names have no fixed meaning in custom resources, or in the defaults inside a CRD.
    if extent.longest_array > MAX_SHORT_LIST && row.custom.is_none() && row.gvr.group != apiextensions::GROUP
    {
        long_lists(object, &mut Vec::new(), &mut found);
    }
    (extent.bytes + of_managed.bytes, found)
}

/// Limits the regular expressions in all CEL expressions of an object together. CRDs have their own limits.
fn excess_patterns(row: &Resource, object: &Value) -> Option<Excess> {
    let mebibytes = match &*row.gvr.group {
        "resource.k8s.io" => 4,
        "admissionregistration.k8s.io" => 64,
        _ => return None,
    };

    let mut sources = Vec::new();
    expressions(&object["spec"], &mut sources);
    expressions(&object["webhooks"], &mut sources);
    if sources.iter().copied().try_fold(mebibytes << 20, orlop_cel::charge_patterns).is_some() {
        return None;
    }

    let reason = format!(
        "the regular expressions in its CEL expressions need more than {mebibytes} MiB; use fewer of them, or smaller \
         repetition counts"
    );
    let amount = sources.iter().map(|source| source.len()).sum();
    Some(Excess { amount, error: forbidden(&Path::new("<root>"), &reason) })
}

fn expressions<'o>(value: &'o Value, found: &mut Vec<&'o str>) {
    for item in value.as_array().into_iter().flatten() {
        expressions(item, found);
    }
    for (name, field) in value.as_object().into_iter().flatten() {
        match name.as_str() {
            "expression" | "messageExpression" | "valueExpression" => found.extend(field.as_str()),
            _ => expressions(field, found),
        }
    }
}

enum Step<'o> {
    Field(&'o str),
    Index(usize),
}

fn long_lists<'o>(value: &'o Value, steps: &mut Vec<Step<'o>>, found: &mut Excesses<'o>) {
    match value {
        Value::Object(fields) => {
            for (name, field) in fields.iter().filter(|(name, _)| *name != "managedFields") {
                steps.push(Step::Field(name));
                let amount = field.as_array().map_or(0, Vec::len);
                if let Some(limit) = max_items(name).filter(|limit| amount > *limit)
                    && found.get(name.as_str()).is_none_or(|worst| amount > worst.amount)
                {
                    let path = steps.iter().fold(Path::root(), |path, step| match step {
                        Step::Field(name) => path.child(name),
                        Step::Index(index) => path.index(*index),
                    });
                    found.insert(name, Excess { amount, error: too_many(&path, amount, limit) });
                }
                long_lists(field, steps, found);
                steps.pop();
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                steps.push(Step::Index(index));
                long_lists(item, steps, found);
                steps.pop();
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn errors(new: &Value, old: Option<&Value>) -> Vec<String> {
        let errors =
            check(crate::find("apps", "v1", "deployments").unwrap(), new, old).err().unwrap_or_default();
        errors.iter().map(|error| format!("{}: {}", error.field, error.message)).collect()
    }

    fn with(list: &str, count: usize) -> Value {
        json!({"spec": {"template": {"spec": {list: vec![json!({}); count]}}}})
    }

    #[test]
    fn errors_name_the_limit() {
        assert_eq!(errors(&with("containers", 1000), None), [""; 0]);
        assert_eq!(errors(&with("tolerations", 70_000), None), [""; 0]);
        assert_eq!([100, 101].map(|count| errors(&with("usages", count), None).len()), [0, 1]);
        assert_eq!(
            errors(&with("containers", 1001), None),
            ["spec.template.spec.containers: Too many: 1001: must have at most 1000 items"]
        );
        assert_eq!(
            errors(&with("tolerations", 100_000), None),
            ["<root>: Forbidden: the object has 100004 JSON objects; the limit is 100000"]
        );
    }

    #[test]
    fn a_stored_object_beyond_a_limit_can_change_but_not_grow() {
        let stored = with("containers", 2000);
        assert!(errors(&stored, Some(&stored)).is_empty());
        assert!(errors(&with("containers", 1500), Some(&stored)).is_empty());
        assert_eq!(errors(&with("containers", 2001), Some(&stored)).len(), 1);
        assert_eq!(errors(&with("initContainers", 1500), Some(&stored)).len(), 1);
    }

    #[test]
    fn the_patterns_of_all_selectors_count_together() {
        let check = |pattern: &str, count| {
            let selector =
                json!({"cel": {"expression": format!("cel.bind(d, device.driver, d.matches('{pattern}'))")}});
            let claim = json!({"spec": {"devices": {"requests": [{"exactly": {"selectors": vec![selector; count]}}]}}});
            check(crate::find("resource.k8s.io", "v1", "resourceclaims").unwrap(), &claim, None)
        };
        assert!(check("^.*a100.*$", 256).is_ok());
        assert!(check("(a{50}){50}", 2).is_ok());
        assert!(check("(a{50}){50}", 32).unwrap_err()[0].message.contains("more than 4 MiB"));
    }
}
