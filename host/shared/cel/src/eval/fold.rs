//! Evaluates comprehension macros over lists and maps.
//!
//! Upstream expands them to loops and charges for each step, so the costs here do the same.

use super::{Activation, Failure, Outcome};
use crate::ast::{Bind, Binding, Fold, FoldKind};
use crate::cost::{NEW_LIST, NEW_MAP};
use crate::functions::lists::sorted;
use crate::program::Program;
use crate::value::{Key, Value};
use std::collections::BTreeMap;

/// The partial result of a macro.
struct Found<'a> {
    items: Vec<Value<'a>>,
    entries: BTreeMap<Key, Value<'a>>,
    count: usize,
    failure: Option<Failure>,
}

impl<'a> Activation<'a> {
    pub(super) fn fold(&mut self, program: &'a Program, fold: &'a Fold) -> Outcome<'a> {
        let range = self.eval(program, fold.range)?;
        self.charge(match fold.goal {
            FoldKind::List | FoldKind::Filter => NEW_LIST + 1,
            FoldKind::Map | FoldKind::Entries => NEW_MAP + 1,
            FoldKind::ExistsOne => 2,
            FoldKind::All | FoldKind::Exists => 1,
        })?;
        let (items, entries, count, failure) = (Vec::new(), BTreeMap::new(), 0, None);
        let mut found = Found { items, entries, count, failure };
        let has_two = fold.names.len() == 2;
        let mark = self.locals.len();
        let mut step = |this: &mut Self, first: Value<'a>, second: Option<Value<'a>>| {
            this.locals.push(first);
            this.locals.extend(second);
            let decided = this.step(program, fold, mark, &mut found);
            this.locals.truncate(mark);
            decided
        };
        match &range {
            Value::List(list) => {
                for at in 0..list.len() {
                    let Some(item) = list.get(at).transpose()? else { break };
                    let index = Value::Int(i64::try_from(at).unwrap_or(i64::MAX));
                    let (first, second) = if has_two { (index, Some(item)) } else { (item, None) };
                    if let Some(decided) = step(self, first, second)? {
                        return Ok(decided);
                    }
                }
            }
            Value::Map(map) => {
                for key in map.keys() {
                    let key = key.value();
                    let value = if has_two { map.get(&key).transpose()? } else { None };
                    if let Some(decided) = step(self, key, value)? {
                        return Ok(decided);
                    }
                }
            }
            other => return Err(not_iterable(other, has_two)),
        }
        if let Some(failure) = found.failure {
            return Err(failure);
        }
        Ok(match fold.goal {
            FoldKind::All => Value::Bool(true),
            FoldKind::Exists => Value::Bool(false),
            FoldKind::ExistsOne => Value::Bool(found.count == 1),
            FoldKind::List | FoldKind::Filter => Value::list(found.items),
            FoldKind::Map | FoldKind::Entries => Value::map(found.entries),
        })
    }

    /// Processes one item, whose local variables start at `mark`. Returns the result once it is determined.
    fn step(
        &mut self,
        program: &'a Program,
        fold: &'a Fold,
        mark: usize,
        found: &mut Found<'a>,
    ) -> Result<Option<Value<'a>>, Failure> {
        if let Some(filter) = fold.filter {
            match self.eval(program, filter)? {
                Value::Bool(true) => {}
                Value::Bool(false) => {
                    self.charge(1)?;
                    return Ok(None);
                }
                _ => return Err(Failure::no_overload()),
            }
        }
        let body = self.eval(program, fold.body);
        match fold.goal {
            FoldKind::All | FoldKind::Exists => {
                let is_any = fold.goal == FoldKind::Exists;
                self.charge(if is_any { 4 } else { 3 })?;
                match body {
                    Ok(Value::Bool(is)) if is == is_any => return Ok(Some(Value::Bool(is_any))),
                    Ok(Value::Bool(_)) => {}
                    Err(Failure::TooExpensive) => return Err(Failure::TooExpensive),
                    Ok(_) => found.failure = found.failure.take().or(Some(Failure::no_overload())),
                    Err(failure) => found.failure = found.failure.take().or(Some(failure)),
                }
            }
            FoldKind::ExistsOne | FoldKind::Filter => match body? {
                Value::Bool(false) => self.charge(1)?,
                Value::Bool(true) if fold.goal == FoldKind::ExistsOne => {
                    self.charge(2)?;
                    found.count += 1;
                }
                Value::Bool(true) => {
                    self.charge(3 + NEW_LIST)?;
                    found.items.extend(self.locals.get(mark).cloned());
                }
                _ => return Err(Failure::no_overload()),
            },
            FoldKind::List => {
                self.charge(2 + NEW_LIST)?;
                found.items.push(body?);
            }
            FoldKind::Map => {
                self.charge(3)?;
                let key = self.locals.get(mark).and_then(Key::of).ok_or_else(Failure::no_overload)?;
                insert(&mut found.entries, key, body?)?;
            }
            FoldKind::Entries => {
                self.charge(2)?;
                let Value::Map(map) = body? else { return Err(Failure::no_overload()) };
                for key in map.keys() {
                    let Some(value) = map.get(&key.value()).transpose()? else { continue };
                    insert(&mut found.entries, key, value)?;
                }
            }
        }
        Ok(None)
    }

    /// Evaluates `cel.bind`.
    pub(super) fn bind_variable(&mut self, program: &'a Program, bind: &'a Bind) -> Outcome<'a> {
        let mark = self.failed.len();
        let value = match self.eval(program, bind.value) {
            Ok(value) => value,
            Err(Failure::TooExpensive) => return Err(Failure::TooExpensive),
            Err(failure) => {
                self.failed.push((self.locals.len(), failure));
                Value::Null
            }
        };
        self.locals.push(value);
        let body = self.eval(program, bind.body);
        self.locals.pop();
        self.failed.truncate(mark);
        body
    }

    pub(super) fn bind(&mut self, program: &'a Program, bind: &'a Bind) -> Outcome<'a> {
        let value = self.eval(program, bind.value)?;
        self.charge(NEW_LIST + 3)?;
        let with = |this: &mut Self, value: Value<'a>| {
            this.locals.push(value);
            let body = this.eval(program, bind.body);
            this.locals.pop();
            body
        };
        match (bind.binding, value) {
            (Binding::OptMap | Binding::OptFlatMap, Value::Optional(None)) => Ok(Value::Optional(None)),
            (Binding::OptMap, Value::Optional(Some(value))) => with(self, (*value).clone()).map(Value::some),
            (Binding::OptFlatMap, Value::Optional(Some(value))) => with(self, (*value).clone()),
            (Binding::OptMap | Binding::OptFlatMap, other) => {
                Err(Failure::new(format!("no such overload: hasValue({})", other.type_name())))
            }
            (Binding::SortBy, Value::List(list)) => {
                let items = list.to_vec()?;
                let n = items.len() as u64;
                self.charge(n.saturating_mul(n).saturating_mul(2).saturating_add(1 + NEW_LIST))?;
                let mut keyed = Vec::with_capacity(items.len());
                for item in items {
                    keyed.push((with(self, item.clone())?, item));
                }
                sorted(keyed).map(Value::list)
            }
            _ => Err(Failure::no_overload()),
        }
    }
}

/// cel-go's error for a macro on a value that is neither a list nor a map. It names the Go type.
fn not_iterable(range: &Value<'_>, has_two_variables: bool) -> Failure {
    let name = match range {
        Value::Null => "types.Null",
        Value::Bool(_) => "types.Bool",
        Value::Int(_) => "types.Int",
        Value::Double(_) => "types.Double",
        Value::String(_) => "types.String",
        Value::Optional(_) => "*types.Optional",
        other => other.type_name(),
    };
    Failure::new(match has_two_variables {
        true => format!("unsupported comprehension range type: {name}"),
        false => format!("got '{name}', expected iterable type"),
    })
}

fn insert<'a>(entries: &mut BTreeMap<Key, Value<'a>>, key: Key, value: Value<'a>) -> Result<(), Failure> {
    if entries.contains_key(&key) {
        let shown = crate::functions::template::plain(&key.value());
        return Err(Failure::new(format!("insert failed: key {shown} already exists")));
    }
    entries.insert(key, value);
    Ok(())
}
