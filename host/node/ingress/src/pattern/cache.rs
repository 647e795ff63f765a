//! Keeps compiled expressions from one routing table to the next, within a memory budget for each namespace.
//!
//! The budget is charged with an estimate before an expression is compiled. The result depends only on the objects, so
//! all nodes agree on which expressions fit.

use super::{MAX_PATTERN_BYTES, Meter, Pattern};
use fancy_regex::Expr;
use std::collections::HashMap;
use std::sync::Arc;

const NAMESPACE_BUDGET: usize = 64 << 20;
/// The limit on one expression. The library's own limit applies to each of its automata.
const MAX_ESTIMATE: usize = 4 << 20;
/// The memory of the smallest automaton.
const AUTOMATON_BYTES: usize = 8 << 10;
/// The memory for one character or class, after repetitions are expanded.
const STATE_BYTES: usize = 384;

/// Why an expression is not compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PatternError {
    /// It is invalid, or too large by itself.
    Invalid,
    /// Older expressions have used up the namespace's budget.
    OverBudget,
}

impl PatternError {
    /// Returns the message of the Event for a path.
    pub(crate) fn describe(self, path: &str) -> String {
        match self {
            Self::Invalid => format!(
                "the path {path} is an invalid or too large regular expression; its requests get status 403"
            ),
            Self::OverBudget => format!(
                "the regular expressions of this namespace need more than {} MiB, so requests for the remaining paths \
                 get status 403; use fewer expressions or smaller repetition counts",
                NAMESPACE_BUDGET >> 20
            ),
        }
    }
}

struct Entry {
    bytes: usize,
    compiled: Result<Arc<Pattern>, PatternError>,
}

/// The expressions that one namespace has in a table.
#[derive(Default)]
struct Namespace {
    entries: HashMap<String, Entry>,
    bytes: usize,
    meter: Arc<Meter>,
}

/// The expressions of the table that is being built, and of the previous one.
#[derive(Default)]
pub(crate) struct Patterns {
    current: HashMap<String, Namespace>,
    previous: HashMap<String, Namespace>,
}

impl Patterns {
    pub(crate) fn get(&mut self, namespace: &str, text: &str) -> Result<Arc<Pattern>, PatternError> {
        let current = self.current.entry(namespace.to_owned()).or_insert_with(|| {
            let meter = self.previous.get(namespace).map(|previous| previous.meter.clone());
            Namespace { meter: meter.unwrap_or_default(), ..Namespace::default() }
        });
        if let Some(entry) = current.entries.get(text) {
            return entry.compiled.clone();
        }
        if current.bytes >= NAMESPACE_BUDGET {
            return Err(PatternError::OverBudget);
        }

        let previous = self.previous.get_mut(namespace).and_then(|previous| previous.entries.remove(text));
        let entry = previous.unwrap_or_else(|| compile(text, &current.meter));
        let compiled = entry.compiled.clone();
        current.bytes += entry.bytes;
        current.entries.insert(text.to_owned(), entry);
        compiled
    }

    /// Returns the expression that ingress-nginx derives from a path.
    pub(crate) fn path(&mut self, namespace: &str, path: &str) -> Result<Arc<Pattern>, PatternError> {
        self.get(namespace, &format!("(?i)^{path}"))
    }

    /// Finishes a table, and drops the expressions that it does not use.
    pub(crate) fn sweep(&mut self) {
        self.previous = std::mem::take(&mut self.current);
    }
}

/// A failed attempt is charged too, because it takes as long.
fn compile(text: &str, meter: &Arc<Meter>) -> Entry {
    let tree = (text.len() <= MAX_PATTERN_BYTES).then(|| Expr::parse_tree(text).ok()).flatten();
    match tree.map(|tree| estimate(&tree.expr)).filter(|bytes| *bytes <= MAX_ESTIMATE) {
        Some(bytes) => Entry {
            bytes,
            compiled: Pattern::compile(text, meter).map(Arc::new).ok_or(PatternError::Invalid),
        },
        None => Entry { bytes: AUTOMATON_BYTES, compiled: Err(PatternError::Invalid) },
    }
}

fn estimate(expr: &Expr) -> usize {
    // The library inlines subroutine calls up to 19 levels deep, so two of them can grow exponentially.
    let copies = match subroutine_calls(expr) {
        0 => 1,
        1 => 20,
        _ => usize::MAX,
    };
    size(expr).saturating_add(AUTOMATON_BYTES).saturating_mul(copies)
}

fn subroutine_calls(expr: &Expr) -> usize {
    usize::from(matches!(expr, Expr::SubroutineCall(_)))
        + expr.children_iter().map(subroutine_calls).sum::<usize>()
}

fn size(expr: &Expr) -> usize {
    let inner = expr.children_iter().map(size).fold(0, usize::saturating_add);
    match expr {
        Expr::Literal { val, .. } => val.len() * STATE_BYTES,
        Expr::Repeat { lo, hi: usize::MAX, .. } => inner.saturating_mul(*lo.max(&1)),
        Expr::Repeat { hi, .. } => inner.saturating_mul(*hi.max(&1)),
        Expr::Concat(_) => inner,
        Expr::Empty
        | Expr::Any { .. }
        | Expr::Assertion(_)
        | Expr::Delegate { .. }
        | Expr::Alt(_)
        | Expr::Group(_) => inner.saturating_add(STATE_BYTES),
        // Backtracking splits the expression into separate automata.
        _ => inner.saturating_add(2 * AUTOMATON_BYTES),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_can_use_up_only_its_own_budget() {
        let mut patterns = Patterns::default();
        for _table in 0..2 {
            let compiled =
                (0..1000).filter(|n| patterns.path("a", &format!("/{n}(a{{50}}){{50}}")).is_ok()).count();
            assert_eq!(compiled, 68);
            assert_eq!(patterns.path("a", "/x").err(), Some(PatternError::OverBudget));
            assert!(patterns.path("b", "/x").is_ok());
            patterns.sweep();
        }
        assert!(patterns.path("a", "/x").is_ok());
    }

    #[test]
    fn one_expression_cannot_multiply_the_limit_of_an_automaton() {
        for path in ["(?=(a{50}){50})".repeat(60), r"/(a\g<1>?\g<1>?\g<1>?)".to_owned()] {
            assert_eq!(Patterns::default().path("a", &path).err(), Some(PatternError::Invalid));
        }
    }

    #[test]
    fn thousands_of_ordinary_paths_fit() {
        assert!(
            3000 * compile("(?i)^/api/v[0-9]+/customers(/|$)(.*)", &Arc::default()).bytes < NAMESPACE_BUDGET
        );
    }
}
