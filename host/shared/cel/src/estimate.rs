//! Estimates the worst-case cost of an expression from the size bounds in schemas.
//!
//! Source: `cel-go/checker/cost.go`. The estimates decide which rules a CRD may have, so they must match upstream's.

mod calls;
mod path;

use crate::ast::{Binding, Expr, Fold, FoldKind, Form, NodeId};
use crate::cost::{NEW_LIST, NEW_MAP, NEW_OBJECT};
use crate::declared::Decl;
use crate::program::Program;
use crate::types::Type;
use crate::value::Value;
use path::{Path, Step};

/// A lower and an upper bound.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Range {
    pub(crate) min: u64,
    pub(crate) max: u64,
}

impl Range {
    pub(crate) const UNKNOWN: Self = Self { min: 0, max: u64::MAX };

    pub(crate) const fn exactly(n: u64) -> Self {
        Self { min: n, max: n }
    }

    pub(crate) const fn plus(self, other: Self) -> Self {
        Self { min: self.min.saturating_add(other.min), max: self.max.saturating_add(other.max) }
    }

    pub(crate) const fn times(self, other: Self) -> Self {
        Self { min: self.min.saturating_mul(other.min), max: self.max.saturating_mul(other.max) }
    }

    pub(crate) fn or(self, other: Self) -> Self {
        Self { min: self.min.min(other.min), max: self.max.max(other.max) }
    }

    /// Multiplies both bounds by `factor`, rounding up.
    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "upstream's arithmetic; floats outside the range saturate"
    )]
    pub(crate) fn scaled(self, factor: f64) -> Self {
        let scaled = |n: u64| (n as f64 * factor).ceil() as u64;
        Self { min: scaled(self.min), max: scaled(self.max) }
    }
}

/// Sizes of the items of a list, or of the keys and values of a map.
#[derive(Clone, Copy, Debug)]
struct Entries {
    keys: Range,
    values: Range,
}

/// What is known about a node or local variable, other than its cost.
#[derive(Clone, Copy, Debug, Default)]
struct Known<'p> {
    size: Option<Range>,
    entries: Option<Entries>,
    /// The declaration that the value comes from.
    decl: Option<&'p Decl>,
}

struct Estimator<'p> {
    program: &'p Program,
    /// Indexed by node.
    known: Vec<Known<'p>>,
    locals: Vec<Local<'p>>,
    /// Indexed by node.
    paths: Vec<Path<'p>>,
}

/// A variable that a macro binds.
#[derive(Clone, Copy, Debug, Default)]
struct Local<'p> {
    known: Known<'p>,
    path: Path<'p>,
}

impl Program {
    /// Returns the worst-case cost.
    #[must_use]
    pub fn estimate(&self) -> u64 {
        let known = vec![Known::default(); self.ast.len()];
        let paths = vec![Path::None; self.ast.len()];
        let mut estimator = Estimator { program: self, known, locals: Vec::new(), paths };
        estimator.cost(self.root).max
    }
}

/// The declaration of map keys, which schemas do not describe.
static KEY: Decl = Decl::plain(Type::String);

