//! Arithmetic, comparison, membership and index operators.

use super::{Args, Function, Outcome};
use crate::cost::CostModel;
use crate::declared::ListKind;
use crate::eval::Failure;
use crate::value::{List, Map, Opaque, Value, whole};
use jiff::{SignedDuration, Timestamp};
use serde_json::Value as Json;
use std::cmp::Ordering;
use std::sync::Arc;

const ORDERED: &[&str] = &[
    "(bool, bool) -> bool",
    "(int, int) -> bool",
    "(int, double) -> bool",
    "(int, uint) -> bool",
    "(uint, uint) -> bool",
    "(uint, double) -> bool",
    "(uint, int) -> bool",
    "(double, double) -> bool",
    "(double, int) -> bool",
    "(double, uint) -> bool",
    "(string, string) -> bool",
    "(bytes, bytes) -> bool",
    "(timestamp, timestamp) -> bool",
    "(duration, duration) -> bool",
];
const NUMBERS: &[&str] = &["(int, int) -> int", "(uint, uint) -> uint", "(double, double) -> double"];

pub(super) const ALL: &[Function] = &[
    Function::new("_==_", CostModel::Compare, &["(A, A) -> bool"], |a| {
        pair(a, |a, b| equal(a, b).map(Value::Bool))
    }),
    Function::new("_!=_", CostModel::Compare, &["(A, A) -> bool"], |a| {
        pair(a, |a, b| equal(a, b).map(|is| Value::Bool(!is)))
    }),
    Function::new("_<_", CostModel::Compare, ORDERED, |a| ordered(a, Ordering::is_lt)),
    Function::new("_<=_", CostModel::Compare, ORDERED, |a| ordered(a, Ordering::is_le)),
    Function::new("_>_", CostModel::Compare, ORDERED, |a| ordered(a, Ordering::is_gt)),
    Function::new("_>=_", CostModel::Compare, ORDERED, |a| ordered(a, Ordering::is_ge)),
    Function::new("!_", CostModel::One, &["(bool) -> bool"], |args| match args.values {
        [Value::Bool(is)] => Ok(Value::Bool(!is)),
        _ => Err(Failure::no_overload()),
    }),
    Function::new("-_", CostModel::One, &["(int) -> int", "(double) -> double"], |args| match args.values {
        [Value::Int(number)] => int(number.checked_neg()),
        [Value::Double(number)] => Ok(Value::Double(-number)),
        _ => Err(Failure::no_overload()),
    }),
    Function::new(
        "_+_",
        CostModel::Join,
        &[
            "(int, int) -> int",
            "(uint, uint) -> uint",
            "(double, double) -> double",
            "(string, string) -> string",
            "(bytes, bytes) -> bytes",
            "(list(A), list(A)) -> list(A)",
            "(duration, duration) -> duration",
            "(duration, timestamp) -> timestamp",
            "(timestamp, duration) -> timestamp",
        ],
        |args| pair(args, |a, b| add(args, a, b)),
    ),
    Function::new(
        "_-_",
        CostModel::One,
        &[
            "(int, int) -> int",
            "(uint, uint) -> uint",
            "(double, double) -> double",
            "(duration, duration) -> duration",
            "(timestamp, duration) -> timestamp",
            "(timestamp, timestamp) -> duration",
        ],
        |args| pair(args, subtract),
    ),
    Function::new("_*_", CostModel::One, NUMBERS, |args| match args.values {
        [Value::Int(a), Value::Int(b)] => int(a.checked_mul(*b)),
        [Value::Uint(a), Value::Uint(b)] => uint(a.checked_mul(*b)),
        [Value::Double(a), Value::Double(b)] => Ok(Value::Double(a * b)),
        _ => Err(Failure::no_overload()),
    }),
    Function::new("_/_", CostModel::One, NUMBERS, |args| match args.values {
        [Value::Int(_), Value::Int(0)] | [Value::Uint(_), Value::Uint(0)] => {
            Err(Failure::new("division by zero"))
        }
        [Value::Int(a), Value::Int(b)] => int(a.checked_div(*b)),
        [Value::Uint(a), Value::Uint(b)] => uint(a.checked_div(*b)),
        [Value::Double(a), Value::Double(b)] => Ok(Value::Double(a / b)),
        _ => Err(Failure::no_overload()),
    }),
    Function::new("_%_", CostModel::One, &["(int, int) -> int", "(uint, uint) -> uint"], |args| {
        match args.values {
            [Value::Int(_), Value::Int(0)] | [Value::Uint(_), Value::Uint(0)] => {
                Err(Failure::new("modulus by zero"))
            }
            [Value::Int(a), Value::Int(b)] => int(a.checked_rem(*b)),
            [Value::Uint(a), Value::Uint(b)] => uint(a.checked_rem(*b)),
            _ => Err(Failure::no_overload()),
        }
    }),
    Function::new("@in", CostModel::Contains, &["(A, list(A)) -> bool", "(A, map(A, B)) -> bool"], |args| {
        pair(args, |item, range| match range {
            Value::List(list) => contains(list, item).map(Value::Bool),
            Value::Map(map) => Ok(Value::Bool(map.get(item).is_some())),
            _ => Err(Failure::no_overload()),
        })
    }),
    Function::new(
        "_[_]",
        CostModel::One,
        &[
            "(list(A), int) -> A",
            "(map(A, B), A) -> B",
            "(optional(list(A)), int) -> optional(A)",
            "(optional(map(A, B)), A) -> optional(B)",
        ],
        |args| {
            pair(args, |of, index| match of {
                Value::Optional(_) => optional_index(of, index),
                _ => at(of, index)?.ok_or_else(|| missing(of, index)),
            })
        },
    ),
    Function::new(
        "_[?_]",
        CostModel::One,
        &[
            "(list(A), int) -> optional(A)",
            "(optional(list(A)), int) -> optional(A)",
            "(map(A, B), A) -> optional(B)",
            "(optional(map(A, B)), A) -> optional(B)",
        ],
        |args| pair(args, optional_index),
    ),
];

