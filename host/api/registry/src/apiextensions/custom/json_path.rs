//! The JSONPath of printer columns, in the dialect of client-go's `util/jsonpath`.
//!
//! A path yields what client-go yields. Where client-go fails, for example because one item has another type, this
//! implementation skips that item.

mod parser;

use serde_json::Value;
use std::cmp::Ordering;

/// How many values the columns of one object may visit in total. Each union or `..` in a path multiplies the work.
const MAX_VISITS: usize = 200_000;

/// A parsed path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JsonPath(Vec<Step>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    /// `.name`
    Field(String),
    /// `.*` or `[*]`
    Wildcard,
    /// `..`: the value, and all objects and lists below it.
    Descendants,
    /// `[1]`, or `[-1]` for the last item.
    Index(isize),
    /// `[start:end:step]`
    Slice { start: isize, end: Option<isize>, step: usize },
    /// `[a,b]`: the results of each path in turn.
    Union(Vec<JsonPath>),
    /// `[?(@.a)]` or `[?(@.a == "b")]`
    Filter { left: JsonPath, comparison: Option<(Operator, JsonPath)> },
    /// A string, number or boolean.
    Literal(Value),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// The work that is left for the columns of one object.
pub(crate) struct Budget(usize);

impl Default for Budget {
    fn default() -> Self {
        Self(MAX_VISITS)
    }
}

impl Budget {
    /// Returns `None` once the budget is exhausted.
    fn spend(&mut self, visits: usize) -> Option<()> {
        self.0 = self.0.saturating_sub(visits);
        (self.0 > 0).then_some(())
    }
}

impl JsonPath {
    /// Returns `None` if the path is invalid.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        parser::parse(text)
    }

    /// Returns the first value that the path selects, or `None` if there is none or the budget is exhausted.
    pub(crate) fn first<'a>(&'a self, value: &'a Value, budget: &mut Budget) -> Option<&'a Value> {
        self.select(&[value], budget)?.into_iter().next()
    }

    fn select<'a>(&'a self, roots: &[&'a Value], budget: &mut Budget) -> Option<Vec<&'a Value>> {
        let mut values = roots.to_vec();
        for step in &self.0 {
            budget.spend(values.len() + 1)?;
            values = step.apply(&values, budget)?;
        }
        Some(values)
    }
}

impl Step {
    fn apply<'a>(&'a self, values: &[&'a Value], budget: &mut Budget) -> Option<Vec<&'a Value>> {
        let mut selected = Vec::new();
        let values_and_items =
            values.iter().map(|value| (*value, value.as_array().map_or(&[][..], Vec::as_slice)));

        match self {
            Self::Literal(literal) => selected.push(literal),
            Self::Field(name) => selected.extend(values.iter().copied().filter_map(|value| value.get(name))),
            Self::Index(index) => {
                selected.extend(values_and_items.filter_map(|(_, items)| items.get(offset(*index, items)?)));
            }
            Self::Union(paths) => {
                for path in paths {
                    selected.extend(path.select(values, budget)?);
                }
            }
            Self::Wildcard => {
                for (value, items) in values_and_items {
                    budget.spend(value.as_object().map_or(items.len(), serde_json::Map::len))?;
                    selected.extend(children(value));
                }
            }
            Self::Descendants => {
                let mut pending: Vec<&Value> = values.iter().rev().copied().collect();
                while let Some(value) = pending.pop() {
                    budget.spend(1)?;
                    let before = pending.len();
                    pending.extend(children(value).rev());
                    if pending.len() > before {
                        selected.push(value);
                    }
                }
            }
            Self::Slice { start, end, step } => {
                for (_, items) in values_and_items {
                    let sliced = slice(items, *start, *end).unwrap_or_default();
                    budget.spend(sliced.len())?;
                    selected.extend(sliced.iter().step_by(*step));
                }
            }
            Self::Filter { left, comparison } => {
                for item in values_and_items.flat_map(|(_, items)| items) {
                    budget.spend(1)?;
                    let found = left.select(&[item], budget)?;
                    let passes = match comparison {
                        None => !found.is_empty(),
                        Some((operator, right)) => operator.holds(&found, &right.select(&[item], budget)?),
                    };
                    if passes {
                        selected.push(item);
                    }
                }
            }
        }
        Some(selected)
    }
}

impl Operator {
    /// Only single values of the same type can be compared.
    fn holds(self, left: &[&Value], right: &[&Value]) -> bool {
        let ordering = match (left, right) {
            ([Value::String(left)], [Value::String(right)]) => Some(left.cmp(right)),
            ([Value::Bool(left)], [Value::Bool(right)]) => Some(left.cmp(right)),
            ([Value::Number(left)], [Value::Number(right)]) => match (left.as_i64(), right.as_i64()) {
                (Some(left), Some(right)) => Some(left.cmp(&right)),
                _ => left.as_f64().partial_cmp(&right.as_f64()),
            },
            _ => None,
        };

        ordering.is_some_and(match self {
            Self::Equal => Ordering::is_eq,
            Self::NotEqual => Ordering::is_ne,
            Self::Less => Ordering::is_lt,
            Self::LessOrEqual => Ordering::is_le,
            Self::Greater => Ordering::is_gt,
            Self::GreaterOrEqual => Ordering::is_ge,
        })
    }
}

fn children(value: &Value) -> impl DoubleEndedIterator<Item = &Value> {
    let items = value.as_array().into_iter().flatten();
    items.chain(value.as_object().into_iter().flat_map(serde_json::Map::values))
}

/// A negative index counts from the end.
fn offset(index: isize, items: &[Value]) -> Option<usize> {
    usize::try_from(index).ok().or_else(|| items.len().checked_add_signed(index))
}

/// Returns `None` if a bound is outside of the list: client-go does not clamp it.
fn slice(items: &[Value], start: isize, end: Option<isize>) -> Option<&[Value]> {
    let end = end.map_or(Some(items.len()), |end| offset(end, items))?;
    items.get(offset(start, items)?..end)
}

#[cfg(test)]
mod tests;
