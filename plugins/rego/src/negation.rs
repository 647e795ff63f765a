//! Rewrites `not` so that regorus evaluates it as OPA does.
//!
//! OPA evaluates operands before the negation, so `not startswith(input.missing, "a")` is undefined. In regorus it is
//! true. The rewritten statement first checks that its operands are defined.

use crate::syntax::{Node, Reference, operands, rule_name};
use regorus::unstable::{BoolOp, Expr, Literal, Module, Query};

struct Insertion {
    offset: usize,
    text: String,
}

/// Returns the rewritten text of a module.
pub(crate) fn guard_operands(module: &Module) -> String {
    let mut insertions = Vec::new();
    let mut pending: Vec<_> = module.policy.iter().map(|rule| Node::Rule(rule)).collect();
    while let Some(node) = pending.pop() {
        if let Node::Query(query) = node {
            guard_query(module, query, &mut insertions);
        }
        pending.extend(node.children());
    }

    let mut text = module.package.span.source.contents().clone();
    insertions.sort_unstable_by_key(|insertion| insertion.offset);
    for insertion in insertions.iter().rev() {
        text.insert_str(insertion.offset, &insertion.text);
    }
    text
}

fn guard_query(module: &Module, query: &Query, insertions: &mut Vec<Insertion>) {
    for statement in &query.stmts {
        let Literal::NotExpr { span, expr } = &statement.literal else { continue };
        let guarded = hoisted(expr).into_iter().filter(|operand| can_be_undefined(module, operand));
        let guarded: Vec<_> = guarded.map(|operand| operand.span().text()).collect();
        if guarded.is_empty() {
            continue;
        }

        let guard = format!("is_array([{}]); ", guarded.join(", "));
        let offset = span.start as usize;
        if query.stmts.len() > 1 && statement.with_mods.is_empty() {
            insertions.push(Insertion { offset, text: guard });
        } else {
            // It must remain one statement, for `with` and for a body without braces.
            insertions.push(Insertion { offset, text: format!("0 < count([1 | {guard}") });
            insertions.push(Insertion { offset: span.end as usize, text: "])".to_owned() });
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
