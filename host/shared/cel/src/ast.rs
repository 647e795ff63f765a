//! The syntax tree of an expression, stored as a table of nodes that refer to each other by index.

use crate::MAX_LEVELS;
use crate::functions::Entry;
use crate::pattern::Pattern;
use crate::value::Value;

/// The index of a node.
pub(crate) type NodeId = usize;

/// The kinds of expression.
#[derive(Debug)]
pub(crate) enum Expr {
    /// A placeholder for an expression whose error has been reported.
    Broken,
    Literal(Value<'static>),
    /// An unresolved name.
    Ident(Box<str>),
    /// A variable of the environment.
    Variable(usize),
    /// A variable bound by a macro.
    Local(usize),
    /// A composed variable: `variables.x`.
    Composed(usize),
    Select {
        of: NodeId,
        field: Box<str>,
        form: Form,
    },
    Call(Call),
    /// `&&` or `||` of all terms.
    Logic {
        is_or: bool,
        terms: Vec<NodeId>,
    },
    Choice {
        condition: NodeId,
        yes: NodeId,
        no: NodeId,
    },
    /// Each item is paired with whether it is optional, that is, omitted when absent.
    List(Vec<(NodeId, bool)>),
    Map(Vec<Pair>),
    Object {
        name: Box<str>,
        fields: Vec<Assignment>,
    },
    Fold(Box<Fold>),
    Bind(Box<Bind>),
}

/// How a field is selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// `a.b`
    Plain,
    /// `has(a.b)`
    Test,
    /// `a.?b`
    Optional,
}

/// A function call. The receiver of a member function is the first argument.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) name: Box<str>,
    pub(crate) is_member: bool,
    pub(crate) args: Vec<NodeId>,
    /// Set by the type checker, together with the matching overloads.
    pub(crate) function: Option<&'static Entry>,
    pub(crate) overloads: Vec<usize>,
    /// The compiled regular expression, if the argument is a literal.
    pub(crate) pattern: Option<Pattern>,
}

/// An entry of a map.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pair {
    pub(crate) key: NodeId,
    pub(crate) value: NodeId,
    pub(crate) is_optional: bool,
}

/// A field of an object.
#[derive(Debug)]
pub(crate) struct Assignment {
    pub(crate) field: Box<str>,
    pub(crate) value: NodeId,
    pub(crate) is_optional: bool,
}

/// The result that a comprehension macro builds from a list or map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FoldKind {
    All,
    Exists,
    ExistsOne,
    /// The items that pass.
    Filter,
    /// A list of the body's results.
    List,
    /// A map with the same keys.
    Map,
    /// A map of the entries that the body returns.
    Entries,
}

/// `range.goal(names, filter, body)`
#[derive(Debug)]
pub(crate) struct Fold {
    pub(crate) range: NodeId,
    /// One or two iteration variables.
    pub(crate) names: Vec<Box<str>>,
    pub(crate) goal: FoldKind,
    pub(crate) filter: Option<NodeId>,
    /// The body, or the predicate for [`FoldKind::Filter`].
    pub(crate) body: NodeId,
}

/// What a macro does with a value that it binds once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Binding {
    /// `optMap`: an optional of the body.
    OptMap,
    /// `optFlatMap`: the body, which is an optional.
    OptFlatMap,
    /// `sortBy`: the list sorted by the body's result.
    SortBy,
    /// `cel.bind`: the body.
    Let,
}

/// `value.binding(name, body)`
#[derive(Debug)]
pub(crate) struct Bind {
    pub(crate) value: NodeId,
    pub(crate) name: Box<str>,
    pub(crate) binding: Binding,
    pub(crate) body: NodeId,
}

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) expr: Expr,
    /// The character offset that errors point to.
    pub(crate) at: u32,
    levels: u16,
}

/// All nodes.
#[derive(Debug, Default)]
pub(crate) struct Ast {
    /// The estimated memory of the compiled patterns in its calls.
    pub(crate) pattern_bytes: usize,
    nodes: Vec<Node>,
    /// Whether the nesting limit was exceeded.
    pub(crate) is_too_deep: bool,
}

static BROKEN: Expr = Expr::Broken;

impl Ast {
    pub(crate) fn add(&mut self, at: u32, expr: Expr) -> NodeId {
        let mut levels = 0;
        children(&expr, |child| levels = levels.max(self.nodes.get(child).map_or(0, |node| node.levels)));
        levels = levels.saturating_add(1);
        self.is_too_deep |= levels > MAX_LEVELS;
        self.nodes.push(Node { expr, at, levels });
        self.nodes.len() - 1
    }

    pub(crate) fn expr(&self, id: NodeId) -> &Expr {
        self.nodes.get(id).map_or(&BROKEN, |node| &node.expr)
    }

    pub(crate) fn at(&self, id: NodeId) -> u32 {
        self.nodes.get(id).map_or(0, |node| node.at)
    }

    /// Removes a node's expression so that it can be replaced.
    pub(crate) fn take(&mut self, id: NodeId) -> Expr {
        self.nodes.get_mut(id).map_or(Expr::Broken, |node| std::mem::replace(&mut node.expr, Expr::Broken))
    }

    pub(crate) fn put(&mut self, id: NodeId, expr: Expr) {
        if let Some(node) = self.nodes.get_mut(id) {
            node.expr = expr;
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Returns a chain of selections as the qualified name `a.b.c`.
    pub(crate) fn qualified(&self, id: NodeId) -> Option<String> {
        let (mut parts, mut here) = (Vec::new(), id);
        loop {
            match self.expr(here) {
                Expr::Select { of, field, form: Form::Plain } => {
                    parts.push(&**field);
                    here = *of;
                }
                Expr::Ident(name) => {
                    parts.push(name);
                    parts.reverse();
                    return Some(parts.join("."));
                }
                _ => return None,
            }
        }
    }
}

/// Visits the direct children of an expression in order.
pub(crate) fn children(expr: &Expr, mut visit: impl FnMut(NodeId)) {
    match expr {
        Expr::Broken
        | Expr::Literal(_)
        | Expr::Ident(_)
        | Expr::Variable(_)
        | Expr::Local(_)
        | Expr::Composed(_) => {}
        Expr::Select { of, .. } => visit(*of),
        Expr::Call(call) => call.args.iter().copied().for_each(visit),
        Expr::Logic { terms, .. } => terms.iter().copied().for_each(visit),
        Expr::Choice { condition, yes, no } => [*condition, *yes, *no].into_iter().for_each(visit),
        Expr::List(items) => items.iter().for_each(|(item, _)| visit(*item)),
        Expr::Map(pairs) => pairs.iter().for_each(|pair| {
            visit(pair.key);
            visit(pair.value);
        }),
        Expr::Object { fields, .. } => fields.iter().for_each(|field| visit(field.value)),
        Expr::Fold(fold) => {
            visit(fold.range);
            fold.filter.into_iter().for_each(&mut visit);
            visit(fold.body);
        }
        Expr::Bind(bind) => {
            visit(bind.value);
            visit(bind.body);
        }
    }
}
