//! Rewrites forms that regorus evaluates differently from OPA into equivalent ones.

use crate::analysis::imported;
use crate::edits::Edits;
use crate::syntax::{Node, Reference, descendants, operands, rule_name};
use anyhow::Result;
use regorus::unstable::{AssignOp, Expr, Lexer, Literal, LiteralStmt, Module, Rule, RuleHead, TokenKind};
use std::num::NonZeroU32;
use std::ops::Range;

/// Added to the names of the variables that a rewrite introduces.
pub(crate) const SUFFIX: &str = "__orlop";

/// Turns `rule()` into `rule`, if that is not a function.
pub(crate) fn remove_empty_calls(module: &Module) -> Option<String> {
    let mut edits = Edits::new(module);
    for node in descendants(module) {
        let Node::Expr(Expr::Call { span, fcn, params, .. }) = node else { continue };
        let is_value = |rule: &Rule| {
            !matches!(rule, Rule::Spec { head: RuleHead::Func { .. }, .. })
                && Reference::new(rule_name(rule)).path() == Reference::new(fcn).path()
        };
        if params.is_empty() && module.policy.iter().any(|rule| is_value(rule)) {
            edits.replace(fcn.span().end as usize..span.end as usize, "");
        }
    }
    edits.apply()
}

/// `walk(x)` yields each pair in turn. regorus does so only in the form `walk(x, pair)`.
pub(crate) fn iterate_walks(module: &Module) -> Option<String> {
    let mut edits = Edits::new(module);
    for node in descendants(module) {
        if let Node::Expr(Expr::Call { span, fcn, params, .. }) = node
            && params.len() == 1
            && Reference::new(fcn).path().is_some_and(|path| path == ["walk"])
        {
            let pair = format!("pair{}{SUFFIX}", span.start);
            edits.insert(span.start as usize, format!("[{pair} | "));
            edits.replace(span.end as usize - 1..span.end as usize, format!(", {pair})][_]"));
        }
    }
    edits.apply()
}

/// Assigns one value of a `with` before its statement, because regorus does not iterate there.
pub(crate) fn extract_replacement(module: &Module) -> Option<String> {
    fn has_index(expr: &Expr) -> bool {
        Reference::new(expr).indexes().next().is_some() || operands(expr).into_iter().any(has_index)
    }

    let mut edits = Edits::new(module);
    for query in descendants(module).filter_map(Node::query) {
        for statement in &query.stmts {
            let Some(modifier) = statement.with_mods.iter().find(|it| has_index(&it.r#as)) else { continue };
            let variable = format!("value{}{SUFFIX}", module.package.span.source.contents().len());

            edits.surround(
                query,
                statement,
                &format!("{variable} := {}; ", edits.text(modifier.r#as.span())),
                "",
            );
            edits.replace(edits.range(modifier.r#as.span()), variable);
            return edits.apply();
        }
    }
    None
}

/// In `x := [x | x = …]`, the inner `x` is another variable, so it gets another name.
pub(crate) fn rename_inner_variables(module: &Module) -> Result<Option<String>> {
    let is_global = |name: &str| {
        let mut rules = module.policy.iter().map(|rule| Reference::new(rule_name(rule)).variable());
        rules.any(|rule| rule == Some(name)) || imported(module, name).is_some()
    };

    let mut edits = Edits::new(module);
    let bodies = module.policy.iter().flat_map(|rule| Node::Rule(rule).children());
    for query in bodies.filter_map(Node::query) {
        for statement in &query.stmts {
            if let Literal::Expr { expr, .. } = &statement.literal
                && let Expr::AssignExpr { op: AssignOp::ColEq, lhs, rhs, .. } = &**expr
                && let Expr::Var { span: name, .. } = &**lhs
                && rhs.span().text().contains('|')
                && rhs.span().text().contains(name.text())
                && name.text() != "_"
                && !is_global(name.text())
            {
                for end in variable_ends(module, name.text(), &edits.range(rhs.span()))? {
                    edits.insert(end, SUFFIX);
                }
            }
        }
    }
    Ok(edits.apply())
}

/// Returns where each occurrence of a variable in a part of the text ends.
fn variable_ends(module: &Module, name: &str, within: &Range<usize>) -> Result<Vec<usize>> {
    let source = &module.package.span.source;
    let mut lexer = Lexer::new(source);
    lexer.set_max_col(NonZeroU32::MAX);

    let mut ends = Vec::new();
    loop {
        let token = lexer.next_token()?;
        let range = token.1.start as usize..token.1.end as usize;
        if token.0 == TokenKind::Eof || range.start >= within.end {
            return Ok(ends);
        }

        let is_name = token.0 == TokenKind::Ident && token.1.text() == name && range.start >= within.start;
        let text = source.contents();
        if is_name && !text[..range.start].ends_with('.') && !text[range.end..].starts_with('(') {
            ends.push(range.end);
        }
    }
}

/// Moves each `some x` to the start of its query, because regorus fails if it reaches one again after a loop.
pub(crate) fn hoist_declarations(module: &Module) -> Option<String> {
    let is_declaration = |statement: &&LiteralStmt| matches!(statement.literal, Literal::SomeVars { .. });

    let mut edits = Edits::new(module);
    for node in descendants(module) {
        let Node::Query(query) = node else { continue };
        let mut statements = query.stmts.iter().skip_while(is_declaration);
        let Some(first) = statements.next() else { continue };

        for LiteralStmt { span, literal, .. } in statements {
            let Literal::SomeVars { vars, .. } = literal else { continue };
            let names: Vec<_> = vars.iter().map(|name| name.text()).collect();
            let lines = "\n".repeat(span.text().matches('\n').count());

            edits.insert(edits.range(&first.span).start, format!("some {}; ", names.join(", ")));
            edits.replace(edits.range(span), format!("{lines}true"));
        }
    }
    edits.apply()
}
