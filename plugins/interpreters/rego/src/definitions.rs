//! The definitions of the rules in a policy and its libraries, and how they refer to each other.

use crate::analysis::resolve;
use crate::patterns::parts;
use crate::syntax::{Node, Reference, Step, rule_name, statement_children};
use regorus::unstable::{AssignOp, Expr, Literal, LiteralStmt, Module, Rule, RuleHead};
use std::collections::BTreeSet;

/// One body of a rule. Each `else` is another definition.
pub(crate) struct Definition<'a> {
    pub(crate) rule: &'a Rule,
    pub(crate) is_library: bool,
    /// The constant part of its path below `data`.
    pub(crate) path: Vec<&'a str>,
    pub(crate) uses: Vec<Use<'a>>,
}

/// A variable, a reference or the name of a called function.
pub(crate) struct Use<'a> {
    pub(crate) expr: &'a Expr,
    /// With imports expanded.
    pub(crate) reference: Reference<'a>,
    pub(crate) context: Context,
    /// Whether the definition declares a variable with the same name, in any scope.
    pub(crate) is_shadowed: bool,
    /// The indexes of the definitions that it can refer to.
    pub(crate) targets: Vec<usize>,
}

/// The effects of the statements around an expression.
#[derive(Clone, Copy, Default)]
pub(crate) struct Context {
    pub(crate) is_negated: bool,
    pub(crate) replaces_input: bool,
}

/// The first module is the policy, and the others are libraries.
pub(crate) fn collect(modules: &[Module]) -> Vec<Definition<'_>> {
    let mut definitions = Vec::new();
    let mut bodies = Vec::new();
    for (index, module) in modules.iter().enumerate() {
        for rule in &module.policy {
            let path = qualify(module, &Reference::new(rule_name(rule)));
            let path: Vec<_> = path.iter().map_while(|step| step.field()).collect();

            for body in split_bodies(rule) {
                definitions.push(Definition {
                    rule,
                    is_library: index > 0,
                    path: path.clone(),
                    uses: Vec::new(),
                });
                bodies.push((module, body));
            }
        }
    }

    for (index, (module, body)) in bodies.into_iter().enumerate() {
        definitions[index].uses = uses(module, definitions[index].rule, body, &definitions);
    }
    definitions
}

