//! Macros such as `has`, `all` and `map`, which look like calls but take names and expressions instead of values.

use crate::ast::{Bind, Binding, Expr, Fold, FoldKind, Form, NodeId};
use crate::parser::Parser;

/// The error that the standard macros report for an argument that is not a name.
const SIMPLE: &str = "argument must be a simple name";
const IDENTIFIER: &str = "argument is not an identifier";
const TAKEN: &str = "iteration variable overwrites accumulator variable";

/// Expands `has(a.b)`. Returns `None` if the name is not a macro.
pub(crate) fn global(parser: &mut Parser<'_>, at: u32, name: &str, args: &[NodeId]) -> Option<NodeId> {
    let [arg] = args else { return None };
    if name != "has" {
        return None;
    }
    if let Expr::Select { of, form: Form::Plain, .. } = parser.ast.expr(*arg) {
        let (of, place) = (*of, parser.ast.at(*arg));
        let Expr::Select { field, .. } = parser.ast.take(*arg) else { return None };
        return Some(parser.ast.add(place, Expr::Select { of, field, form: Form::Test }));
    }
    let place = parser.ast.at(*arg);
    parser.report(place, "invalid argument to has() macro");
    Some(parser.ast.add(at, Expr::Broken))
}

/// Expands `target.name(args)`. Returns `None` if the name is not a macro.
pub(crate) fn member(
    parser: &mut Parser<'_>,
    at: u32,
    name: &str,
    target: NodeId,
    args: &[NodeId],
) -> Option<NodeId> {
    use FoldKind::{All, Entries, Exists, ExistsOne, Filter, List, Map};
    let (goal, names, has_filter) = match (name, args.len()) {
        ("all", 2) => (All, 1, false),
        ("all", 3) => (All, 2, false),
        ("exists", 2) => (Exists, 1, false),
        ("exists", 3) => (Exists, 2, false),
        ("exists_one" | "existsOne", 2) => (ExistsOne, 1, false),
        ("exists_one" | "existsOne", 3) => (ExistsOne, 2, false),
        ("filter", 2) => (Filter, 1, false),
        ("map", 2) => (List, 1, false),
        ("map", 3) => (List, 1, true),
        ("transformList", 3) => (List, 2, false),
        ("transformList", 4) => (List, 2, true),
        ("transformMap", 3) => (Map, 2, false),
        ("transformMap", 4) => (Map, 2, true),
        ("transformMapEntry", 3) => (Entries, 2, false),
        ("transformMapEntry", 4) => (Entries, 2, true),
        ("optMap", 2) => return bind(parser, at, Binding::OptMap, target, args),
        ("optFlatMap", 2) => return bind(parser, at, Binding::OptFlatMap, target, args),
        ("sortBy", 2) => return bind(parser, at, Binding::SortBy, target, args),
        ("bind", 3) if parser.binds && parser.ast.qualified(target).as_deref() == Some("cel") => {
            let [name, value, body] = args else { return None };
            return bind(parser, at, Binding::Let, *value, &[*name, *body]);
        }
        _ => return None,
    };
    let (idents, rest) = args.split_at_checked(names)?;
    let reason = if matches!(name, "map" | "filter") { IDENTIFIER } else { SIMPLE };
    let Some(names) = idents.iter().map(|id| ident(parser, *id, reason)).collect::<Option<Vec<_>>>() else {
        return Some(parser.ast.add(at, Expr::Broken));
    };
    if let [one, other] = names.as_slice()
        && one == other
    {
        let (place, message) =
            (idents.last().map_or(at, |id| parser.ast.at(*id)), format!("duplicate variable name: {one}"));
        parser.report(place, message);
    }
    let (filter, body) = match rest {
        [filter, body] if has_filter => (Some(*filter), *body),
        [body] => (None, *body),
        _ => return None,
    };
    Some(parser.ast.add(at, Expr::Fold(Box::new(Fold { range: target, names, goal, filter, body }))))
}

fn bind(
    parser: &mut Parser<'_>,
    at: u32,
    binding: Binding,
    value: NodeId,
    args: &[NodeId],
) -> Option<NodeId> {
    let [name, body] = args else { return None };
    let reason = match binding {
        Binding::OptMap => "optMap() variable name must be a simple identifier",
        Binding::OptFlatMap => "optFlatMap() variable name must be a simple identifier",
        Binding::SortBy => IDENTIFIER,
        Binding::Let => "cel.bind() variable names must be simple identifiers",
    };
    let expr = match ident(parser, *name, reason) {
        Some(name) => Expr::Bind(Box::new(Bind { value, name, binding, body: *body })),
        None => Expr::Broken,
    };
    Some(parser.ast.add(at, expr))
}

fn ident(parser: &mut Parser<'_>, id: NodeId, reason: &str) -> Option<Box<str>> {
    let found = match parser.ast.expr(id) {
        Expr::Ident(name) if &**name == "__result__" => Err(TAKEN),
        Expr::Ident(name) => Ok(name.clone()),
        _ => Err(reason),
    };
    match found {
        Ok(name) => Some(name),
        Err(reason) => {
            parser.report(parser.ast.at(id), reason);
            None
        }
    }
}
