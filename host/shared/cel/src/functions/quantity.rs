//! Quantities: `quantity("1Gi")`. Some of these function names are shared with semantic versions.

use super::{Args, Function, Outcome};
use crate::cost::CostModel;
use crate::eval::Failure;
use crate::value::{Opaque, Value};
use orlop_apimachinery::Quantity;
use orlop_apimachinery::quantity::Format;
use std::cmp::Ordering;

const COMPARED: &[&str] = &["quantity.(quantity) -> bool", "semver.(semver) -> bool"];
const CHANGED: &[&str] = &["quantity.(quantity) -> quantity", "quantity.(int) -> quantity"];

pub(super) const ALL: &[Function] = &[
    Function::new("quantity", CostModel::Read(1), &["(string) -> quantity"], |args| {
        let quantity = Quantity::parse(args.text(0)?).map_err(|e| Failure::new(e.to_string()))?;
        Ok(Value::opaque(Opaque::Quantity(quantity)))
    }),
    Function::new("isQuantity", CostModel::Read(1), &["(string) -> bool"], |args| {
        Ok(Value::Bool(Quantity::parse(args.text(0)?).is_ok()))
    }),
    Function::new("sign", CostModel::One, &["quantity.() -> int", "(quantity) -> int"], |args| {
        Ok(Value::Int(one(args)?.signum().into()))
    }),
    Function::new("isInteger", CostModel::One, &["quantity.() -> bool"], |args| {
        Ok(Value::Bool(one(args)?.is_integer()))
    }),
    Function::new("asInteger", CostModel::One, &["quantity.() -> int"], |args| {
        let quantity = one(args)?;
        match quantity.is_integer() {
            true => Ok(Value::Int(quantity.value())),
            false => Err(Failure::new("cannot convert value to integer")),
        }
    }),
    Function::new("asApproximateFloat", CostModel::One, &["quantity.() -> double"], |args| {
        Ok(Value::Double(one(args)?.approximate()))
    }),
    Function::new("isGreaterThan", CostModel::One, COMPARED, |args| Ok(Value::Bool(order(args)?.is_gt()))),
    Function::new("isLessThan", CostModel::One, COMPARED, |args| Ok(Value::Bool(order(args)?.is_lt()))),
    Function::new(
        "compareTo",
        CostModel::One,
        &["quantity.(quantity) -> int", "semver.(semver) -> int"],
        |args| Ok(Value::Int(order(args)? as i64)),
    ),
    Function::new("add", CostModel::One, CHANGED, |args| changed(args, Quantity::add)),
    Function::new("sub", CostModel::One, CHANGED, |args| changed(args, Quantity::sub)),
];

fn one(args: &Args<'_, '_>) -> Result<Quantity, Failure> {
    match args.opaque(0)? {
        Opaque::Quantity(quantity) => Ok(*quantity),
        _ => Err(Failure::no_overload()),
    }
}

fn order(args: &Args<'_, '_>) -> Result<Ordering, Failure> {
    match (args.opaque(0)?, args.opaque(1)?) {
        (Opaque::Quantity(a), Opaque::Quantity(b)) => Ok(a.nanos().cmp(&b.nanos())),
        (Opaque::Semver(a), Opaque::Semver(b)) => Ok(a.cmp(b)),
        _ => Err(Failure::no_overload()),
    }
}

fn changed<'a>(args: &Args<'_, 'a>, by: fn(Quantity, Quantity) -> Quantity) -> Outcome<'a> {
    let other = match args.get(1) {
        Some(Value::Int(number)) => Quantity::new(*number, Format::DecimalExponent),
        Some(Value::Opaque(opaque)) => match &**opaque {
            Opaque::Quantity(quantity) => *quantity,
            _ => return Err(Failure::no_overload()),
        },
        _ => return Err(Failure::no_overload()),
    };
    Ok(Value::opaque(Opaque::Quantity(by(one(args)?, other))))
}
