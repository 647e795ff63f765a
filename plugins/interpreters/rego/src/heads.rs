//! Moves the terms of rule heads and comprehensions into their bodies.
//!
//! OPA evaluates them there, so an undefined term only fails that iteration of that body. In regorus it is an error, or it
//! hides an `else`.

use crate::edits::Edits;
use crate::forms::SUFFIX;
use crate::syntax::{Node, Reference, operands};
use regorus::unstable::{Expr, Module, Query, Rule, RuleHead};

/// Moves the outermost terms. Those of comprehensions within them need another call.
pub(crate) fn move_terms(module: &Module) -> Option<String> {
    let mut edits = Edits::new(module);
    let mut pending: Vec<_> = module.policy.iter().map(|rule| Node::Rule(rule)).collect();

    while let Some(node) = pending.pop() {
        let mut moved = Vec::new();
        for (terms, query) in heads(node) {
            let terms: Vec<_> = terms.into_iter().filter(|term| can_be_undefined(term)).collect();
            if terms.is_empty() {
                continue;
            }

            match (node, query) {
                (_, Some(query)) => append(&terms, query, &mut edits),
                (Node::Rule(rule), None) if terms.iter().any(|term| has_wildcard(term)) => {
                    add_body(&terms, rule, module.rego_v1, &mut edits);
                }
                (_, None) => continue,
            }
            moved.extend(terms);
        }

        let is_moved = |child: &Node<'_>| matches!(child, Node::Expr(expr) if moved.iter().any(|it| std::ptr::eq(*it, *expr)));
        pending.extend(node.children().into_iter().filter(|child| !is_moved(child)));
    }
    edits.apply()
}

/// Returns the terms that each body of a node produces.
fn heads(node: Node<'_>) -> Vec<(Vec<&Expr>, Option<&Query>)> {
    match node {
        Node::Expr(Expr::ArrayCompr { term, query, .. } | Expr::SetCompr { term, query, .. }) => {
            vec![(vec![term], Some(query))]
        }
        Node::Expr(Expr::ObjectCompr { key, value, query, .. }) => vec![(vec![key, value], Some(query))],
        Node::Rule(Rule::Spec { head, bodies, .. }) => {
            let (name, term) = match head {
                RuleHead::Set { refr, key, .. } => (refr, key.as_deref()),
                RuleHead::Compr { refr, assign, .. } | RuleHead::Func { refr, assign, .. } => {
                    (refr, assign.as_ref().map(|assign| &*assign.value))
                }
            };
            let terms = Reference::new(name).indexes().chain(term).collect();
            let first = (terms, bodies.first().map(|body| &*body.query));

            let others = bodies.iter().skip(1).filter(|body| !body.query.stmts.is_empty());
            let others =
                others.filter_map(|body| Some((vec![&*body.assign.as_ref()?.value], Some(&*body.query))));
            std::iter::once(first).chain(others).collect()
        }
        _ => Vec::new(),
    }
}

/// Replaces each term with a variable, and returns the statements that assign them.
fn extract(terms: &[&Expr], edits: &mut Edits<'_>) -> String {
    let assignments = terms.iter().map(|term| {
        let range = edits.range(term.span());
        let variable = format!("term{}{SUFFIX}", range.start);
        let assignment = format!("{variable} := {}", edits.text(term.span()));
        edits.replace(range, variable);
        assignment
    });
    assignments.collect::<Vec<_>>().join("; ")
}

fn append(terms: &[&Expr], query: &Query, edits: &mut Edits<'_>) {
    if let Some(last) = query.stmts.last() {
        let assignments = extract(terms, edits);
        edits.append(query, last, &assignments);
    }
}

fn add_body(terms: &[&Expr], rule: &Rule, needs_if: bool, edits: &mut Edits<'_>) {
    let assignments = extract(terms, edits);
    edits.insert(
        edits.range(rule.span()).end,
        format!("{} {{ {assignments} }}", if needs_if { " if" } else { "" }),
    );
}

fn can_be_undefined(term: &Expr) -> bool {
    matches!(term, Expr::RefDot { .. } | Expr::RefBrack { .. } | Expr::Call { .. })
        || operands(term).into_iter().any(can_be_undefined)
}

fn has_wildcard(term: &Expr) -> bool {
    matches!(term, Expr::Var { span, .. } if span.text() == "_")
        || operands(term).into_iter().any(has_wildcard)
}
