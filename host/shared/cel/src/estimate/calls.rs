//! Worst-case costs of function calls.
//!
//! Source: `apiserver/pkg/cel/library/cost.go`, `cel-go/ext/lists.go`.

use super::path::{Path, Step};
use super::{Entries, Estimator, Known, Range};
use crate::ast::{Call, Expr, NodeId};
use crate::cost::{CostModel, NEW_LIST, NEW_OBJECT};
use crate::types::Type;
use crate::value::Value;

/// A tenth for each character.
const READ: f64 = 0.1;
/// A quarter for each character of a pattern.
const PATTERN: f64 = 0.25;
/// Bytes of an address.
const ADDRESS: Range = Range { min: 4, max: 16 };

impl<'p> Estimator<'p> {
    pub(super) fn call(&mut self, id: NodeId, call: &'p Call) -> Range {
        let mut sum = Range::default();
        for arg in &call.args {
            sum = sum.plus(self.cost(*arg));
        }
        let Some(function) = call.function else { return sum };
        // If the types match several overloads, any of them may be called.
        let mut own: Option<(Range, Option<Range>)> = None;
        for overload in call.overloads.iter().filter_map(|at| function.overloads.get(*at)) {
            let (cost, size) = self.own(call, function.function.cost_model, &overload.args);
            own = Some(match own {
                None => (cost, size),
                Some((before, known)) => {
                    (before.or(cost), known.zip(size).map(|(a, b)| a.or(b)).or(known).or(size))
                }
            });
        }
        let (cost, size) = own.unwrap_or_default();
        let known = self.result(call, size);
        self.learn(id, known);
        if let ("_[_]", [of, _]) = (&*call.name, call.args.as_slice()) {
            self.set_path(id, self.step(*of, Step::Items));
        }
        sum.plus(cost)
    }