fn pair<'a>(args: &Args<'_, 'a>, of: impl FnOnce(&Value<'a>, &Value<'a>) -> Outcome<'a>) -> Outcome<'a> {
    match args.values {
        [a, b] => of(a, b),
        _ => Err(Failure::no_overload()),
    }
}

pub(super) fn int<'a>(number: Option<i64>) -> Outcome<'a> {
    number.map(Value::Int).ok_or_else(|| Failure::new("integer overflow"))
}

fn uint<'a>(number: Option<u64>) -> Outcome<'a> {
    number.map(Value::Uint).ok_or_else(|| Failure::new("unsigned integer overflow"))
}

fn duration<'a>(nanos: Option<i64>) -> Outcome<'a> {
    nanos.map(Value::Duration).ok_or_else(|| Failure::new("duration overflow"))
}

/// Checks that a timestamp is within CEL's range, the years 1 to 9999.
pub(super) fn timestamp<'a>(timestamp: Option<Timestamp>) -> Outcome<'a> {
    let known = timestamp.filter(|timestamp| timestamp.as_second() >= -62_135_596_800);
    known.map(Value::Timestamp).ok_or_else(|| Failure::new("timestamp overflow"))
}

pub(super) fn add<'a>(args: &Args<'_, 'a>, a: &Value<'a>, b: &Value<'a>) -> Outcome<'a> {
    match (a, b) {
        (Value::Int(a), Value::Int(b)) => int(a.checked_add(*b)),
        (Value::Uint(a), Value::Uint(b)) => uint(a.checked_add(*b)),
        (Value::Double(a), Value::Double(b)) => Ok(Value::Double(a + b)),
        (Value::String(a), Value::String(b)) => Ok(Value::text([&**a, &**b].concat())),
        (Value::Bytes(a), Value::Bytes(b)) => Ok(Value::Bytes([&**a, &**b].concat().into())),
        (Value::List(a), Value::List(b)) => {
            args.charge((a.len() + b.len()) as u64 / 10)?;
            joined(a, b)
        }
        (Value::Duration(a), Value::Duration(b)) => duration(a.checked_add(*b)),
        (Value::Duration(by), Value::Timestamp(at)) | (Value::Timestamp(at), Value::Duration(by)) => {
            timestamp(at.checked_add(SignedDuration::from_nanos(*by)).ok())
        }
        _ => Err(Failure::no_overload()),
    }
}

