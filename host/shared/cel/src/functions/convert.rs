//! Conversions from one type to another, and sizes.

use super::operators::{int, timestamp};
use super::time::{format_duration, format_timestamp, parse_duration, parse_timestamp};
use super::{Args, Function, Outcome};
use crate::cost::CostModel;
use crate::eval::Failure;
use crate::types::Type;
use crate::value::{Opaque, Value, whole};
use jiff::Timestamp;

pub(super) const ALL: &[Function] = &[
    Function::new("type", CostModel::One, &["(A) -> type(A)"], |args| {
        one(args).map(|value| Value::Type(value.type_name().into()))
    }),
    Function::new("dyn", CostModel::One, &["(A) -> dyn"], |args| one(args).cloned()),
    Function::new("bool", CostModel::One, &["(bool) -> bool", "(string) -> bool"], |args| {
        let value = one(args)?;
        match value {
            Value::Bool(_) => Ok(value.clone()),
            Value::String(text) => match &**text {
                "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(Value::Bool(true)),
                "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(Value::Bool(false)),
                _ => Err(impossible(value, &Type::Bool)),
            },
            _ => Err(Failure::no_overload()),
        }
    }),
    Function::new("bytes", CostModel::Recode, &["(bytes) -> bytes", "(string) -> bytes"], |args| match one(
        args,
    )? {
        value @ Value::Bytes(_) => Ok(value.clone()),
        Value::String(text) => Ok(Value::Bytes(text.as_bytes().into())),
        _ => Err(Failure::no_overload()),
    }),
    Function::new(
        "double",
        CostModel::One,
        &["(double) -> double", "(int) -> double", "(string) -> double", "(uint) -> double"],
        |args| one(args).and_then(double),
    ),
    Function::new(
        "int",
        CostModel::One,
        &[
            "(int) -> int",
            "(double) -> int",
            "(duration) -> int",
            "(string) -> int",
            "(timestamp) -> int",
            "(uint) -> int",
        ],
        |args| one(args).and_then(integer),
    ),
    Function::new(
        "uint",
        CostModel::One,
        &["(uint) -> uint", "(double) -> uint", "(int) -> uint", "(string) -> uint"],
        |args| one(args).and_then(unsigned),
    ),
    Function::new(
        "string",
        CostModel::Recode,
        &[
            "(string) -> string",
            "(bool) -> string",
            "(bytes) -> string",
            "(double) -> string",
            "(duration) -> string",
            "(int) -> string",
            "(timestamp) -> string",
            "(uint) -> string",
            "(ip) -> string",
            "(cidr) -> string",
        ],
        |args| match one(args)? {
            value @ Value::String(_) => Ok(value.clone()),
            other => text(other).map(Value::text),
        },
    ),
    Function::new("duration", CostModel::One, &["(duration) -> duration", "(string) -> duration"], |args| {
        match one(args)? {
            value @ Value::Duration(_) => Ok(value.clone()),
            value @ Value::String(text) => {
                parse_duration(text).map(Value::Duration).ok_or_else(|| impossible(value, &Type::Duration))
            }
            _ => Err(Failure::no_overload()),
        }
    }),
    Function::new(
        "timestamp",
        CostModel::One,
        &["(timestamp) -> timestamp", "(int) -> timestamp", "(string) -> timestamp"],
        |args| match one(args)? {
            value @ Value::Timestamp(_) => Ok(value.clone()),
            Value::Int(seconds) => timestamp(Timestamp::from_second(*seconds).ok()),
            value @ Value::String(text) => {
                let parsed = parse_timestamp(text).ok_or_else(|| impossible(value, &Type::Timestamp))?;
                timestamp(Some(parsed))
            }
            _ => Err(Failure::no_overload()),
        },
    ),
    Function::new(
        "size",
        CostModel::One,
        &[
            "(bytes) -> int",
            "bytes.() -> int",
            "(list(A)) -> int",
            "list(A).() -> int",
            "(map(A, B)) -> int",
            "map(A, B).() -> int",
            "(string) -> int",
            "string.() -> int",
        ],
        |args| match one(args)? {
            value @ (Value::String(_) | Value::Bytes(_) | Value::List(_) | Value::Map(_)) => {
                int(i64::try_from(crate::cost::size(value)).ok())
            }
            _ => Err(Failure::no_overload()),
        },
    ),
];

