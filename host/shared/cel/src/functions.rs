//! The function library: each function's signatures, cost and implementation.
//!
//! A signature is written `string.(string, int) -> int`. The type before the dot is the receiver of a member function,
//! and a capital letter is a type parameter.

pub(crate) mod authorize;
pub(crate) mod convert;
pub(crate) mod format;
pub(crate) mod lists;
pub(crate) mod net;
pub(crate) mod operators;
pub(crate) mod optional;
pub(crate) mod quantity;
pub(crate) mod regex;
pub(crate) mod semver;
pub(crate) mod strings;
pub(crate) mod template;
pub(crate) mod time;
pub(crate) mod url;

use crate::authorizer::{AUTHORIZER, RESOURCE_CHECK};
use crate::cost::{CostModel, tenths};
use crate::eval::Failure;
use crate::pattern::{Pattern, PatternError};
use crate::types::Type;
use crate::value::{List, Opaque, Value};
use std::cell::Cell;
use std::collections::HashMap;
use std::sync::LazyLock;

pub(crate) type Outcome<'a> = Result<Value<'a>, Failure>;

/// The arguments of a call.
pub(crate) struct Args<'c, 'a> {
    pub(crate) values: &'c [Value<'a>],
    /// The compiled second argument of a function that takes a pattern.
    pub(crate) pattern: Option<Result<&'c Pattern, &'c PatternError>>,
    /// The remaining cost budget.
    pub(crate) left: Cell<u64>,
}

impl<'a> Args<'_, 'a> {
    pub(crate) fn get(&self, at: usize) -> Option<&Value<'a>> {
        self.values.get(at)
    }

    /// Charges for a value that the function is about to build.
    pub(crate) fn charge(&self, cost: u64) -> Result<(), Failure> {
        self.left.set(self.left.get().checked_sub(cost).ok_or(Failure::TooExpensive)?);
        Ok(())
    }

    /// Charges for a string of this many bytes.
    pub(crate) fn charge_text(&self, bytes: usize) -> Result<(), Failure> {
        self.charge(tenths(bytes as u64, 1))
    }

    pub(crate) fn text(&self, at: usize) -> Result<&str, Failure> {
        match self.get(at) {
            Some(Value::String(text)) => Ok(text),
            _ => Err(Failure::no_overload()),
        }
    }

    pub(crate) fn int(&self, at: usize) -> Result<i64, Failure> {
        match self.get(at) {
            Some(Value::Int(number)) => Ok(*number),
            _ => Err(Failure::no_overload()),
        }
    }

    pub(crate) fn list(&self, at: usize) -> Result<&List<'a>, Failure> {
        match self.get(at) {
            Some(Value::List(list)) => Ok(list),
            _ => Err(Failure::no_overload()),
        }
    }

    pub(crate) fn opaque(&self, at: usize) -> Result<&Opaque<'a>, Failure> {
        match self.get(at) {
            Some(Value::Opaque(opaque)) => Ok(opaque),
            _ => Err(Failure::no_overload()),
        }
    }
}

/// A function as declared in its module.
pub(crate) struct Function {
    pub(crate) name: &'static str,
    pub(crate) cost_model: CostModel,
    pub(crate) signatures: &'static [&'static str],
    pub(crate) run: for<'a> fn(&Args<'_, 'a>) -> Outcome<'a>,
}

impl Function {
    pub(crate) const fn new(
        name: &'static str,
        cost_model: CostModel,
        signatures: &'static [&'static str],
        run: for<'a> fn(&Args<'_, 'a>) -> Outcome<'a>,
    ) -> Self {
        Self { name, cost_model, signatures, run }
    }
}

/// A function with parsed signatures.
pub(crate) struct Entry {
    pub(crate) function: &'static Function,
    pub(crate) overloads: Vec<Overload>,
}

impl Entry {
    /// Completes the error of a call whose arguments have the wrong types, in cel-go's words.
    pub(crate) fn explain(&self, failure: Failure, args: &[Value<'_>]) -> Failure {
        if failure != Failure::no_overload() {
            return failure;
        }

        let name = self.function.name;
        let types: Vec<&str> = args.iter().map(Value::type_name).collect();
        let accepts_first =
            |overload: &Overload| overload.args.first().map(Type::name) == types.first().copied();
        match name {
            "!_" | "@in" | "_[_]" | "_[?_]" => failure,
            "contains" | "startsWith" | "endsWith" | "matches" | "find" | "findAll" => failure,
            // cel-go dispatches these on their first argument.
            _ if name == "size" || name.ends_with('_') => match self.overloads.iter().any(accepts_first) {
                true => failure,
                false => Failure::new(format!("{failure}: {name}")),
            },
            _ => Failure::new(format!("{failure}: {name}({})", types.join(", "))),
        }
    }
}

impl std::fmt::Debug for Entry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.function.name)
    }
}

