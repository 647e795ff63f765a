//! Declarative validation rules, by type and field, that apply wherever a struct occurs. Strategies handle the rules
//! that depend on a struct's position or on the old object.
//!
//! Source of the rules and messages: the responses of kube-apiserver.

mod devices;
mod network;
mod others;
mod pods;
mod volumes;

use crate::json::{items, text};
use crate::schemas;
use orlop_apimachinery::field::{Path, duplicate, invalid, not_supported, required, too_long, too_many};
use orlop_apimachinery::names;
use orlop_apimachinery::schema::{Resolved, Shape, TypeId};
use orlop_apimachinery::status::Cause;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

/// Rows of types, fields and the rules for those fields. Names are separated by spaces. An empty field list applies the
/// rules to the struct, and `[]` after a field applies them to each of its items.
type Table = &'static [(&'static str, &'static str, &'static [Rule])];

const TABLES: [Table; 5] = [devices::TABLE, network::TABLE, others::TABLE, pods::TABLE, volumes::TABLE];

/// A validation rule. An absent field satisfies every rule except `Required`.
enum Rule {
    /// The field must be present and non-empty.
    Required,
    /// The function must return no errors for the string.
    Format(fn(&str) -> Vec<String>),
    OneOf(&'static [&'static str]),
    NotNegative,
    Between(i64, i64),
    /// The maximum length of a string in bytes.
    AtMost(usize),
    /// List items must be unique by this field, or as strings if there is none.
    Unique(Option<&'static str>),
    /// Like `Unique`, but the error is reported for the item and not for its field.
    Set(&'static str),
    MaxItems(usize),
    With(fn(&Value, &Path, &mut Vec<Cause>)),
}

const LABEL: Rule = Rule::Format(names::dns1123_label);
const SUBDOMAIN: Rule = Rule::Format(names::dns1123_subdomain);
const QUALIFIED: Rule = Rule::Format(names::qualified_name);
/// The rules for the name of a volume or device driver.
const DRIVER: &[Rule] =
    &[Rule::Required, Rule::AtMost(63), Rule::Format(|name| names::dns1123_subdomain(&name.to_lowercase()))];

/// Builds the result of a [`Rule::Format`].
fn unless(holds: bool, reason: &str) -> Vec<String> {
    if holds { Vec::new() } else { vec![reason.to_owned()] }
}

/// The items of a list in a struct, with their paths.
fn each<'v>(of: &'v Value, list: &'v str, path: &'v Path) -> impl Iterator<Item = (&'v Value, Path)> {
    items(of, &[list]).iter().enumerate().map(move |(i, item)| (item, path.child(list).index(i)))
}

/// Returns the items of a list whose string at `key` occurred earlier, as indexes and strings.
fn repeated<'v>(list: &'v Value, key: Option<&'v str>) -> impl Iterator<Item = (usize, &'v str)> {
    let mut seen = BTreeSet::new();
    let all = items(list, &[]).iter().map(move |item| text(item, key.as_slice())).enumerate();
    all.filter(move |(_, one)| !seen.insert(*one))
}

impl Rule {
    /// Reports only the first rule that fails.
    fn check_all(rules: &[Self], value: &Value, path: &Path, errors: &mut Vec<Cause>) {
        let before = errors.len();
        for rule in rules {
            if errors.len() == before {
                rule.check(value, path, errors);
            }
        }
    }

    fn check(&self, value: &Value, path: &Path, errors: &mut Vec<Cause>) {
        let (said, number) = (value.as_str().unwrap_or_default(), value.as_i64().unwrap_or_default());
        match self {
            Self::Required
                if value.is_null() || value == "" || value.as_array().is_some_and(Vec::is_empty) =>
            {
                errors.push(required(path, ""))
            }
            _ if value.is_null() => {}
            Self::Format(rule) => errors.extend(rule(said).iter().map(|reason| invalid(path, said, reason))),
            Self::OneOf(known) if !known.contains(&said) => errors.push(not_supported(path, said, known)),
            Self::NotNegative if number < 0 => {
                errors.push(invalid(path, number, "must be greater than or equal to 0"))
            }
            Self::Between(minimum, maximum) if !(minimum..=maximum).contains(&&number) => {
                errors.push(invalid(
                    path,
                    number,
                    &format!("must be between {minimum} and {maximum}, inclusive"),
                ));
            }
            Self::AtMost(maximum) if said.len() > *maximum => errors.push(too_long(path, *maximum)),
            Self::Unique(key) => {
                for (i, twice) in repeated(value, *key) {
                    errors.push(duplicate(&key.iter().fold(path.index(i), |at, key| at.child(key)), twice));
                }
            }
            Self::Set(key) => {
                errors.extend(repeated(value, Some(key)).map(|(i, twice)| duplicate(&path.index(i), twice)))
            }
            Self::MaxItems(maximum) if items(value, &[]).len() > *maximum => {
                errors.push(too_many(path, items(value, &[]).len(), *maximum));
            }
            Self::With(check) => check(value, path, errors),
            _ => {}
        }
    }
}

/// Looks up a type such as `apps.DeploymentStatus`. Types of the core group have no prefix.
fn type_of(name: &str) -> Option<TypeId> {
    schemas().by_name(&match name.split_once('.').unwrap_or(("core", name)) {
        ("meta", name) => format!("apimachinery.pkg.apis.meta.v1.{name}"),
        ("apiextensions", name) => format!("apiextensions-apiserver.pkg.apis.apiextensions.v1.{name}"),
        (group, name) => format!("api.{group}.v1.{name}"),
    })
}

type OfType = Vec<(Path, bool, &'static [Rule])>;

/// For each type: the field, whether the rules apply to its items, and the rules.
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

/// Validates an object and appends to `errors`. Skips fields that already have an error, and errors that `old` also
/// had.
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
        old.into_iter().flat_map(found).map(|error| (error.field, error.message)).collect();
    let told: BTreeSet<&str> = errors.iter().map(|error| error.field.as_str()).collect();
    more.retain(|error| {
        !told.contains(&*error.field) && !before.contains(&(error.field.clone(), error.message.clone()))
    });
    errors.extend(more);
}

fn of_struct(id: TypeId, value: &Value, counts: &dyn Fn(&str) -> bool, errors: &mut Vec<Cause>) {
    let (Some(one), Some(fields)) = (schemas().get(id), value.as_object()) else { return };
    let mut apply = |rules: &[Rule], value, path: &Path| Rule::check_all(rules, value, path, errors);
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

/// Validates a nested value. Paths are built while returning, and only for errors.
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
    for error in errors.iter_mut().skip(before) {
        let dot = if error.field.is_empty() || error.field.starts_with('[') { "" } else { "." };
        error.field = format!("{}{dot}{}", step(), error.field);
    }
}

#[cfg(test)]
mod tests;
