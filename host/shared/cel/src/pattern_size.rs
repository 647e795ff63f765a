//! Estimates the memory of regular expressions without compiling them. The time to compile them is proportional to it.

use crate::ast::Expr;
use crate::parser::parse;
use crate::pattern::{MATCHERS, MAX_COMPILED_SIZE, pattern_weight, translate};
use crate::value::Value;
use regex_syntax::hir::{Class, Hir, HirKind};

/// The memory of the smallest pattern.
const BASE_BYTES: usize = 4 << 10;
/// One state, in the forward and the reverse automaton.
const STATE_BYTES: usize = 64;

/// Returns the approximate bytes of a compiled pattern. An attempt that fails counts as what it would use until then.
pub(crate) fn estimate(pattern: &str) -> usize {
    let weight = pattern_weight(pattern);
    if weight > MAX_COMPILED_SIZE {
        return MAX_COMPILED_SIZE;
    }

    let parsed = regex_syntax::ParserBuilder::new().nest_limit(100).build().parse(&translate(pattern));
    let states = parsed.as_ref().map_or(0, states);
    BASE_BYTES + weight + states.saturating_mul(STATE_BYTES).min(2 * MAX_COMPILED_SIZE)
}

fn states(hir: &Hir) -> usize {
    let inner = hir.kind().subs().iter().map(states).fold(1, usize::saturating_add);
    match hir.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(Class::Unicode(class)) if !class.is_ascii() => 16 + class.ranges().len(),
        HirKind::Class(Class::Unicode(class)) => 1 + class.ranges().len() / 4,
        HirKind::Repetition(repeat) => inner.saturating_mul(repeat.max.unwrap_or(repeat.min).max(1) as usize),
        _ => inner,
    }
}

/// Subtracts the estimated memory of an expression's literal patterns from `budget`. Returns `None` if they exceed it.
/// An expression with a syntax error compiles no patterns.
#[must_use]
pub fn charge_patterns(budget: usize, expression: &str) -> Option<usize> {
    if !MATCHERS.iter().any(|name| expression.contains(name)) {
        return Some(budget);
    }
    let Ok((ast, _)) = parse(expression, false) else { return Some(budget) };

    (0..ast.len()).try_fold(budget, |budget, id| {
        if let Expr::Call(call) = ast.expr(id)
            && MATCHERS.contains(&&*call.name)
            && let Some(Expr::Literal(Value::String(pattern))) = call.args.get(1).map(|id| ast.expr(*id))
        {
            return budget.checked_sub(estimate(pattern));
        }
        Some(budget)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Activation, Env, Failure, compile_pattern};

    #[test]
    fn a_pattern_compiles_within_its_estimate() {
        for pattern in
            ["a", r"^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$", "(a{50}){50}", ".{300}", r"\pL{9}", "(?i)k{99}"]
        {
            assert!(compile_pattern(pattern, estimate(pattern)).is_ok(), "{pattern}");
        }
    }

    fn run(source: &str) -> Result<(), Failure> {
        let program = Env::new(Vec::new()).compile(source).unwrap();
        assert!(program.pattern_bytes() <= 4 << 20);
        Activation::new(Vec::new()).run(&program, 100_000).0.map(drop)
    }

    #[test]
    fn compiling_at_run_time_is_charged_once_for_each_pattern() {
        let numbers: Vec<_> = (0..100).collect();
        assert!(run(&format!("{numbers:?}.exists(n, 'b'.matches('(a{{50}}){{50}}' + string(1)))")).is_ok());

        let distinct = run(&format!("{numbers:?}.exists(n, 'b'.matches('(a{{50}}){{50}}' + string(n)))"));
        assert!(matches!(distinct, Err(Failure::TooExpensive)));
    }

    #[test]
    fn an_expression_keeps_a_limited_size_of_literal_patterns() {
        let terms: Vec<_> = (0..100).map(|n| format!("'b'.matches('(a{{50}}){{50}}{n}')")).collect();
        assert!(run(&terms[..15].join(" || ")).is_ok());
        assert!(matches!(run(&terms.join(" || ")), Err(Failure::TooExpensive)));
    }
}
