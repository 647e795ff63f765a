//! Overload resolution for function calls.

use super::Checker;
use crate::ast::{Expr, NodeId};
use crate::functions::{Entry, find};
use crate::types::{Type, signature};

impl Checker<'_> {
    /// Reports that no overload matches.
    pub(super) fn no_overload(&mut self, at: u32, name: &str, given: &[Type], is_member: bool) -> Type {
        let given: Vec<Type> = given.iter().map(|of| self.solver.resolve(of, true)).collect();
        let shown = signature(&given, is_member);
        self.report(at, format!("found no matching overload for '{name}' applied to '{shown}'"));
        Type::Error
    }

    pub(super) fn call(&mut self, at: u32, expr: Expr) -> (Expr, Type) {
        let Expr::Call(mut call) = expr else { return (expr, Type::Error) };
        // `sets.contains(a, b)` has no receiver: the function's name contains a dot.
        if call.is_member
            && let Some(name) = call.args.first().and_then(|target| self.ast.qualified(*target))
            && let Some(entry) = find(&format!("{name}.{}", call.name))
        {
            call.name = entry.function.name.into();
            call.is_member = false;
            call.args.remove(0);
        }
        let given: Vec<Type> = call.args.iter().map(|arg| self.check(*arg)).collect();
        let Some(entry) = find(&call.name) else {
            let of = self.undeclared(at, &call.name);
            return (Expr::Call(call), of);
        };
        let (overloads, of) = self.overloads(entry, &given, call.is_member);
        let of = match of {
            Some(of) => of,
            None => self.no_overload(at, &call.name, &given, call.is_member),
        };
        call.function = Some(entry);
        call.overloads = overloads;
        (Expr::Call(call), of)
    }

    /// Returns the matching overloads and the result type, which is `Dyn` if they disagree.
    fn overloads(&mut self, entry: &Entry, given: &[Type], is_member: bool) -> (Vec<usize>, Option<Type>) {
        let (mut fitting, mut result) = (Vec::new(), None);
        for (at, overload) in entry.overloads.iter().enumerate() {
            if overload.is_member != is_member || overload.args.len() != given.len() {
                continue;
            }
            let first = self.solver.fresh_many(overload.params);
            let wanted: Vec<Type> = overload.args.iter().map(|of| shifted(of, first)).collect();
            if !self.solver.all_fit(given, &wanted) {
                continue;
            }
            fitting.push(at);
            let of = self.solver.resolve(&shifted(&overload.result, first), false);
            result = match result {
                None => Some(of),
                Some(before) if before == of => Some(before),
                Some(_) => Some(Type::Dyn),
            };
        }
        (fitting, result)
    }

    /// Returns the type of a subexpression once checking is complete.
    pub(super) fn type_of(&self, id: NodeId) -> &Type {
        self.types.get(id).unwrap_or(&Type::Error)
    }
}

/// Renumbers the type parameters of an overload for one call.
fn shifted(of: &Type, by: usize) -> Type {
    match of {
        Type::Param(param) => Type::Param(param + by),
        Type::List(item) => Type::list(shifted(item, by)),
        Type::Map(of) => Type::map(shifted(&of.0, by), shifted(&of.1, by)),
        Type::Optional(inner) => Type::optional(shifted(inner, by)),
        Type::Type(inner) => Type::Type(shifted(inner, by).into()),
        other => other.clone(),
    }
}
