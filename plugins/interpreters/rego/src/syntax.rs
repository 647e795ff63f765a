//! Traverses the syntax trees of regorus.

use regorus::unstable::{Expr, Literal, LiteralStmt, Module, Query, Rule, RuleHead};

#[derive(Clone, Copy)]
pub(crate) enum Node<'a> {
    Rule(&'a Rule),
    Query(&'a Query),
    Expr(&'a Expr),
}

impl<'a> Node<'a> {
    pub(crate) fn query(self) -> Option<&'a Query> {
        if let Self::Query(query) = self { Some(query) } else { None }
    }

    /// The names of rules and of called functions are not children.
    pub(crate) fn children(self) -> Vec<Self> {
        match self {
            Self::Rule(rule) => rule_children(rule),
            Self::Query(query) => query.stmts.iter().flat_map(statement_children).collect(),
            Self::Expr(expr) => expression_children(expr),
        }
    }
}

/// Returns the rules of a module, and everything in them.
pub(crate) fn descendants(module: &Module) -> impl Iterator<Item = Node<'_>> {
    let mut pending: Vec<_> = module.policy.iter().map(|rule| Node::Rule(rule)).collect();
    std::iter::from_fn(move || pending.pop().inspect(|node| pending.extend(node.children())))
}

fn rule_children(rule: &Rule) -> Vec<Node<'_>> {
    let mut children: Vec<_> = Reference::new(rule_name(rule)).indexes().map(Node::Expr).collect();
    // The value of a default rule is a constant.
    let Rule::Spec { head, bodies, .. } = rule else { return children };

    children.extend(match head {
        RuleHead::Set { key, .. } => key.as_deref().map(Node::Expr),
        RuleHead::Compr { assign, .. } | RuleHead::Func { assign, .. } => {
            assign.as_ref().map(|assign| Node::Expr(&assign.value))
        }
    });
    for body in bodies {
        children.extend(body.assign.as_ref().map(|assign| Node::Expr(&assign.value)));
        children.push(Node::Query(&body.query));
    }
    children
}

pub(crate) fn rule_name(rule: &Rule) -> &Expr {
    match rule {
        Rule::Default { refr, .. } => refr,
        Rule::Spec {
            head: RuleHead::Compr { refr, .. } | RuleHead::Set { refr, .. } | RuleHead::Func { refr, .. },
            ..
        } => refr,
    }
}

pub(crate) fn statement_children(statement: &LiteralStmt) -> Vec<Node<'_>> {
    let mut children = match &statement.literal {
        Literal::SomeVars { .. } => Vec::new(),
        Literal::SomeIn { collection, .. } => vec![Node::Expr(collection)],
        Literal::Expr { expr, .. } | Literal::NotExpr { expr, .. } => vec![Node::Expr(expr)],
        Literal::Every { domain, query, .. } => vec![Node::Expr(domain), Node::Query(query)],
    };
    children.extend(statement.with_mods.iter().map(|modifier| Node::Expr(&modifier.r#as)));
    children
}

fn expression_children(expr: &Expr) -> Vec<Node<'_>> {
    match expr {
        Expr::ArrayCompr { term, query, .. } | Expr::SetCompr { term, query, .. } => {
            vec![Node::Expr(term), Node::Query(query)]
        }
        Expr::ObjectCompr { key, value, query, .. } => {
            vec![Node::Expr(key), Node::Expr(value), Node::Query(query)]
        }
        _ => operands(expr).into_iter().map(Node::Expr).collect(),
    }
}

/// The expressions without which `expr` is undefined.
pub(crate) fn operands(expr: &Expr) -> Vec<&Expr> {
    match expr {
        Expr::Array { items, .. } | Expr::Set { items, .. } | Expr::Call { params: items, .. } => {
            items.iter().map(AsRef::as_ref).collect()
        }
        Expr::Object { fields, .. } => fields.iter().flat_map(|(_, key, value)| [&**key, value]).collect(),
        Expr::UnaryExpr { expr, .. } => vec![expr],
        Expr::BinExpr { lhs, rhs, .. }
        | Expr::BoolExpr { lhs, rhs, .. }
        | Expr::ArithExpr { lhs, rhs, .. }
        | Expr::AssignExpr { lhs, rhs, .. } => vec![lhs, rhs],
        Expr::Membership { key, value, collection, .. } => {
            key.iter().chain([value, collection]).map(AsRef::as_ref).collect()
        }
        Expr::RefDot { .. } | Expr::RefBrack { .. } => {
            let reference = Reference::new(expr);
            let computed_root = reference.variable().is_none().then_some(reference.root);
            reference.indexes().chain(computed_root).collect()
        }
        _ => Vec::new(),
    }
}

pub(crate) fn string_literal(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::String { value, .. } | Expr::RawString { value, .. } => crate::json::string(value),
        _ => None,
    }
}

/// An expression such as `root.field[index]`.
pub(crate) struct Reference<'a> {
    root: &'a Expr,
    pub(crate) steps: Vec<Step<'a>>,
}

#[derive(Clone, Copy)]
pub(crate) enum Step<'a> {
    Field(&'a str),
    Index(&'a Expr),
}

impl<'a> Step<'a> {
    pub(crate) fn field(self) -> Option<&'a str> {
        if let Self::Field(name) = self { Some(name) } else { None }
    }
}

impl<'a> Reference<'a> {
    pub(crate) fn new(expr: &'a Expr) -> Self {
        let (parent, step) = match expr {
            Expr::RefDot { refr, field, .. } => (refr, Step::Field(field.0.text())),
            Expr::RefBrack { refr, index, .. } => {
                (refr, string_literal(index).map_or(Step::Index(index), Step::Field))
            }
            root => return Self { root, steps: Vec::new() },
        };

        let mut reference = Self::new(parent);
        reference.steps.push(step);
        reference
    }

    /// The root, if it is a name.
    pub(crate) fn variable(&self) -> Option<&'a str> {
        if let Expr::Var { span, .. } = self.root { Some(span.text()) } else { None }
    }

    /// The root and the steps, if all are names.
    pub(crate) fn path(&self) -> Option<Vec<&'a str>> {
        let fields = self.steps.iter().map(|step| step.field());
        std::iter::once(self.variable()).chain(fields).collect()
    }

    pub(crate) fn indexes(&self) -> impl Iterator<Item = &'a Expr> {
        self.steps.iter().filter_map(|step| if let Step::Index(index) = step { Some(*index) } else { None })
    }
}
