//! The built-in functions that regorus lacks in the sandbox, or implements differently from OPA.

mod encoding;
mod glob;
mod pointer;
pub(crate) mod regex;
mod sprintf;
pub(crate) mod time;

use crate::json;
use ipnet::IpNet;
use regorus::unstable::BUILTINS;
use regorus::{Engine, Value};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;

/// Why a call has no value.
enum Failure {
    /// OPA rejects these arguments too, and the expression is undefined.
    Undefined,
    /// OPA might accept them, so the evaluation fails instead of missing a violation.
    Unsupported(anyhow::Error),
}

type Outcome<T = Value> = Result<T, Failure>;

/// The engine checks the number of arguments.
type Function = fn(&[Value]) -> Outcome;

const FUNCTIONS: &[(&str, u8, Function)] = &[
    ("all", 1, |args| Ok(items(&args[0])?.iter().all(|item| **item == Value::Bool(true)).into())),
    ("any", 1, |args| Ok(items(&args[0])?.contains(&&Value::Bool(true)).into())),
    ("cast_array", 1, |args| Ok(Vec::from_iter(items(&args[0])?.into_iter().cloned()).into())),
    ("cast_set", 1, |args| Ok(BTreeSet::from_iter(items(&args[0])?.into_iter().cloned()).into())),
    ("count", 1, count),
    ("glob.match", 3, glob::matches),
    ("json.filter", 2, pointer::filter),
    ("json.is_valid", 1, encoding::is_json),
    ("json.marshal", 1, encoding::marshal),
    ("json.remove", 2, pointer::remove),
    ("minus", 2, minus),
    ("net.cidr_contains", 2, cidr_contains),
    ("net.cidr_intersects", 2, cidr_intersects),
    ("net.cidr_is_valid", 1, |args| Ok(cidr(&args[0]).is_ok().into())),
    ("re_match", 2, regex::matches),
    ("regex.find_all_string_submatch_n", 3, regex::find_submatches),
    ("regex.find_n", 3, regex::find),
    ("regex.is_valid", 1, regex::is_valid),
    ("regex.match", 2, regex::matches),
    ("regex.replace", 3, regex::replace),
    ("regex.split", 2, regex::split),
    ("semver.compare", 2, encoding::compare_versions),
    ("semver.is_valid", 1, encoding::is_version),
    ("set_diff", 2, |args| Ok(defined(args[0].as_set())?.difference(defined(args[1].as_set())?).into())),
    ("sprintf", 2, sprintf::sprintf),
    ("time.clock", 1, time::clock),
    ("time.date", 1, time::date),
    ("time.now_ns", 0, time::now),
    ("time.parse_duration_ns", 1, time::parse_duration),
    ("time.parse_rfc3339_ns", 1, time::parse_rfc3339),
    ("time.weekday", 1, time::weekday),
    ("to_number", 1, to_number),
];

pub(crate) fn register(engine: &mut Engine) -> anyhow::Result<()> {
    for &(name, arity, function) in FUNCTIONS {
        let call = move |args: Vec<Value>| match function(&args) {
            Ok(value) => Ok(value),
            Err(Failure::Undefined) => Ok(Value::Undefined),
            Err(Failure::Unsupported(error)) => Err(error),
        };
        engine.add_extension(name.to_owned(), arity, Box::new(call))?;
    }
    Ok(())
}

/// The numbers of arguments that a built-in function accepts. regorus passes the result in an additional argument only
/// for the names that it knows.
pub(crate) fn arity(name: &str) -> Option<RangeInclusive<usize>> {
    if name == "print" {
        return Some(0..=usize::MAX);
    }
    // With cycles or shared vertices, OPA's result depends on its order of traversal.
    if name == "graph.reachable_paths" {
        return None;
    }
    if let Some(&(_, arity)) = BUILTINS.get(name) {
        return Some(arity.into()..=usize::from(arity) + 1);
    }
    FUNCTIONS.iter().find(|(known, ..)| *known == name).map(|&(_, arity, _)| arity.into()..=arity.into())
}

/// The argument of a function that must be a regular expression.
pub(crate) fn pattern_position(name: &str) -> Option<usize> {
    match name {
        "regex.is_valid" => None,
        "regex.replace" => Some(1),
        _ => (name == "re_match" || name.starts_with("regex.")).then_some(0),
    }
}

fn defined<T, E>(result: Result<T, E>) -> Outcome<T> {
    result.map_err(|_| Failure::Undefined)
}

fn string(value: &Value) -> Outcome<&str> {
    json::string(value).ok_or(Failure::Undefined)
}

fn items(value: &Value) -> Outcome<Vec<&Value>> {
    json::items(value).ok_or(Failure::Undefined)
}

/// regorus counts a string in UTF-16 code units.
fn count(args: &[Value]) -> Outcome {
    match &args[0] {
        Value::Array(items) => Ok(items.len().into()),
        Value::Set(items) => Ok(items.len().into()),
        Value::Object(fields) => Ok(fields.len().into()),
        other => Ok(string(other)?.chars().count().into()),
    }
}

/// The operator `-` by its name, which Konstraint's library uses.
fn minus(args: &[Value]) -> Outcome {
    match (&args[0], &args[1]) {
        (Value::Number(left), Value::Number(right)) => Ok(Value::Number(defined(left.sub(right))?)),
        (Value::Set(left), Value::Set(right)) => Ok(left.difference(right).into()),
        _ => Err(Failure::Undefined),
    }
}

/// regorus accepts only JSON's syntax, so `010` or `+5` would evade a comparison.
fn to_number(args: &[Value]) -> Outcome {
    let text = match &args[0] {
        Value::Null | Value::Bool(false) => "0",
        Value::Bool(true) => "1",
        number @ Value::Number(_) => return Ok(number.clone()),
        other => string(other)?,
    };

    if let Ok(integer) = text.parse::<i128>() {
        return Ok(integer.into());
    }
    text.parse::<f64>().ok().filter(|number| number.is_finite()).map(Value::from).ok_or(Failure::Undefined)
}

fn cidr(value: &Value) -> Outcome<IpNet> {
    defined(string(value)?.parse())
}

fn cidr_contains(args: &[Value]) -> Outcome {
    let inner = match string(&args[1])?.parse::<IpAddr>() {
        Ok(address) => address.to_canonical().into(),
        Err(_) => cidr(&args[1])?,
    };
    Ok(cidr(&args[0])?.contains(&inner).into())
}

fn cidr_intersects(args: &[Value]) -> Outcome {
    let first = cidr(&args[0])?;
    let second = cidr(&args[1])?;
    Ok((first.contains(&second) || second.contains(&first)).into())
}