    /// What is known of the result.
    fn result(&self, call: &Call, size: Option<Range>) -> Known<'p> {
        match (&*call.name, call.args.as_slice()) {
            ("_[_]" | "_[?_]", [of, _]) => {
                let of = self.known(*of);
                let decl = of.decl.and_then(|decl| decl.items.as_deref());
                Known { size: of.entries.map(|entries| entries.values), entries: None, decl }
            }
            ("_+_", [a, b]) => {
                let entries = match (self.known(*a).entries, self.known(*b).entries) {
                    (Some(a), Some(b)) => Some(Entries::or(a, b)),
                    _ => None,
                };
                Known { size, entries, decl: None }
            }
            ("dyn", [of]) => Known { size: self.size(*of), ..self.known(*of) },
            _ => Known { size, entries: None, decl: None },
        }
    }

    fn literal_int(&self, id: Option<&NodeId>, otherwise: u64) -> u64 {
        match id.map(|id| self.program.ast.expr(*id)) {
            Some(Expr::Literal(Value::Int(number))) => u64::try_from(*number).unwrap_or(0),
            _ => otherwise,
        }
    }

    /// The size of the items of a list.
    fn item_size(&self, list: NodeId) -> Range {
        let known = self.known(list);
        let declared = known.decl.and_then(|decl| decl.items.as_deref());
        let declared = declared.map(|items| Range { min: 0, max: items.max_size });
        let tracked = declared.or(known.entries.map(|entries| entries.values));
        match self.path(list) {
            Path::None => tracked,
            _ => self.step(list, Step::Items).limit(tracked),
        }
        .unwrap_or(Range::UNKNOWN)
    }

    /// The cost of the function alone, and the size of its result.
    fn own(&self, call: &Call, cost_model: CostModel, types: &[Type]) -> (Range, Option<Range>) {
        let size = |at: usize| call.args.get(at).map_or(Range::UNKNOWN, |arg| self.size_or_all(*arg));
        let is_text = |at: usize| matches!(types.get(at), Some(Type::String | Type::Bytes));
        let one = Range::exactly(1);
        let made =
            |size: Range, factor: f64| (size.scaled(factor).plus(Range::exactly(1 + NEW_LIST)), Some(size));
        let cost = match cost_model {
            CostModel::One => one,
            CostModel::Check => Range::exactly(350_000),
            CostModel::Selector => {
                let (text, each) = (size(1), (NEW_LIST + NEW_OBJECT) as f64);
                Range::exactly(NEW_LIST).plus(text.scaled(READ)).plus(text.scaled(0.5).scaled(each))
            }
            CostModel::Compare => {
                let is_compared = matches!(types.first(), Some(Type::String | Type::Bytes | Type::Param(_)));
                let is_simple =
                    call.args.first().is_some_and(|arg| matches!(self.type_of(*arg), Type::Opaque(_)));
                if !is_compared || is_simple {
                    one
                } else {
                    let max_size = size(0).max.min(size(1).max);
                    Range { min: u64::from(max_size > 0), max: max_size }.scaled(READ)
                }
            }
            CostModel::Join => {
                let sum = size(0).plus(size(1));
                return match types.first() {
                    Some(Type::String | Type::Bytes) => (sum.scaled(READ), Some(sum)),
                    Some(Type::List(_)) => (one, Some(sum)),
                    _ => (one, None),
                };
            }
            CostModel::Contains if matches!(types.get(1), Some(Type::List(_))) => size(1),
            CostModel::Contains => one,
            CostModel::Read(times) => {
                let keeps_size = !matches!(&*call.name, "strings.quote" | "format");
                return (size(0).scaled(READ * f64::from(times)), keeps_size.then(|| size(0)));
            }
            CostModel::Recode if !is_text(0) || types.first().is_some_and(|of| of.name() == &*call.name) => {
                one
            }
            CostModel::Recode => {
                let own = size(0);
                let is_text = matches!(types.first(), Some(Type::String));
                let max_size = if is_text { own.max.saturating_mul(4) } else { own.max };
                let min_size = if is_text { own.min } else { own.min / 4 };
                return (own.scaled(READ), Some(Range { min: min_size, max: max_size }));
            }
            CostModel::Prefix => size(1).scaled(READ),
            CostModel::Search => size(0).scaled(READ).times(size(1).scaled(READ)),
            CostModel::Match => {
                let cost = size(0).plus(one).scaled(READ).times(size(1).scaled(PATTERN));
                return (cost, (&*call.name != "matches").then(|| Range { min: 0, max: size(0).max }));
            }
            CostModel::Walk => match types.first() {
                Some(Type::List(item)) => {
                    let reads = matches!(**item, Type::String | Type::Bytes);
                    let item = call.args.first().map_or(Range::UNKNOWN, |list| self.item_size(*list));
                    size(0).times(if reads { one.plus(item.scaled(READ)) } else { one })
                }
                _ => size(0).scaled(READ),
            },
            CostModel::Replace => {
                return (size(0).scaled(READ * 2.0), Some(replaced(size(0), size(1), size(2))));
            }
            CostModel::Split => {
                let max_size = self.literal_int(call.args.get(2), size(0).max);
                return (size(0).scaled(READ * 2.0), Some(Range { min: 0, max: max_size }));
            }
            CostModel::JoinAll => {
                let (list, item) =
                    (size(0), call.args.first().map_or(Range::UNKNOWN, |list| self.item_size(*list)));
                let mut text = list.times(item);
                if call.args.len() > 1 {
                    let between = Range { min: list.min.saturating_sub(1), max: list.max.saturating_sub(1) };
                    text = text.plus(size(1).times(between));
                }
                return (text.scaled(READ), Some(text));
            }
            CostModel::Sets(times) => size(0).times(size(1)).scaled(f64::from(times)).plus(one),
            CostModel::Make => {
                let count = match &*call.name {
                    "slice" => {
                        let (from, to) = (
                            self.literal_int(call.args.get(1), 0),
                            self.literal_int(call.args.get(2), size(0).max),
                        );
                        Range::exactly(to.saturating_sub(from))
                    }
                    "lists.range" => Range::exactly(self.literal_int(call.args.first(), u64::MAX)),
                    _ => size(0),
                };
                return made(count, 1.0);
            }
            #[expect(clippy::cast_precision_loss, reason = "upstream's arithmetic")]
            CostModel::Flatten => {
                let depth =
                    if call.args.len() > 1 { self.literal_int(call.args.get(1), u64::MAX) } else { 1 };
                return made(size(0), depth as f64);
            }
            CostModel::Order => {
                let reads = matches!(types.first(), Some(Type::List(item)) if matches!(**item, Type::String | Type::Bytes));
                return made(
                    size(0).times(size(0)),
                    if reads && &*call.name == "sort" { 2.0 + READ } else { 2.0 },
                );
            }
            CostModel::ContainsIp | CostModel::ContainsCidr => {
                let mut cost = ADDRESS.plus(ADDRESS).scaled(READ);
                if cost_model == CostModel::ContainsCidr {
                    cost = cost.plus(ADDRESS.scaled(READ)).plus(one);
                }
                if is_text(1) { cost.plus(size(1).scaled(READ)) } else { cost }
            }
            CostModel::Validate => size(1).scaled(READ).scaled(128.0 * PATTERN),
        };
        (cost, None)
    }
}

/// The size of a text in which parts were replaced.
fn replaced(text: Range, old: Range, new: Range) -> Range {
    let max_size = if old.min == 0 {
        text.max.saturating_add(1).saturating_mul(new.max).saturating_add(text.max)
    } else if new.max <= old.min {
        text.max
    } else {
        text.max.div_ceil(old.min).saturating_mul(new.max)
    };
    let min_size = if old.max == 0 {
        text.min.saturating_add(1).saturating_mul(new.min).saturating_add(text.min)
    } else if old.max <= new.min {
        text.min
    } else {
        text.min.div_ceil(old.max).saturating_mul(new.min)
    };
    Range { min: min_size, max: max_size }
}