/// Returns the indexes of the definitions that `violation` reaches through the uses that `follows` accepts.
pub(crate) fn reachable(
    definitions: &[Definition<'_>],
    follows: impl Fn(&Use<'_>) -> bool,
) -> BTreeSet<usize> {
    reachable_from(definitions, |name| name == "violation", follows)
}

/// Like [`reachable`], from each rule of the policy whose name `is_root` accepts.
pub(crate) fn reachable_from(
    definitions: &[Definition<'_>],
    is_root: impl Fn(&str) -> bool,
    follows: impl Fn(&Use<'_>) -> bool,
) -> BTreeSet<usize> {
    let is_entry = |index: &usize| !definitions[*index].is_library && is_root(definitions[*index].name());
    let mut pending: Vec<_> = (0..definitions.len()).filter(is_entry).collect();
    let mut reached = BTreeSet::new();

    while let Some(index) = pending.pop() {
        if reached.insert(index) {
            let uses = definitions[index].uses.iter().filter(|used| follows(used));
            pending.extend(uses.flat_map(|used| &used.targets));
        }
    }
    reached
}

impl Definition<'_> {
    pub(crate) fn name(&self) -> &str {
        Reference::new(rule_name(self.rule)).variable().unwrap_or_default()
    }

    pub(crate) fn is_default(&self) -> bool {
        matches!(self.rule, Rule::Default { .. })
    }
}

/// Returns the nodes of each body. The first also has those of the head.
fn split_bodies(rule: &Rule) -> Vec<Vec<Node<'_>>> {
    let children = Node::Rule(rule).children();
    if children.is_empty() {
        return vec![Vec::new()];
    }
    children.split_inclusive(|node| node.query().is_some()).map(<[_]>::to_vec).collect()
}

fn uses<'a>(
    module: &'a Module,
    rule: &'a Rule,
    body: Vec<Node<'a>>,
    definitions: &[Definition<'a>],
) -> Vec<Use<'a>> {
    let mut variables = Vec::new();
    if let Rule::Spec { head: RuleHead::Func { args, .. }, .. } = rule {
        variables.extend(args.iter().flat_map(|parameter| pattern_variables(parameter)));
    }

    let mut names = Vec::new();
    let mut pending: Vec<_> = body.into_iter().map(|node| (node, Context::default())).collect();
    while let Some((node, context)) = pending.pop() {
        match node {
            Node::Query(query) => {
                for statement in &query.stmts {
                    variables.extend(declared_variables(statement));
                    pending.extend(children_in_context(statement, context));
                }
                continue;
            }
            Node::Expr(Expr::Call { fcn, .. }) => names.push((&**fcn, context)),
            Node::Expr(expr) if Reference::new(expr).variable().is_some() => names.push((expr, context)),
            Node::Expr(_) | Node::Rule(_) => {}
        }
        pending.extend(node.children().into_iter().map(|child| (child, context)));
    }
    names.sort_by_key(|(expr, _)| expr.span().start);

    let to_use = |(expr, context)| {
        let reference = resolve(module, expr);
        let steps = qualify(module, &reference);
        let is_target = |index: &usize| {
            let mut pairs = definitions[*index].path.iter().zip(&steps);
            pairs.all(|(name, step)| step.field().is_none_or(|field| field == *name))
        };

        let is_shadowed = Reference::new(expr).variable().is_some_and(|name| variables.contains(&name));
        let targets = (0..definitions.len()).filter(is_target).collect();
        Use { expr, reference, context, is_shadowed, targets }
    };
    names.into_iter().map(to_use).collect()
}

fn children_in_context(statement: &LiteralStmt, outer: Context) -> Vec<(Node<'_>, Context)> {
    let mut targets = statement.with_mods.iter().map(|modifier| Reference::new(&modifier.refr).variable());
    let inner = Context {
        is_negated: outer.is_negated || matches!(statement.literal, Literal::NotExpr { .. }),
        replaces_input: outer.replaces_input || targets.any(|target| target == Some("input")),
    };

    // The values of the modifiers come last, and are evaluated before the replacement.
    let children = statement_children(statement);
    let own = children.len() - statement.with_mods.len();
    children
        .into_iter()
        .enumerate()
        .map(|(index, child)| (child, if index < own { inner } else { outer }))
        .collect()
}

fn declared_variables(statement: &LiteralStmt) -> Vec<&str> {
    match &statement.literal {
        Literal::SomeVars { vars, .. } => vars.iter().map(|name| name.text()).collect(),
        Literal::SomeIn { key, value, .. } => {
            key.iter().chain([value]).flat_map(|it| pattern_variables(it)).collect()
        }
        Literal::Every { key, value, .. } => key.iter().chain([value]).map(|name| name.text()).collect(),
        Literal::Expr { expr, .. } => match &**expr {
            Expr::AssignExpr { op: AssignOp::ColEq, lhs, .. } => pattern_variables(lhs),
            _ => Vec::new(),
        },
        Literal::NotExpr { .. } => Vec::new(),
    }
}

fn pattern_variables(pattern: &Expr) -> Vec<&str> {
    parts(pattern).into_iter().filter_map(|part| Reference::new(part).variable()).collect()
}

/// Returns the steps below `data`, as if any other root were a rule of the module's package.
fn qualify<'a>(module: &'a Module, reference: &Reference<'a>) -> Vec<Step<'a>> {
    if reference.variable() == Some("data") {
        return reference.steps.clone();
    }

    let package = Reference::new(&module.package.refr).path().unwrap_or_default();
    let root = package.into_iter().chain(reference.variable()).map(Step::Field);
    root.chain(reference.steps.iter().copied()).collect()
}
