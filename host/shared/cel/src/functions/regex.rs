//! Regular expressions. Literal patterns are compiled together with the expression.

use super::{Args, Function};
use crate::cost::CostModel;
use crate::eval::Failure;
use crate::pattern::Pattern;
use crate::value::Value;

pub(super) const ALL: &[Function] = &[
    Function::new(
        "matches",
        CostModel::Match,
        &["string.(string) -> bool", "(string, string) -> bool"],
        |args| {
            let pattern = pattern(args, "")?;
            Ok(Value::Bool(pattern.0.is_match(args.text(0)?)))
        },
    ),
    Function::new("find", CostModel::Match, &["string.(string) -> string"], |args| {
        let pattern = pattern(args, "Illegal regex: ")?;
        Ok(Value::text(pattern.0.find(args.text(0)?).map_or("", |found| found.as_str())))
    }),
    Function::new(
        "findAll",
        CostModel::Match,
        &["string.(string) -> list(string)", "string.(string, int) -> list(string)"],
        |args| {
            let pattern = pattern(args, "Illegal regex: ")?;
            let max_size = if args.get(2).is_some() { args.int(2)? } else { -1 };
            let found =
                pattern.0.find_iter(args.text(0)?).take(usize::try_from(max_size).unwrap_or(usize::MAX));
            Ok(Value::list(found.map(|found| Value::text(found.as_str())).collect()))
        },
    ),
];

fn pattern<'c>(args: &'c Args<'_, '_>, prefix: &str) -> Result<&'c Pattern, Failure> {
    let text = args.text(1)?;
    let failed = |reason| Failure::new(format!("{prefix}error parsing regexp: {reason}: `{text}`"));
    args.pattern.ok_or_else(Failure::no_overload)?.map_err(failed)
}