fn subtract<'a>(a: &Value<'a>, b: &Value<'a>) -> Outcome<'a> {
    match (a, b) {
        (Value::Int(a), Value::Int(b)) => int(a.checked_sub(*b)),
        (Value::Uint(a), Value::Uint(b)) => uint(a.checked_sub(*b)),
        (Value::Double(a), Value::Double(b)) => Ok(Value::Double(a - b)),
        (Value::Duration(a), Value::Duration(b)) => duration(a.checked_sub(*b)),
        (Value::Timestamp(at), Value::Duration(by)) => {
            timestamp(at.checked_sub(SignedDuration::from_nanos(*by)).ok())
        }
        (Value::Timestamp(a), Value::Timestamp(b)) => {
            duration(i64::try_from(a.duration_since(*b).as_nanos()).ok())
        }
        _ => Err(Failure::no_overload()),
    }
}

/// Concatenates two lists according to the first one's list type: a set gains only new items, and a map list replaces
/// items with the same keys.
fn joined<'a>(a: &List<'a>, b: &List<'a>) -> Outcome<'a> {
    let mut items = a.to_vec()?;
    for item in b.iter() {
        let item = item?;
        let mut same = None;
        if *a.kind() != ListKind::Atomic {
            for (at, known) in items.iter().enumerate() {
                if is_same(a.kind(), known, &item)? {
                    same = Some(at);
                    break;
                }
            }
        }
        match same.and_then(|at| items.get_mut(at)) {
            Some(place) => *place = item,
            None => items.push(item),
        }
    }
    Ok(Value::list(items))
}

