//! What an evaluation costs: a simple operation 1, a tenth for each character that is looked at.
//!
//! Source: `cel-go/common/cost.go`, `apiserver/pkg/cel/library/cost.go`.

use crate::functions::Args;
use crate::value::{List, Map, Opaque, Value};

pub(crate) const NEW_LIST: u64 = 10;
pub(crate) const NEW_MAP: u64 = 30;
pub(crate) const NEW_OBJECT: u64 = 40;
/// Of a question to the authorizer: an expression has two.
const CHECK: u64 = 350_000;

/// How the cost of a function follows from what it is called with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Price {
    One,
    /// The authorizer decides.
    Check,
    /// It reads a selector.
    Selector,
    /// `==` and its kin: as much as the shorter side has.
    Compare,
    /// `+`: texts are copied, lists are not.
    Join,
    /// `in`
    Contains,
    /// It reads all of its first argument, that many times.
    Read(u8),
    /// Text into bytes and back; anything else is simple.
    Recode,
    /// The same of member functions whose estimate looks at the second: `startsWith`.
    Prefix,
    /// Both texts against each other.
    Search,
    /// A pattern against a text.
    Match,
    /// All items with all that is in them.
    Walk,
    /// The result is read twice.
    JoinAll,
    /// `replace` and `split`: the text is read and written.
    Replace,
    Split,
    /// Sets: each item of one with each of the other, that many times.
    Sets(u8),
    /// A list of that many items is made: those of the result.
    Make,
    Flatten,
    /// A list whose items are compared with each other.
    Order,
    ContainsIp,
    ContainsCidr,
    Validate,
}

/// `n` tenths, rounded up, `times` over.
pub(crate) const fn tenths(n: u64, times: u64) -> u64 {
    n.saturating_mul(times).div_ceil(10)
}

/// A quarter for each character of a pattern.
pub(crate) const fn pattern(length: u64) -> u64 {
    length.div_ceil(4)
}

/// Characters, bytes, items or entries; 1 for all else.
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
            Opaque::Cidr(cidr) => usize::from(cidr.bits).div_ceil(8),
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
        Value::Map(Map::Values(entries)) => {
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

/// What a call costs, the arguments aside. The result is not there yet: what depends on it is paid by the function, which
/// asks for room.
pub(crate) fn call(price: Price, args: &Args<'_, '_>) -> u64 {
    let of = |at: usize| args.get(at).map_or(1, size);
    let compared = || {
        let Some(Value::List(items)) = args.get(0) else { return 0 };
        let n = items.len() as u64;
        let texts = matches!(items.get(0), Some(Ok(Value::String(_) | Value::Bytes(_))));
        let squared = n.saturating_mul(n);
        squared.saturating_mul(2).saturating_add(if texts { squared / 10 } else { 0 }) + 1 + NEW_LIST
    };
    match price {
        Price::One => 1,
        // Paid when the result is known.
        Price::Make => 1 + NEW_LIST,
        Price::Check => CHECK,
        Price::Selector => NEW_LIST + tenths(of(1), 1) + of(1).div_ceil(2) * (NEW_LIST + NEW_OBJECT),
        Price::Compare => match args.get(0) {
            Some(Value::Opaque(_)) => 1,
            _ => tenths(of(0).min(of(1)), 1),
        },
        Price::Join => match args.get(0) {
            Some(Value::String(_) | Value::Bytes(_)) => tenths(of(0) + of(1), 1),
            _ => 1,
        },
        Price::Contains => match args.get(1) {
            Some(Value::List(_)) => of(1),
            _ => 1,
        },
        Price::Read(times) => tenths(of(0), u64::from(times)),
        Price::Recode if !matches!(args.get(0), Some(Value::String(_) | Value::Bytes(_))) => 1,
        Price::Prefix | Price::Recode => tenths(of(0), 1),
        Price::Search => tenths(of(0), 1).saturating_mul(tenths(of(1), 1)),
        Price::Match => tenths(of(0) + 1, 1).saturating_mul(pattern(of(1))),
        Price::Walk => args.get(0).map_or(0, walk),
        Price::JoinAll => 0,
        Price::Replace | Price::Split => tenths(of(0), 2),
        Price::Sets(times) => of(0).saturating_mul(of(1)).saturating_mul(u64::from(times)).saturating_add(1),
        Price::Flatten => match args.get(1) {
            Some(Value::Int(depth)) => of(0).saturating_mul(u64::try_from(*depth).unwrap_or(0)),
            _ => of(0),
        }
        .saturating_add(1 + NEW_LIST),
        Price::Order => compared(),
        Price::ContainsIp | Price::ContainsCidr => {
            let own = tenths(of(0) * 2, 1);
            let text = if matches!(args.get(1), Some(Value::String(_))) { tenths(of(1), 1) } else { 0 };
            own + text + if price == Price::ContainsCidr { tenths(of(0), 1) + 1 } else { 0 }
        }
        Price::Validate => {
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
