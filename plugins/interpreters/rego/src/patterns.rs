//! Makes an object pattern, such as `{"name": n}`, match only objects without further keys. regorus ignores those.

use crate::edits::Edits;
use crate::forms::SUFFIX;
use crate::syntax::{Node, Reference, descendants, operands};
use regorus::unstable::{AssignOp, Expr, Literal, Module};

/// Whether an expression is or contains an object, and can bind a variable.
pub(crate) fn is_object_pattern(expr: &Expr) -> bool {
    let parts = parts(expr);
    parts.iter().any(|part| matches!(part, Expr::Object { .. }))
        && parts.iter().any(|part| matches!(part, Expr::Var { .. }))
}

/// Returns a pattern, and the items and values in it at any depth.
pub(crate) fn parts(pattern: &Expr) -> Vec<&Expr> {
    let children: Vec<&Expr> = match pattern {
        Expr::Array { items, .. } => items.iter().map(AsRef::as_ref).collect(),
        Expr::Object { fields, .. } => fields.iter().map(|(_, _, value)| &**value).collect(),
        _ => Vec::new(),
    };
    std::iter::once(pattern).chain(children.into_iter().flat_map(parts)).collect()
}

/// Replaces one pattern with a variable, and matches it against that variable in a statement of its own.
pub(crate) fn extract_one(module: &Module) -> Option<String> {
    let queries = descendants(module).filter_map(Node::query);
    let mut statements = queries.flat_map(|query| query.stmts.iter().map(move |it| (query, it)));
    let (query, statement, (pattern, operator)) =
        statements.find_map(|(query, statement)| Some((query, statement, find(&statement.literal)?)))?;

    let mut edits = Edits::new(module);
    let range = edits.range(pattern.span());
    let variable = format!("pattern{}{SUFFIX}", module.package.span.source.contents().len());
    edits.append(query, statement, &format!("{} {operator} {variable}", edits.text(pattern.span())));
    edits.replace(range, variable);
    edits.apply()
}

/// Returns a pattern that is not matched against a variable, and the operator that binds its variables.
fn find(literal: &Literal) -> Option<(&Expr, &'static str)> {
    let needs_variable =
        |value: &Expr| !matches!(value, Expr::Var { .. } | Expr::Array { .. } | Expr::Object { .. });

    match literal {
        Literal::SomeIn { key, value, collection, .. } => {
            let pattern = key.iter().chain([value]).find(|it| is_object_pattern(it));
            pattern.map(|it| (&**it, ":=")).or_else(|| find_index(collection))
        }
        Literal::Expr { expr, .. } => match unification(expr) {
            Some((pattern, operator, value)) if needs_variable(value) => Some((pattern, operator)),
            _ => find_index(expr),
        },
        _ => None,
    }
}

fn find_index(expr: &Expr) -> Option<(&Expr, &'static str)> {
    let index = Reference::new(expr).indexes().find(|index| is_object_pattern(index));
    index.map(|index| (index, "=")).or_else(|| operands(expr).into_iter().find_map(find_index))
}

/// Returns the pattern, the operator and the other side.
fn unification(expr: &Expr) -> Option<(&Expr, &'static str, &Expr)> {
    match expr {
        Expr::AssignExpr { op: AssignOp::ColEq, lhs, rhs, .. } if is_object_pattern(lhs) => {
            Some((lhs, ":=", rhs))
        }
        Expr::AssignExpr { op: AssignOp::Eq, lhs, rhs, .. } if is_object_pattern(lhs) => {
            Some((lhs, "=", rhs))
        }
        Expr::AssignExpr { op: AssignOp::Eq, lhs, rhs, .. } if is_object_pattern(rhs) => {
            Some((rhs, "=", lhs))
        }
        _ => None,
    }
}

/// Compares the number of keys after each statement that matches a pattern against a variable.
pub(crate) fn count_keys(module: &Module) -> Option<String> {
    let mut edits = Edits::new(module);
    for query in descendants(module).filter_map(Node::query) {
        for statement in &query.stmts {
            if let Literal::Expr { expr, .. } = &statement.literal
                && let Some((pattern, _, Expr::Var { span, .. })) = unification(expr)
                && span.text() != "_"
            {
                edits.append(query, statement, &comparisons(pattern, span.text(), &edits).join("; "));
            }
        }
    }
    edits.apply()
}

fn comparisons(pattern: &Expr, path: &str, edits: &Edits<'_>) -> Vec<String> {
    match pattern {
        Expr::Array { items, .. } => {
            let items = items.iter().enumerate();
            items.flat_map(|(index, item)| comparisons(item, &format!("{path}[{index}]"), edits)).collect()
        }
        Expr::Object { fields, .. } => {
            let nested = fields.iter().flat_map(|(_, key, value)| {
                comparisons(value, &format!("{path}[{}]", edits.text(key.span())), edits)
            });
            nested.chain([format!("count({path}) == {}", fields.len())]).collect()
        }
        _ => Vec::new(),
    }
}
