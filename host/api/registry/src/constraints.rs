//! What holds of a struct wherever it stands, declared by type and field. What depends on its place, or on the object before, is
//! the concern of strategies.
//!
//! Source of the rules and the words: the answers of Kubernetes' API server.

mod devices;
mod network;
mod others;
mod pods;
mod volumes;

use crate::json::{items, text};
use crate::schemas;
use orlop_apimachinery::field::{Path, duplicate, invalid, not_supported, required, too_long};
use orlop_apimachinery::names;
use orlop_apimachinery::schema::{Resolved, Shape, TypeId};
use orlop_apimachinery::status::Cause;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

/// Types, some of their fields, and what holds of these; names are separated by blanks. With no field it holds of the struct, and
/// with `[]` behind a field of each of its items.
type Table = &'static [(&'static str, &'static str, &'static [Rule])];

const TABLES: [Table; 5] = [devices::TABLE, network::TABLE, others::TABLE, pods::TABLE, volumes::TABLE];

/// Of a field that is absent, all hold but `Required`.
enum Rule {
    /// It is there, and not empty.
    Required,
    /// A text of which the function has nothing to say.
    Format(fn(&str) -> Vec<String>),
    OneOf(&'static [&'static str]),
    NotNegative,
    Between(i64, i64),
    /// Bytes of a text.
    AtMost(usize),
    /// Items of a list differ: in this field, or without one as texts.
    Unique(Option<&'static str>),
    With(fn(&Value, &Path, &mut Vec<Cause>)),
}

const LABEL: Rule = Rule::Format(names::dns1123_label);
const SUBDOMAIN: Rule = Rule::Format(names::dns1123_subdomain);
const QUALIFIED: Rule = Rule::Format(names::qualified_name);
/// The name of a driver of volumes or devices.
const DRIVER: &[Rule] =
    &[Rule::Required, Rule::AtMost(63), Rule::Format(|name| names::dns1123_subdomain(&name.to_lowercase()))];

/// The answer of a [`Rule::Format`].
fn unless(holds: bool, why: &str) -> Vec<String> {
    if holds { Vec::new() } else { vec![why.to_owned()] }
}

/// The items of a list in a struct, with their paths.
fn each<'v>(of: &'v Value, list: &'v str, path: &'v Path) -> impl Iterator<Item = (&'v Value, Path)> {
    items(of, &[list]).iter().enumerate().map(move |(i, item)| (item, path.child(list).index(i)))
}

impl Rule {
    fn check(&self, value: &Value, path: &Path, errors: &mut Vec<Cause>) {
        let (said, number) = (value.as_str().unwrap_or_default(), value.as_i64().unwrap_or_default());
        match self {
            Self::Required
                if value.is_null() || value == "" || value.as_array().is_some_and(Vec::is_empty) =>
            {
                errors.push(required(path, ""))
            }
            _ if value.is_null() => {}
            Self::Format(rule) => errors.extend(rule(said).iter().map(|why| invalid(path, said, why))),
            Self::OneOf(known) if !known.contains(&said) => errors.push(not_supported(path, said, known)),
            Self::NotNegative if number < 0 => {
                errors.push(invalid(path, number, "must be greater than or equal to 0"))
            }
            Self::Between(least, most) if !(least..=most).contains(&&number) => {
                errors.push(invalid(path, number, &format!("must be between {least} and {most}, inclusive")));
            }
            Self::AtMost(most) if said.len() > *most => errors.push(too_long(path, *most)),
            Self::Unique(key) => {
                let mut seen = BTreeSet::new();
                let all = items(value, &[]).iter().map(|item| text(item, key.as_slice())).enumerate();
                for (i, twice) in all.filter(|(_, one)| !seen.insert(*one)) {
                    errors.push(duplicate(&key.iter().fold(path.index(i), |at, key| at.child(key)), twice));
                }
            }
            Self::With(check) => check(value, path, errors),
            _ => {}
        }
    }
}

