//! Lists and sets.

use super::operators::{add, compare, equal};
use super::{Args, Function, Outcome};
use crate::cost::CostModel;
use crate::eval::Failure;
use crate::value::{List, Value};
use std::cmp::Ordering;

const COMPARED: &[&str] = &[
    "list(int).() -> bool",
    "list(uint).() -> bool",
    "list(double).() -> bool",
    "list(bool).() -> bool",
    "list(duration).() -> bool",
    "list(timestamp).() -> bool",
    "list(string).() -> bool",
    "list(bytes).() -> bool",
];
const CHOSEN: &[&str] = &[
    "list(int).() -> int",
    "list(uint).() -> uint",
    "list(double).() -> double",
    "list(bool).() -> bool",
    "list(duration).() -> duration",
    "list(timestamp).() -> timestamp",
    "list(string).() -> string",
    "list(bytes).() -> bytes",
];
const SORTED: &[&str] = &[
    "list(int).() -> list(int)",
    "list(uint).() -> list(uint)",
    "list(double).() -> list(double)",
    "list(bool).() -> list(bool)",
    "list(duration).() -> list(duration)",
    "list(timestamp).() -> list(timestamp)",
    "list(string).() -> list(string)",
    "list(bytes).() -> list(bytes)",
];
const FOUND: &[&str] = &["list(A).(A) -> int", "string.(string) -> int", "string.(string, int) -> int"];
const BOTH: &[&str] = &["(list(A), list(A)) -> bool"];

pub(super) const ALL: &[Function] = &[
    Function::new("isSorted", CostModel::Walk, COMPARED, |args| {
        let items = args.list(0)?.to_vec()?;
        for (a, b) in items.iter().zip(items.iter().skip(1)) {
            if compare(a, b)?.is_gt() {
                return Ok(Value::Bool(false));
            }
        }
        Ok(Value::Bool(true))
    }),
    Function::new(
        "sum",
        CostModel::Walk,
        &[
            "list(int).() -> int",
            "list(uint).() -> uint",
            "list(double).() -> double",
            "list(duration).() -> duration",
        ],
        |args| {
            let mut items = args.list(0)?.iter();
            let Some(first) = items.next().transpose()? else { return Ok(Value::Int(0)) };
            items.try_fold(first, |sum, item| add(args, &sum, &item?))
        },
    ),
    Function::new("max", CostModel::Walk, CHOSEN, |args| choose(args, "max", Ordering::Greater)),
    Function::new("min", CostModel::Walk, CHOSEN, |args| choose(args, "min", Ordering::Less)),
    Function::new("indexOf", CostModel::Walk, FOUND, |args| index_of(args, false)),
    Function::new("lastIndexOf", CostModel::Walk, FOUND, |args| index_of(args, true)),
    Function::new("slice", CostModel::Make, &["list(A).(int, int) -> list(A)"], slice),
    Function::new(
        "flatten",
        CostModel::Flatten,
        &["list(list(A)).() -> list(A)", "list(dyn).(int) -> list(dyn)"],
        |args| {
            let depth = if args.get(1).is_some() { args.int(1)? } else { 1 };
            if depth < 0 {
                return Err(Failure::new("level must be non-negative"));
            }
            let mut out = Vec::new();
            flatten(args, args.list(0)?, depth, &mut out)?;
            Ok(Value::list(out))
        },
    ),
    Function::new("sort", CostModel::Order, SORTED, |args| {
        let items = args.list(0)?.to_vec()?;
        sorted(items.into_iter().map(|item| (item.clone(), item)).collect()).map(Value::list)
    }),
    Function::new("lists.range", CostModel::Make, &["(int) -> list(int)"], |args| {
        let count = args.int(0)?.max(0);
        args.charge(count.unsigned_abs())?;
        Ok(Value::list((0..count).map(Value::Int).collect()))
    }),
    Function::new("reverse", CostModel::Make, &["list(A).() -> list(A)"], |args| {
        let mut items = args.list(0)?.to_vec()?;
        args.charge(items.len() as u64)?;
        items.reverse();
        Ok(Value::list(items))
    }),
    Function::new("distinct", CostModel::Order, &["list(A).() -> list(A)"], |args| {
        let mut out: Vec<Value<'_>> = Vec::new();
        for item in args.list(0)?.iter() {
            let item = item?;
            if !has(&out, &item)? {
                out.push(item);
            }
        }
        Ok(Value::list(out))
    }),
    Function::new("sets.contains", CostModel::Sets(1), BOTH, |args| {
        includes(args.list(0)?, args.list(1)?).map(Value::Bool)
    }),
    Function::new("sets.equivalent", CostModel::Sets(2), BOTH, |args| {
        let (a, b) = (args.list(0)?, args.list(1)?);
        Ok(Value::Bool(includes(a, b)? && includes(b, a)?))
    }),
    Function::new("sets.intersects", CostModel::Sets(1), BOTH, |args| {
        let others = args.list(1)?.to_vec()?;
        for item in args.list(0)?.iter() {
            if has(&others, &item?)? {
                return Ok(Value::Bool(true));
            }
        }
        Ok(Value::Bool(false))
    }),
];