/// Returns whether two items of a set or map list have the same identity.
fn is_same(kind: &ListKind, a: &Value<'_>, b: &Value<'_>) -> Result<bool, Failure> {
    let (ListKind::Map(keys), Value::Map(a), Value::Map(b)) = (kind, a, b) else { return equal(a, b) };
    for key in keys {
        let key = Value::text(crate::names::escape(key).unwrap_or_else(|| key.clone()));
        let is_equal = match (a.get(&key).transpose()?, b.get(&key).transpose()?) {
            (Some(a), Some(b)) => equal(&a, &b)?,
            (None, None) => true,
            _ => false,
        };
        if !is_equal {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Looks up an item or a field. As in cel-go, a scalar or `null` simply has none, so `null.?x` is not an error.
pub(crate) fn at<'a>(of: &Value<'a>, index: &Value<'a>) -> Result<Option<Value<'a>>, Failure> {
    match of {
        Value::List(list) => {
            let unsupported = |what: String| Failure::new(format!("unsupported index {what} in list"));
            let index = match index {
                Value::Int(index) => i128::from(*index),
                Value::Uint(index) => i128::from(*index),
                Value::Double(index) => whole(*index).ok_or_else(|| unsupported(format!("value {index}")))?,
                other => return Err(unsupported(format!("type '{}'", other.type_name()))),
            };
            usize::try_from(index).ok().and_then(|index| list.get(index)).transpose()
        }
        Value::Map(map) => map.index(index).transpose(),
        _ => Ok(None),
    }
}

fn missing(of: &Value<'_>, index: &Value<'_>) -> Failure {
    let what = if matches!(of, Value::List(_)) { "index out of bounds" } else { "no such key" };
    Failure::new(format!("{what}: {}", super::template::plain(index)))
}

fn optional_index<'a>(of: &Value<'a>, index: &Value<'a>) -> Outcome<'a> {
    let found = match of {
        Value::Optional(None) => None,
        Value::Optional(Some(inner)) => at(inner, index)?,
        other => at(other, index)?,
    };
    Ok(Value::Optional(found.map(Arc::new)))
}

fn ordered<'a>(args: &Args<'_, 'a>, is: fn(Ordering) -> bool) -> Outcome<'a> {
    pair(args, |a, b| compare(a, b).map(|order| Value::Bool(is(order))))
}

/// Converts a number to a form that can be compared across numeric types.
fn number(value: &Value<'_>) -> Option<Result<i128, f64>> {
    match value {
        Value::Int(number) => Some(Ok(i128::from(*number))),
        Value::Uint(number) => Some(Ok(i128::from(*number))),
        Value::Double(number) => Some(whole(*number).ok_or(*number)),
        _ => None,
    }
}

#[expect(clippy::cast_precision_loss, reason = "the other operand is a float with the same precision")]
fn numbers(a: Result<i128, f64>, b: Result<i128, f64>) -> Option<Ordering> {
    match (a, b) {
        (Ok(a), Ok(b)) => Some(a.cmp(&b)),
        (a, b) => a.map_or_else(|f| f, |n| n as f64).partial_cmp(&b.map_or_else(|f| f, |n| n as f64)),
    }
}

/// Orders two values.
///
/// # Errors
/// Fails if the values are not comparable.
pub(crate) fn compare(a: &Value<'_>, b: &Value<'_>) -> Result<Ordering, Failure> {
    if let (Some(a), Some(b)) = (number(a), number(b)) {
        return numbers(a, b).ok_or_else(|| Failure::new("NaN values cannot be ordered"));
    }
    match (a, b) {
        (Value::Bool(a), Value::Bool(b)) => Ok(a.cmp(b)),
        (Value::String(a), Value::String(b)) => Ok((**a).cmp(&**b)),
        (Value::Bytes(a), Value::Bytes(b)) => Ok(a.cmp(b)),
        (Value::Timestamp(a), Value::Timestamp(b)) => Ok(a.cmp(b)),
        (Value::Duration(a), Value::Duration(b)) => Ok(a.cmp(b)),
        _ => Err(Failure::no_overload()),
    }
}

/// Returns whether two values are equal. Except for numbers, values of different types are unequal.
///
/// # Errors
/// Fails if a nested value does not match its schema.
pub(crate) fn equal(a: &Value<'_>, b: &Value<'_>) -> Result<bool, Failure> {
    if let (Some(a), Some(b)) = (number(a), number(b)) {
        return Ok(numbers(a, b) == Some(Ordering::Equal));
    }
    Ok(match (a, b) {
        (Value::Null, Value::Null) | (Value::Optional(None), Value::Optional(None)) => true,
        (Value::Type(a), Value::Type(b)) => a == b,
        (Value::Optional(Some(a)), Value::Optional(Some(b))) => equal(a, b)?,
        (Value::List(a), Value::List(b)) => lists(a, b)?,
        (Value::Map(a), Value::Map(b)) => maps(a, b)?,
        (Value::Opaque(a), Value::Opaque(b)) => match (&**a, &**b) {
            (Opaque::Quantity(a), Opaque::Quantity(b)) => a == b,
            (Opaque::Ip(a), Opaque::Ip(b)) => a == b,
            (Opaque::Cidr(a), Opaque::Cidr(b)) => a == b,
            (Opaque::Url(a), Opaque::Url(b)) => a == b,
            (Opaque::Semver(a), Opaque::Semver(b)) => a.cmp(b).is_eq(),
            (Opaque::Format(a), Opaque::Format(b)) => a.name == b.name,
            _ => false,
        },
        (a, b) => compare(a, b).is_ok_and(Ordering::is_eq),
    })
}

fn contains(list: &List<'_>, item: &Value<'_>) -> Result<bool, Failure> {
    for other in list.iter() {
        if equal(&other?, item)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn lists(a: &List<'_>, b: &List<'_>) -> Result<bool, Failure> {
    if a.len() != b.len() {
        return Ok(false);
    }
    if *a.kind() == ListKind::Atomic {
        for (a, b) in a.iter().zip(b.iter()) {
            if !equal(&a?, &b?)? {
                return Ok(false);
            }
        }
        return Ok(true);
    }
    // The items are nearly always in the same order, and that case needs no search.
    let others = b.to_vec()?;
    for (at, item) in a.iter().enumerate() {
        let item = item?;
        let is_there = match others.get(at) {
            Some(other) if equal(&item, other)? => true,
            _ => contains(b, &item)?,
        };
        if !is_there {
            return Ok(false);
        }
    }
    Ok(true)
}

fn maps(a: &Map<'_>, b: &Map<'_>) -> Result<bool, Failure> {
    if a.len() != b.len() {
        return Ok(false);
    }
    for key in a.keys() {
        let key = key.value();
        let is_equal = match (a.get(&key).transpose()?, b.get(&key).transpose()?) {
            (Some(a), Some(b)) => equal(&a, &b)?,
            (None, None) => true,
            _ => false,
        };
        if !is_equal {
            return Ok(false);
        }
    }
    // Fields that no schema declares.
    let (Map::Json(a, Some(decl)), Map::Json(b, _)) = (a, b) else { return Ok(true) };
    let is_hidden = |key: &String| crate::names::escape(key).is_none_or(|key| decl.field(&key).is_none());
    let is_object = matches!(decl.of, crate::Type::Object(_));
    Ok(!is_object
        || a.iter()
            .filter(|(key, _)| is_hidden(key))
            .all(|(key, value): (_, &Json)| b.get(key) == Some(value)))
}