/// The type of a name such as `apps.DeploymentStatus`; one of the core group needs no group.
fn type_of(name: &str) -> Option<TypeId> {
    schemas().by_name(&match name.split_once('.').unwrap_or(("core", name)) {
        ("meta", name) => format!("apimachinery.pkg.apis.meta.v1.{name}"),
        ("apiextensions", name) => format!("apiextensions-apiserver.pkg.apis.apiextensions.v1.{name}"),
        (group, name) => format!("api.{group}.v1.{name}"),
    })
}

type OfType = Vec<(Path, bool, &'static [Rule])>;

/// By type: field, whether its items are meant, rules.
static RULES: LazyLock<BTreeMap<TypeId, OfType>> = LazyLock::new(|| {
    let mut all = BTreeMap::<TypeId, OfType>::new();
    for (types, fields, rules) in TABLES.into_iter().flatten() {
        for id in types.split(' ').filter_map(type_of) {
            let fields = fields
                .split(' ')
                .map(|field| (Path::new(field.trim_end_matches("[]")), field.ends_with("[]"), *rules));
            all.entry(id).or_default().extend(fields);
        }
    }
    all
});

/// Adds what is wrong with an object to `errors`: not about fields of which these speak already, nor what was wrong with `old`, too.
pub fn check(id: TypeId, new: &Value, old: Option<&Value>, errors: &mut Vec<Cause>) {
    let found = |object| {
        let mut found = Vec::new();
        let counts = |part: &str| part != "metadata" && old.is_none_or(|old| old.get(part) != new.get(part));
        of_struct(id, object, &counts, &mut found);
        found
    };
    let mut more = found(new);
    if more.is_empty() {
        return;
    }
    let before: BTreeSet<_> =
        old.into_iter().flat_map(found).map(|fault| (fault.field, fault.message)).collect();
    let told: BTreeSet<&str> = errors.iter().map(|fault| fault.field.as_str()).collect();
    more.retain(|fault| {
        !told.contains(&*fault.field) && !before.contains(&(fault.field.clone(), fault.message.clone()))
    });
    errors.extend(more);
}

fn of_struct(id: TypeId, value: &Value, counts: &dyn Fn(&str) -> bool, errors: &mut Vec<Cause>) {
    let (Some(one), Some(fields)) = (schemas().get(id), value.as_object()) else { return };
    // The first rule that fails has said enough.
    let mut apply = |rules: &[Rule], value, path: &Path| {
        let before = errors.len();
        for rule in rules {
            if errors.len() == before {
                rule.check(value, path, errors);
            }
        }
    };
    for (path, of_items, rules) in RULES.get(&id).into_iter().flatten() {
        match path.as_str() {
            "" => apply(rules, value, path),
            list if *of_items => items(value, &[list])
                .iter()
                .enumerate()
                .for_each(|(i, item)| apply(rules, item, &path.index(i))),
            field => apply(rules, &value[field], path),
        }
    }
    for (name, value) in
        fields.iter().filter(|(name, value)| (value.is_object() || value.is_array()) && counts(name))
    {
        if let Some(field) = one.field(name) {
            below(&field.node.shape, value, &|| name.clone(), errors);
        }
    }
}

/// Paths grow on the way back, and only for faults.
fn below(shape: &Shape, value: &Value, step: &dyn Fn() -> String, errors: &mut Vec<Cause>) {
    let before = errors.len();
    match (schemas().resolve(shape), value) {
        (Resolved::Struct(id, _), _) => of_struct(id, value, &|_| true, errors),
        (Resolved::Shape(Shape::List(item)), Value::Array(items)) => {
            items
                .iter()
                .enumerate()
                .for_each(|(i, one)| below(&item.shape, one, &|| format!("[{i}]"), errors));
        }
        (Resolved::Shape(Shape::Map(item)), Value::Object(items)) => {
            items.iter().for_each(|(key, one)| below(&item.shape, one, &|| format!("[{key}]"), errors));
        }
        _ => {}
    }
    for fault in errors.iter_mut().skip(before) {
        let dot = if fault.field.is_empty() || fault.field.starts_with('[') { "" } else { "." };
        fault.field = format!("{}{dot}{}", step(), fault.field);
    }
}

#[cfg(test)]
mod tests;
