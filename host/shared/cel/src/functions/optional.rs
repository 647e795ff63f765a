//! Functions on optional values.

use super::{Args, Function, Outcome};
use crate::cost::CostModel;
use crate::eval::Failure;
use crate::value::Value;

pub(super) const ALL: &[Function] = &[
    Function::new("optional.of", CostModel::One, &["(A) -> optional(A)"], |args| one(args).map(Value::some)),
    Function::new("optional.ofNonZeroValue", CostModel::One, &["(A) -> optional(A)"], |args| {
        let value = one(args)?;
        Ok(if value.is_zero() { Value::Optional(None) } else { Value::some(value) })
    }),
    Function::new("optional.none", CostModel::One, &["() -> optional(A)"], |_| Ok(Value::Optional(None))),
    Function::new("value", CostModel::One, &["optional(A).() -> A"], |args| match args.values {
        [Value::Optional(Some(value))] => Ok((**value).clone()),
        [Value::Optional(None)] => Err(Failure::new("optional.none() dereference")),
        _ => Err(Failure::no_overload()),
    }),
    Function::new("hasValue", CostModel::One, &["optional(A).() -> bool"], |args| match args.values {
        [Value::Optional(value)] => Ok(Value::Bool(value.is_some())),
        _ => Err(Failure::no_overload()),
    }),
    // Both evaluate their second argument lazily, so the interpreter implements them.
    Function::new("or", CostModel::One, &["optional(A).(optional(A)) -> optional(A)"], |_| {
        Err(Failure::no_overload())
    }),
    Function::new("orValue", CostModel::One, &["optional(A).(A) -> A"], |_| Err(Failure::no_overload())),
    Function::new("first", CostModel::One, &["list(A).() -> optional(A)"], |args| {
        let list = args.list(0)?;
        Ok(Value::Optional(list.get(0).transpose()?.map(Into::into)))
    }),
    Function::new("last", CostModel::One, &["list(A).() -> optional(A)"], |args| {
        let list = args.list(0)?;
        let last = list.len().checked_sub(1).and_then(|last| list.get(last));
        Ok(Value::Optional(last.transpose()?.map(Into::into)))
    }),
    Function::new("optional.unwrap", CostModel::One, &["(list(optional(A))) -> list(A)"], unwrap),
    Function::new("unwrapOpt", CostModel::One, &["list(optional(A)).() -> list(A)"], unwrap),
];

fn one<'a>(args: &Args<'_, 'a>) -> Outcome<'a> {
    args.get(0).cloned().ok_or_else(Failure::no_overload)
}

fn unwrap<'a>(args: &Args<'_, 'a>) -> Outcome<'a> {
    let mut out = Vec::new();
    for item in args.list(0)?.iter() {
        match item? {
            Value::Optional(value) => out.extend(value.map(|value| (*value).clone())),
            _ => return Err(Failure::no_overload()),
        }
    }
    Ok(Value::list(out))
}
