//! Runtime costs: 1 for a simple operation, and a tenth for each character that is read.
//!
//! Source: `cel-go/common/cost.go`, `apiserver/pkg/cel/library/cost.go`.

use crate::functions::Args;
use crate::value::{List, Map, Opaque, Value};

pub(crate) const NEW_LIST: u64 = 10;
pub(crate) const NEW_MAP: u64 = 30;
pub(crate) const NEW_OBJECT: u64 = 40;
/// The cost of an authorization check. An expression's budget allows two.
const CHECK: u64 = 350_000;

/// How the cost of a function depends on its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CostModel {
    One,
    /// Makes an authorization check.
    Check,
    /// Parses a selector.
    Selector,
    /// `==` and other comparisons: the size of the shorter operand.
    Compare,
    /// `+`: strings are copied, but lists are not.
    Join,
    /// `in`
    Contains,
    /// Reads its first argument this many times.
    Read(u8),
    /// Converts between strings and bytes. Other conversions are simple operations.
    Recode,
    /// Like `Read`, but the estimate uses the second argument: `startsWith`.
    Prefix,
    /// The product of the sizes of both strings.
    Search,
    /// Matches a regular expression against a string.
    Match,
    /// Traverses all items recursively.
    Walk,
    /// The result is read twice.
    JoinAll,
    /// `replace` and `split`: the text is read and written.
    Replace,
    Split,
    /// Set operations: compares each item of one list with each item of the other, this many times.
    Sets(u8),
    /// Builds a list; the cost is the number of items in the result.
    Make,
    Flatten,
    /// Compares the items of a list with each other.
    Order,
    ContainsIp,
    ContainsCidr,
    Validate,
}

/// Returns `times` × `n` / 10, rounded up.
pub(crate) const fn tenths(n: u64, times: u64) -> u64 {
    n.saturating_mul(times).div_ceil(10)
}

/// A quarter for each character of a pattern.
pub(crate) const fn pattern(length: u64) -> u64 {
    length.div_ceil(4)
}

/// Returns the number of characters, bytes, items or entries, or 1 for other values.
pub(crate) fn size(value: &Value<'_>) -> u64 {
    let size = match value {
        Value::String(text) => text.chars().count(),
        Value::Bytes(bytes) => bytes.len(),
        Value::List(list) => list.len(),
        Value::Map(map) => map.len(),
        Value::Optional(Some(inner)) => return size(inner),
        Value::Opaque(opaque) => match &**opaque {
            Opaque::Ip(ip) => {
                if ip.is_ipv4() {
                    4
                } else {
                    16
                }
            }
            Opaque::Cidr(cidr) => usize::from(cidr.prefix_len()).div_ceil(8),
            _ => 1,
        },
        _ => 1,
    };
    size as u64
}

fn walk(value: &Value<'_>) -> u64 {
    let sum = |costs: &mut dyn Iterator<Item = u64>| costs.fold(0_u64, u64::saturating_add);
    match value {
        Value::String(text) => text.len() as u64 / 10,
        Value::Bytes(bytes) => bytes.len() as u64 / 10,
        Value::List(List::Values(items)) => sum(&mut items.iter().map(walk)),
        Value::List(List::Json(items, _)) => sum(&mut items.iter().map(walk_json)),
        Value::Map(Map::Values(entries) | Map::Domains(entries)) => {
            sum(&mut entries.iter().map(|(key, value)| walk(&key.value()) + walk(value)))
        }
        Value::Map(Map::Json(map, _)) => {
            sum(&mut map.iter().map(|(key, value)| key.len() as u64 / 10 + walk_json(value)))
        }
        _ => 1,
    }
}

fn walk_json(json: &serde_json::Value) -> u64 {
    use serde_json::Value as Json;
    match json {
        Json::String(text) => text.len() as u64 / 10,
        Json::Array(items) => items.iter().map(walk_json).sum(),
        Json::Object(map) => map.iter().map(|(key, value)| key.len() as u64 / 10 + walk_json(value)).sum(),
        _ => 1,
    }
}

/// Returns the cost of a call, excluding the evaluation of its arguments. The function itself charges any cost that
/// depends on its result, before it allocates.
pub(crate) fn call(cost_model: CostModel, args: &Args<'_, '_>) -> u64 {
    let of = |at: usize| args.get(at).map_or(1, size);
    let compared = || {
        let Some(Value::List(items)) = args.get(0) else { return 0 };
        let n = items.len() as u64;
        let texts = matches!(items.get(0), Some(Ok(Value::String(_) | Value::Bytes(_))));
        let squared = n.saturating_mul(n);
        squared.saturating_mul(2).saturating_add(if texts { squared / 10 } else { 0 }) + 1 + NEW_LIST
    };
    match cost_model {
        CostModel::One => 1,
        // The rest is charged when the result is known.
        CostModel::Make => 1 + NEW_LIST,
        CostModel::Check => CHECK,
        CostModel::Selector => NEW_LIST + tenths(of(1), 1) + of(1).div_ceil(2) * (NEW_LIST + NEW_OBJECT),
        CostModel::Compare => match args.get(0) {
            Some(Value::Opaque(_)) => 1,
            _ => tenths(of(0).min(of(1)), 1),
        },
        CostModel::Join => match args.get(0) {
            Some(Value::String(_) | Value::Bytes(_)) => tenths(of(0) + of(1), 1),
            _ => 1,
        },
        CostModel::Contains => match args.get(1) {
            Some(Value::List(_)) => of(1),
            _ => 1,
        },
        CostModel::Read(times) => tenths(of(0), u64::from(times)),
        CostModel::Recode if !matches!(args.get(0), Some(Value::String(_) | Value::Bytes(_))) => 1,
        CostModel::Prefix | CostModel::Recode => tenths(of(0), 1),
        CostModel::Search => tenths(of(0), 1).saturating_mul(tenths(of(1), 1)),
        CostModel::Match => tenths(of(0) + 1, 1).saturating_mul(pattern(of(1))),
        CostModel::Walk => args.get(0).map_or(0, walk),
        CostModel::JoinAll => 0,
        CostModel::Replace | CostModel::Split => tenths(of(0), 2),
        CostModel::Sets(times) => {
            of(0).saturating_mul(of(1)).saturating_mul(u64::from(times)).saturating_add(1)
        }
        CostModel::Flatten => match args.get(1) {
            Some(Value::Int(depth)) => of(0).saturating_mul(u64::try_from(*depth).unwrap_or(0)),
            _ => of(0),
        }
        .saturating_add(1 + NEW_LIST),
        CostModel::Order => compared(),
        CostModel::ContainsIp | CostModel::ContainsCidr => {
            let own = tenths(of(0) * 2, 1);
            let text = if matches!(args.get(1), Some(Value::String(_))) { tenths(of(1), 1) } else { 0 };
            own + text + if cost_model == CostModel::ContainsCidr { tenths(of(0), 1) + 1 } else { 0 }
        }
        CostModel::Validate => {
            let longest = match args.get(0) {
                Some(Value::Opaque(opaque)) => match &**opaque {
                    Opaque::Format(format) => format.pattern,
                    _ => 0,
                },
                _ => 0,
            };
            tenths(of(1) + 1, 1).saturating_mul(pattern(longest))
        }
    }
}