impl<'p> Estimator<'p> {
    fn known(&self, id: NodeId) -> Known<'p> {
        self.known.get(id).copied().unwrap_or_default()
    }

    fn learn(&mut self, id: NodeId, known: Known<'p>) {
        if let Some(place) = self.known.get_mut(id) {
            *place = known;
        }
    }

    fn type_of(&self, id: NodeId) -> &'p Type {
        self.program.types.get(id).unwrap_or(&Type::Error)
    }

    /// Returns the size bounds of a value, if known.
    fn size(&self, id: NodeId) -> Option<Range> {
        let known = self.known(id);
        let literal = match self.program.ast.expr(id) {
            Expr::Literal(Value::Type(_)) => None,
            Expr::Literal(value) => Some(crate::cost::size(value)),
            Expr::List(items) => Some(items.len() as u64),
            Expr::Map(pairs) => Some(pairs.len() as u64),
            _ => None,
        };
        let declared = known.decl.map(|decl| Range { min: 0, max: decl.max_size });
        let scalar = self.type_of(id).is_scalar().then(|| Range::exactly(1));
        let tracked = known.size.or(declared).or(scalar);
        literal.map(Range::exactly).or_else(|| self.path(id).limit(tracked))
    }

    fn size_or_all(&self, id: NodeId) -> Range {
        self.size(id).unwrap_or(Range::UNKNOWN)
    }

    fn cost(&mut self, id: NodeId) -> Range {
        let program = self.program;
        match program.ast.expr(id) {
            Expr::Literal(_) | Expr::Broken | Expr::Ident(_) => Range::default(),
            Expr::Variable(at) => {
                let decl = program.variables.get(*at).map(|variable| &variable.decl);
                self.learn(id, Known { decl, ..Known::default() });
                self.set_path(id, self.root());
                Range::exactly(1)
            }
            Expr::Local(at) => {
                let local = self.locals.get(*at).copied().unwrap_or_default();
                self.learn(id, local.known);
                self.set_path(id, local.path);
                Range::exactly(1)
            }
            Expr::Composed(_) => Range::exactly(1),
            Expr::Select { of, field, form } => {
                let inner = self.cost(*of);
                if *form == Form::Test {
                    return inner;
                }
                let decl = self.known(*of).decl.and_then(|decl| match &decl.of {
                    Type::Map(_) => decl.items.as_deref(),
                    _ => decl.field(field),
                });
                self.learn(id, Known { decl, ..Known::default() });
                if *form == Form::Plain {
                    self.set_path(id, self.step(*of, Step::Field(field)));
                }
                let is_free =
                    *form == Form::Plain && !matches!(self.type_of(*of), Type::Map(_) | Type::Object(_));
                if is_free { inner } else { inner.plus(Range::exactly(1)) }
            }
            Expr::Call(call) => self.call(id, call),
            Expr::Logic { terms, .. } => {
                let costs: Vec<Range> = terms.iter().map(|term| self.cost(*term)).collect();
                let max = costs.iter().fold(0_u64, |sum, cost| sum.saturating_add(cost.max));
                Range { min: costs.first().map_or(0, |first| first.min), max }
            }
            Expr::Choice { condition, yes, no } => {
                let (condition, a, b) = (self.cost(*condition), self.cost(*yes), self.cost(*no));
                let entries = match (self.known(*yes).entries, self.known(*no).entries) {
                    (Some(a), Some(b)) => Some(a.or(b)),
                    _ => None,
                };
                let size = Some(self.size_or_all(*yes).or(self.size_or_all(*no)));
                self.learn(id, Known { size, entries, decl: None });
                condition.plus(a.or(b))
            }
            Expr::List(items) => {
                let mut sum = Range::exactly(NEW_LIST);
                for (item, _) in items {
                    sum = sum.plus(self.cost(*item));
                }
                let values = items.iter().map(|(item, _)| self.size_or_all(*item)).reduce(Range::or);
                let entries = Entries { keys: Range::exactly(1), values: values.unwrap_or_default() };
                self.learn(id, Known { entries: Some(entries), ..Known::default() });
                sum
            }
            Expr::Map(pairs) => {
                let mut sum = Range::exactly(NEW_MAP);
                for pair in pairs {
                    sum = sum.plus(self.cost(pair.key)).plus(self.cost(pair.value));
                }
                let of = |sizes: Vec<Range>| sizes.into_iter().reduce(Range::or).unwrap_or_default();
                let keys = of(pairs.iter().map(|pair| self.size_or_all(pair.key)).collect());
                let values = of(pairs.iter().map(|pair| self.size_or_all(pair.value)).collect());
                self.learn(id, Known { entries: Some(Entries { keys, values }), ..Known::default() });
                sum
            }
            Expr::Object { fields, .. } => {
                let mut sum = Range::exactly(NEW_OBJECT);
                for field in fields {
                    sum = sum.plus(self.cost(field.value));
                }
                sum
            }
            Expr::Fold(fold) => self.fold(id, fold),
            Expr::Bind(bind) => {
                let value = self.cost(bind.value);
                let known = self.known(bind.value);
                if bind.binding == Binding::SortBy {
                    return self.sort_by(id, bind, value);
                }
                let is_let = bind.binding == Binding::Let;
                let size = if is_let { self.size(bind.value) } else { known.size };
                let path = if is_let { Path::Undeclared } else { Path::None };
                self.locals.push(Local { known: Known { size, ..known }, path });
                let body = self.cost(bind.body);
                self.locals.pop();
                let (size, entries) = (self.size(bind.body), self.known(bind.body).entries);
                self.learn(id, Known { size, entries, decl: None });
                if is_let {
                    return value.plus(body).plus(Range::exactly(NEW_LIST));
                }
                // The value is accessed twice: to test for presence, and to read it.
                let of = u64::from(bind.binding == Binding::OptMap);
                let present = value.plus(body).plus(Range::exactly(NEW_LIST + 1 + of));
                value.plus(Range::exactly(1)).plus(present.or(Range::exactly(1)))
            }
        }
    }

    /// Returns the variables that a macro binds when it iterates over a value.
    fn bound(&self, range: NodeId, has_two: bool) -> Vec<Local<'p>> {
        let known = self.known(range);
        let is_map = matches!(self.type_of(range), Type::Map(_));
        let entries = known.entries;
        let key = Known {
            size: entries.map(|entries| entries.keys),
            decl: known.decl.filter(|_| is_map).map(|_| &KEY),
            entries: None,
        };
        let value = Known {
            size: entries.map(|entries| entries.values),
            decl: known.decl.and_then(|decl| decl.items.as_deref()),
            entries: None,
        };
        let key = Local { known: key, path: self.step(range, Step::Keys) };
        let value = Local { known: value, path: self.step(range, Step::Items) };
        match (has_two, is_map) {
            (true, _) => vec![key, value],
            (false, true) => vec![key],
            (false, false) => vec![value],
        }
    }

    fn fold(&mut self, id: NodeId, fold: &'p Fold) -> Range {
        let range = self.cost(fold.range);
        let mark = self.locals.len();
        self.locals.extend(self.bound(fold.range, fold.names.len() == 2));
        let filter = fold.filter.map(|filter| self.cost(filter));
        let body = self.cost(fold.body);
        // The cost of adding an item to a list or an entry to a map. Skipping one costs 1.
        let added = |by: u64| body.plus(Range::exactly(by));
        let kept = match fold.goal {
            FoldKind::List => added(2 + NEW_LIST),
            FoldKind::Map => added(3),
            FoldKind::Entries => added(2),
            _ => Range::default(),
        };
        let (start, step) = match fold.goal {
            FoldKind::All => (1, Range { min: 3, max: body.max.saturating_add(3) }),
            FoldKind::Exists => (1, Range { min: 4, max: body.max.saturating_add(4) }),
            FoldKind::ExistsOne => (2, body.plus(Range { min: 1, max: 2 })),
            FoldKind::Filter => (NEW_LIST + 1, body.plus(Range { min: 1, max: NEW_LIST + 3 })),
            FoldKind::List | FoldKind::Map | FoldKind::Entries => {
                let start = if fold.goal == FoldKind::List { NEW_LIST } else { NEW_MAP };
                let step = filter.map_or(kept, |filter| filter.plus(kept.or(Range::exactly(1))));
                (start + 1, step)
            }
        };
        let count = self.size_or_all(fold.range);
        let known = match fold.goal {
            FoldKind::All | FoldKind::Exists | FoldKind::ExistsOne => {
                Known { size: Some(Range::exactly(1)), ..Known::default() }
            }
            FoldKind::Map | FoldKind::Entries => Known { size: Some(count), ..Known::default() },
            FoldKind::List | FoldKind::Filter => {
                let item = match fold.goal {
                    FoldKind::List => self.size_or_all(fold.body),
                    _ => self
                        .locals
                        .get(mark)
                        .and_then(|local| {
                            local.path.limit(local.known.size.or(local.known.decl.map(of_decl)))
                        })
                        .unwrap_or(Range::UNKNOWN),
                };
                let entries = Entries { keys: Range::exactly(1), values: Range { min: 0, max: item.max } };
                Known { size: Some(count), entries: Some(entries), decl: None }
            }
        };
        self.locals.truncate(mark);
        self.learn(id, known);
        range.plus(Range::exactly(start)).plus(count.times(step))
    }

    fn sort_by(&mut self, id: NodeId, bind: &'p crate::ast::Bind, value: Range) -> Range {
        let count = self.size_or_all(bind.value);
        let mark = self.locals.len();
        self.locals.extend(self.bound(bind.value, false));
        let body = self.cost(bind.body);
        self.locals.truncate(mark);
        self.learn(id, Known { size: Some(count.times(count)), ..Known::default() });
        let factor = if matches!(self.type_of(bind.body), Type::String | Type::Bytes) { 2.1 } else { 2.0 };
        let map = count.times(body.plus(Range::exactly(2 + NEW_LIST)));
        let order = count.times(count).scaled(factor);
        value.plus(map).plus(order).plus(Range::exactly(3 * NEW_LIST + 4))
    }
}

fn of_decl(decl: &Decl) -> Range {
    Range { min: 0, max: decl.max_size }
}

impl Entries {
    fn or(self, other: Self) -> Self {
        Self { keys: self.keys.or(other.keys), values: self.values.or(other.values) }
    }
}