#[derive(Debug)]
pub(crate) struct Overload {
    pub(crate) is_member: bool,
    /// The argument types, starting with the receiver.
    pub(crate) args: Vec<Type>,
    pub(crate) result: Type,
    /// The number of type parameters.
    pub(crate) params: usize,
}

static ENTRIES: LazyLock<HashMap<&'static str, Entry>> = LazyLock::new(|| {
    let all = [
        authorize::ALL,
        convert::ALL,
        format::ALL,
        lists::ALL,
        net::ALL,
        operators::ALL,
        optional::ALL,
        quantity::ALL,
        regex::ALL,
        semver::ALL,
        strings::ALL,
        time::ALL,
        url::ALL,
    ];
    let entry = |function: &'static Function| {
        let overloads = function.signatures.iter().filter_map(|text| overload(text)).collect();
        (function.name, Entry { function, overloads })
    };
    all.into_iter().flatten().map(entry).collect()
});

pub(crate) fn find(name: &str) -> Option<&'static Entry> {
    ENTRIES.get(name)
}

fn overload(text: &str) -> Option<Overload> {
    let (args, result) = text.split_once(" -> ")?;
    let open = if args.starts_with('(') { 0 } else { args.find(".(")? + 1 };
    let (target, args) = args.split_at(open);
    let mut params = 0;
    let mut read = |text: &str| {
        let of = type_of(text)?;
        count(&of, &mut params);
        Some(of)
    };
    let mut types = Vec::new();
    if let Some(target) = target.strip_suffix('.') {
        types.push(read(target)?);
    }
    for arg in split(args.strip_prefix('(')?.strip_suffix(')')?) {
        types.push(read(arg)?);
    }
    let result = read(result)?;
    Some(Overload { is_member: !target.is_empty(), args: types, result, params })
}

fn count(of: &Type, params: &mut usize) {
    match of {
        Type::Param(param) => *params = (*params).max(param + 1),
        Type::List(inner) | Type::Optional(inner) | Type::Type(inner) => count(inner, params),
        Type::Map(of) => {
            count(&of.0, params);
            count(&of.1, params);
        }
        _ => {}
    }
}

/// Splits at commas that are outside parentheses.
fn split(text: &str) -> Vec<&str> {
    let (mut out, mut depth, mut from) = (Vec::new(), 0, 0);
    for (at, c) in text.char_indices() {
        match c {
            '(' => depth += 1,
            ')' => depth -= 1,
            ',' if depth == 0 => {
                out.extend(text.get(from..at));
                from = at + 1;
            }
            _ => {}
        }
    }
    out.extend(text.get(from..));
    out.into_iter().map(str::trim).filter(|part| !part.is_empty()).collect()
}

fn type_of(text: &str) -> Option<Type> {
    if let Some((name, inner)) = text.strip_suffix(')').and_then(|text| text.split_once('(')) {
        let mut inner = split(inner).into_iter().map(type_of);
        let first = inner.next()??;
        return match name {
            "list" => Some(Type::list(first)),
            "map" => Some(Type::map(first, inner.next()??)),
            "optional" => Some(Type::optional(first)),
            "type" => Some(Type::Type(first.into())),
            _ => None,
        };
    }
    let found = match text {
        "A" => Type::Param(0),
        "B" => Type::Param(1),
        "dyn" => Type::Dyn,
        "timestamp" => Type::Timestamp,
        "duration" => Type::Duration,
        "quantity" => Type::Opaque("kubernetes.Quantity"),
        "ip" => Type::Opaque("net.IP"),
        "cidr" => Type::Opaque("net.CIDR"),
        "url" => Type::Opaque("kubernetes.URL"),
        "semver" => Type::Opaque("kubernetes.Semver"),
        "format" => Type::Opaque("kubernetes.NamedFormat"),
        "authorizer" => Type::Opaque(AUTHORIZER),
        "path-check" => Type::Opaque("kubernetes.authorization.PathCheck"),
        "group-check" => Type::Opaque("kubernetes.authorization.GroupCheck"),
        "resource-check" => Type::Opaque(RESOURCE_CHECK),
        "decision" => Type::Opaque("kubernetes.authorization.Decision"),
        other => Type::named(other)?,
    };
    Some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_signature_parses() {
        for entry in ENTRIES.values() {
            let function = entry.function;
            assert_eq!(entry.overloads.len(), function.signatures.len(), "{}", function.name);
        }
    }

    #[test]
    fn the_receiver_is_the_first_argument() {
        let read = overload("map(A, list(B)).(A, int) -> optional(B)").unwrap();
        let map = Type::map(Type::Param(0), Type::list(Type::Param(1)));
        assert_eq!(read.args, [map, Type::Param(0), Type::Int]);
        assert_eq!((read.is_member, read.params), (true, 2));
        assert!(!overload("(A, list(A)) -> bool").unwrap().is_member);
    }
}