fn one<'c, 'a>(args: &'c Args<'_, 'a>) -> Result<&'c Value<'a>, Failure> {
    args.get(0).ok_or_else(Failure::no_overload)
}

fn impossible(value: &Value<'_>, to: &Type) -> Failure {
    Failure::new(format!("type conversion error from '{}' to '{}'", value.type_name(), to.name()))
}

fn integer<'a>(value: &Value<'a>) -> Outcome<'a> {
    match value {
        Value::Int(_) => Ok(value.clone()),
        Value::Uint(number) => int(i64::try_from(*number).ok()),
        Value::Double(number) => int(whole(number.trunc()).and_then(|number| i64::try_from(number).ok())),
        Value::Duration(nanos) => Ok(Value::Int(*nanos)),
        Value::Timestamp(timestamp) => Ok(Value::Int(timestamp.as_second())),
        Value::String(text) => text.parse().map(Value::Int).map_err(|_| impossible(value, &Type::Int)),
        _ => Err(Failure::no_overload()),
    }
}

fn unsigned<'a>(value: &Value<'a>) -> Outcome<'a> {
    let checked = |number: Option<u64>| {
        number.map(Value::Uint).ok_or_else(|| Failure::new("unsigned integer overflow"))
    };
    match value {
        Value::Uint(_) => Ok(value.clone()),
        Value::Int(number) => checked(u64::try_from(*number).ok()),
        Value::Double(number) => checked(whole(number.trunc()).and_then(|number| u64::try_from(number).ok())),
        Value::String(text) => text.parse().map(Value::Uint).map_err(|_| impossible(value, &Type::Uint)),
        _ => Err(Failure::no_overload()),
    }
}

#[expect(clippy::cast_precision_loss, reason = "the expression asks for this conversion")]
fn double<'a>(value: &Value<'a>) -> Outcome<'a> {
    match value {
        Value::Double(_) => Ok(value.clone()),
        Value::Int(number) => Ok(Value::Double(*number as f64)),
        Value::Uint(number) => Ok(Value::Double(*number as f64)),
        Value::String(text) => text.parse().map(Value::Double).map_err(|_| impossible(value, &Type::Double)),
        _ => Err(Failure::no_overload()),
    }
}

/// Converts a value like `string()`.
///
/// # Errors
/// Fails if the value cannot be converted to a string.
pub(crate) fn text(value: &Value<'_>) -> Result<String, Failure> {
    Ok(match value {
        Value::String(text) => text.to_string(),
        Value::Bool(is) => is.to_string(),
        Value::Int(number) => number.to_string(),
        Value::Uint(number) => number.to_string(),
        Value::Double(number) => format_double(*number),
        Value::Bytes(bytes) => String::from_utf8(bytes.to_vec())
            .map_err(|_| Failure::new("invalid UTF-8 in bytes, cannot convert to string"))?,
        Value::Timestamp(timestamp) => format_timestamp(*timestamp),
        Value::Duration(nanos) => format_duration(*nanos),
        Value::Type(name) => name.to_string(),
        Value::Opaque(opaque) => match &**opaque {
            Opaque::Ip(ip) => ip.to_string(),
            Opaque::Cidr(cidr) => cidr.to_string(),
            _ => return Err(Failure::no_overload()),
        },
        _ => return Err(Failure::no_overload()),
    })
}

/// A float as Go prints it: with an exponent below −4 and above 5.
pub(crate) fn format_double(number: f64) -> String {
    if number.is_nan() {
        return "NaN".to_owned();
    }
    if number.is_infinite() {
        return if number > 0.0 { "+Inf" } else { "-Inf" }.to_owned();
    }
    let scientific = format!("{number:e}");
    let Some((digits, exponent)) = scientific.split_once('e') else { return scientific };
    let exponent: i32 = exponent.parse().unwrap_or(0);
    if (-4..6).contains(&exponent) {
        return number.to_string();
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{digits}e{sign}{:02}", exponent.abs())
}
