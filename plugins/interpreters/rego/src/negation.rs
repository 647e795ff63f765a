//! Rewrites `not` so that regorus evaluates it as OPA does.
//!
//! OPA evaluates operands before the negation, so `not startswith(input.missing, "a")` is undefined. In regorus it is
//! true. The rewritten statement first checks that its operands are defined.

use crate::edits::Edits;
use crate::syntax::{Node, Reference, descendants, operands, rule_name};
use regorus::unstable::{BoolOp, Expr, Literal, Module, Query};

/// Returns the rewritten text of a module.
pub(crate) fn guard_operands(module: &Module) -> Option<String> {
    let mut edits = Edits::new(module);
    for node in descendants(module) {
        if let Node::Query(query) = node {
            guard_query(module, query, &mut edits);
        }
    }
    edits.apply()
}

fn guard_query(module: &Module, query: &Query, edits: &mut Edits<'_>) {
    for statement in &query.stmts {
        let Literal::NotExpr { span, expr } = &statement.literal else { continue };
        let guarded = hoisted(expr).into_iter().filter(|operand| can_be_undefined(module, operand));
        let guarded: Vec<_> = guarded.map(|operand| edits.text(operand.span())).collect();
        if guarded.is_empty() {
            continue;
        }

        let guard = format!("null != [{}]; ", guarded.join(", "));
        let range = edits.range(span);
        if query.stmts.len() > 1 && statement.with_mods.is_empty() {
            edits.insert(range.start, guard);
        } else {
            // It must remain one statement, for `with` and for a body without braces.
            edits.insert(range.start, format!("0 < count([1 | {guard}"));
            edits.insert(range.end, "])");
        }
    }
}

/// The expressions that OPA evaluates outside the negation. The references on either side of an equality stay inside.
fn hoisted(expr: &Expr) -> Vec<&Expr> {
    if !matches!(expr, Expr::BoolExpr { op: BoolOp::Eq, .. } | Expr::AssignExpr { .. }) {
        return operands(expr);
    }

    let sides = operands(expr).into_iter().flat_map(|side| match side {
        Expr::Call { .. } | Expr::ArithExpr { .. } | Expr::BinExpr { .. } => vec![side],
        _ => operands(side),
    });
    sides.collect()
}

fn can_be_undefined(module: &Module, expr: &Expr) -> bool {
    match expr {
        Expr::Var { span, .. } => {
            let mut rules = module.policy.iter().map(|rule| Reference::new(rule_name(rule)).variable());
            rules.any(|name| name == Some(span.text()))
                || crate::analysis::imported(module, span.text()).is_some()
        }
        Expr::RefDot { .. } | Expr::RefBrack { .. } | Expr::Call { .. } => true,
        _ => operands(expr).into_iter().any(|operand| can_be_undefined(module, operand)),
    }
}