fn has(items: &[Value<'_>], item: &Value<'_>) -> Result<bool, Failure> {
    for other in items {
        if equal(other, item)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether the first list contains every item of the second.
fn includes(all: &List<'_>, some: &List<'_>) -> Result<bool, Failure> {
    let all = all.to_vec()?;
    for item in some.iter() {
        if !has(&all, &item?)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn choose<'a>(args: &Args<'_, 'a>, name: &str, wanted: Ordering) -> Outcome<'a> {
    let mut items = args.list(0)?.iter();
    let first = items.next().transpose()?;
    let first = first.ok_or_else(|| Failure::new(format!("{name} called on empty list")))?;
    items.try_fold(first, |best, item| {
        let item = item?;
        Ok(if compare(&item, &best)? == wanted { item } else { best })
    })
}

fn index_of<'a>(args: &Args<'_, 'a>, is_last: bool) -> Outcome<'a> {
    let shown = |at: Option<usize>| Ok(Value::Int(at.and_then(|at| i64::try_from(at).ok()).unwrap_or(-1)));
    if let Some(Value::List(list)) = args.get(0) {
        let wanted = args.get(1).ok_or_else(Failure::no_overload)?;
        let mut found = None;
        for (at, item) in list.iter().enumerate() {
            if equal(&item?, wanted)? {
                found = Some(at);
                if !is_last {
                    break;
                }
            }
        }
        return shown(found);
    }
    let (text, wanted) = (args.text(0)?, args.text(1)?);
    args.charge(crate::cost::tenths(text.len() as u64, 1))?;
    let length = text.chars().count();
    let from = if args.get(2).is_some() { Some(args.int(2)?) } else { None };
    let from = match from.map(usize::try_from) {
        Some(Err(_)) => return Err(Failure::new(format!("index out of range: {}", from.unwrap_or(0)))),
        Some(Ok(from)) => Some(from),
        None => None,
    };
    if wanted.is_empty() {
        return shown(Some(from.unwrap_or(if is_last { length } else { 0 }).min(length)));
    }
    if from.is_some_and(|from| from >= length) {
        return shown(None);
    }
    let start = from.and_then(|from| text.char_indices().nth(from)).map(|(at, _)| at);
    let found = if is_last {
        // A match may start at `start` and extend beyond it.
        let end = start.map_or(text.len(), |start| (start + wanted.len()).min(text.len()));
        let end = (end..=text.len()).find(|end| text.is_char_boundary(*end)).unwrap_or(text.len());
        let within = text.get(..end).unwrap_or_default();
        within.rfind(wanted)
    } else {
        let start = start.unwrap_or(0);
        text.get(start..).and_then(|rest| rest.find(wanted)).map(|at| at + start)
    };
    shown(found.and_then(|at| text.get(..at)).map(|before| before.chars().count()))
}

fn slice<'a>(args: &Args<'_, 'a>) -> Outcome<'a> {
    let (list, start, end) = (args.list(0)?, args.int(1)?, args.int(2)?);
    let refuse = |reason: String| Err(Failure::new(format!("cannot slice({start}, {end}), {reason}")));
    let (Ok(from), Ok(to)) = (usize::try_from(start), usize::try_from(end)) else {
        return refuse("negative indexes not supported".to_owned());
    };
    if from > to {
        return refuse("start index must be less than or equal to end index".to_owned());
    }
    if list.len() < to {
        return refuse(format!("list is length {}", list.len()));
    }
    args.charge((to - from) as u64)?;
    let items = (from..to).filter_map(|at| list.get(at)).collect::<Result<_, _>>()?;
    Ok(Value::list(items))
}

fn flatten<'a>(
    args: &Args<'_, 'a>,
    list: &List<'a>,
    depth: i64,
    out: &mut Vec<Value<'a>>,
) -> Result<(), Failure> {
    args.charge(list.len() as u64 / 10)?;
    for item in list.iter() {
        match item? {
            Value::List(inner) if depth > 0 => flatten(args, &inner, depth - 1, out)?,
            other => out.push(other),
        }
    }
    Ok(())
}

/// Sorts values by their keys.
///
/// # Errors
/// Fails if the keys are not comparable.
pub(crate) fn sorted<'a>(mut keyed: Vec<(Value<'a>, Value<'a>)>) -> Result<Vec<Value<'a>>, Failure> {
    let kind = keyed.first().map(|(key, _)| key.type_name().to_owned());
    if keyed.iter().any(|(key, _)| Some(key.type_name()) != kind.as_deref()) {
        return Err(Failure::new("list elements must have the same type"));
    }
    let mut failure = None;
    keyed.sort_by(|(a, _), (b, _)| {
        compare(a, b).unwrap_or_else(|reason| {
            failure = Some(reason);
            Ordering::Equal
        })
    });
    match failure {
        Some(_) => Err(Failure::new("list elements must be comparable")),
        None => Ok(keyed.into_iter().map(|(_, value)| value).collect()),
    }
}
