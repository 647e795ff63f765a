//! Finds the parts of `input` on which a template's result can depend.
//!
//! It follows references through variables, through the parameters of the template's functions, and through `object.get`.
//! A value that is used in any other way is read as a whole.
//!
//! The analysis ignores the order of statements and nested scopes: a variable stands for everything that its rule assigns
//! to that name.

use crate::analysis::{dotted, qualify, resolve};
use crate::syntax::{Node, Reference, Step, descendants, rule_name, string_literal};
use regorus::unstable::{AssignOp, Expr, ExprRef, Literal, LiteralStmt, Module, Rule, RuleHead};
use std::collections::{BTreeMap, BTreeSet};

/// A longer path is read as a whole. This ends the analysis of a function that passes a field to itself.
const MAX_DEPTH: usize = 16;
/// A variable that stands for more paths reads the further ones as a whole.
const MAX_ALIASES: usize = 64;

/// The parts of a value that are read. Without any, that is its type, and its value unless it is a collection.
#[derive(Default)]
pub(crate) struct Selection {
    pub(crate) is_whole: bool,
    pub(crate) fields: BTreeMap<String, Selection>,
    /// What is read of any item, or of any field.
    pub(crate) items: Option<Box<Selection>>,
}

/// `None` stands for any index or key.
type Path<'a> = Vec<Option<&'a str>>;

impl Selection {
    pub(crate) fn field(&mut self, name: &str) -> &mut Self {
        self.fields.entry(name.to_owned()).or_default()
    }

    fn at(&mut self, path: &Path<'_>) -> &mut Self {
        path.iter().fold(self, |selection, step| match step {
            Some(name) => selection.field(name),
            None => selection.items.get_or_insert_default(),
        })
    }
}

/// Returns what any rule of the modules reads of `input`.
pub(crate) fn input_selection(modules: &[Module]) -> Selection {
    let rules = modules.iter().flat_map(|module| module.policy.iter().map(move |rule| (module, &**rule)));
    let rules: Vec<_> =
        rules.enumerate().map(|(index, (module, rule))| Scope { index, module, rule }).collect();

    let queries = modules.iter().flat_map(descendants).filter_map(Node::query);
    let mut statements = queries.flat_map(|query| &query.stmts);
    let follows_calls = statements.all(|statement| statement.with_mods.is_empty());

    let mut flow =
        Flow { rules: &rules, follows_calls, aliases: BTreeMap::new(), input: Selection::default() };
    loop {
        let known = flow.count_aliases();
        for &scope in &rules {
            flow.visit_rule(scope);
        }
        if flow.count_aliases() == known {
            return flow.input;
        }
    }
}

#[derive(Clone, Copy)]
struct Scope<'a> {
    index: usize,
    module: &'a Module,
    rule: &'a Rule,
}

struct Flow<'a> {
    rules: &'a [Scope<'a>],
    /// False if a `with` might replace a function.
    follows_calls: bool,
    /// The parts of `input` that a variable can have as its value, by the index of its rule and its name.
    aliases: BTreeMap<(usize, &'a str), BTreeSet<Path<'a>>>,
    input: Selection,
}

impl<'a> Flow<'a> {
    fn count_aliases(&self) -> usize {
        self.aliases.values().map(BTreeSet::len).sum()
    }

    fn visit_rule(&mut self, scope: Scope<'a>) {
        for pattern in parameters(scope.rule).iter().filter(|parameter| variable(parameter).is_none()) {
            self.consume(scope, pattern);
        }
        self.visit_children(scope, Node::Rule(scope.rule));
    }

    fn visit_children(&mut self, scope: Scope<'a>, node: Node<'a>) {
        for child in node.children() {
            match child {
                Node::Query(query) => query.stmts.iter().for_each(|it| self.visit_statement(scope, it)),
                Node::Expr(expr) => self.consume(scope, expr),
                Node::Rule(_) => {}
            }
        }
    }

    fn visit_statement(&mut self, scope: Scope<'a>, statement: &'a LiteralStmt) {
        for modifier in &statement.with_mods {
            self.consume(scope, &modifier.r#as);
        }

        match &statement.literal {
            Literal::SomeVars { .. } => {}
            Literal::Expr { expr, .. } | Literal::NotExpr { expr, .. } => match &**expr {
                Expr::AssignExpr { op: AssignOp::ColEq, lhs, rhs, .. } => {
                    let paths = self.evaluate(scope, rhs);
                    self.match_pattern(scope, lhs, paths);
                }
                // A condition only tests whether its value is defined, and is not false.
                condition => _ = self.evaluate(scope, condition),
            },
            Literal::SomeIn { key, value, collection, .. } => {
                key.iter().for_each(|key| self.consume(scope, key));
                let items = self.items(scope, collection);
                self.match_pattern(scope, value, items);
            }
            Literal::Every { value, domain, query, .. } => {
                let items = self.items(scope, domain);
                self.assign(scope, value.text(), items);
                query.stmts.iter().for_each(|statement| self.visit_statement(scope, statement));
            }
        }
    }

    /// Returns the parts of `input` that an expression can have as its value. The caller accounts for their use.
    fn evaluate(&mut self, scope: Scope<'a>, expr: &'a Expr) -> Vec<Path<'a>> {
        match expr {
            Expr::Var { span, .. } => {
                let aliases = self.aliases.get(&(scope.index, span.text())).into_iter().flatten();
                let mut paths: Vec<_> = aliases.cloned().collect();

                let import = resolve(scope.module, expr);
                if import.variable() == Some("input") {
                    let path = import.steps.iter().map(|step| step.field()).collect();
                    self.input.at(&path);
                    paths.push(path);
                }
                paths
            }
            Expr::RefDot { refr, .. } | Expr::RefBrack { refr, .. } => {
                let step = Reference::new(expr).steps.pop();
                if let Some(Step::Index(index)) = step {
                    self.consume(scope, index);
                }
                let parents = self.evaluate(scope, refr);
                self.descend(parents, step.and_then(Step::field))
            }
            Expr::Call { fcn, params, .. } => self.call(scope, fcn, params),
            _ => {
                self.visit_children(scope, Node::Expr(expr));
                Vec::new()
            }
        }
    }

    fn call(&mut self, scope: Scope<'a>, function: &'a Expr, arguments: &'a [ExprRef]) -> Vec<Path<'a>> {
        let name = resolve(scope.module, function).path().unwrap_or_default().join(".");
        let names = [qualify(scope.module, &name), name.clone()];
        let is_called =
            |callee: &&Scope<'_>| names.contains(&qualify(callee.module, &dotted(rule_name(callee.rule))));
        let callees: Vec<_> = self.rules.iter().filter(is_called).copied().collect();

        // Either one could be called if a rule has the name of a built-in function.
        let is_builtin = crate::builtins::arity(&name).is_some();
        match (name.as_str(), arguments) {
            ("count", [collection]) if callees.is_empty() => _ = self.items(scope, collection),
            ("object.get", [object, key, default]) if callees.is_empty() && string_literal(key).is_some() => {
                let objects = self.evaluate(scope, object);
                return [self.descend(objects, string_literal(key)), self.evaluate(scope, default)].concat();
            }
            _ if self.follows_calls && !is_builtin && !callees.is_empty() => {
                self.pass(scope, arguments, &callees)
            }
            _ => arguments.iter().for_each(|argument| self.consume(scope, argument)),
        }
        Vec::new()
    }

    /// An argument without a parameter is compared with the result.
    fn pass(&mut self, scope: Scope<'a>, arguments: &'a [ExprRef], callees: &[Scope<'a>]) {
        for (position, argument) in arguments.iter().enumerate() {
            let paths = self.evaluate(scope, argument);
            for &callee in callees {
                match parameters(callee.rule).get(position).and_then(|parameter| variable(parameter)) {
                    Some(name) => self.assign(callee, name, paths.clone()),
                    None => self.read_whole(&paths),
                }
            }
        }
    }

    fn items(&mut self, scope: Scope<'a>, collection: &'a Expr) -> Vec<Path<'a>> {
        let collections = self.evaluate(scope, collection);
        self.descend(collections, None)
    }

    fn descend(&mut self, mut paths: Vec<Path<'a>>, step: Option<&'a str>) -> Vec<Path<'a>> {
        paths.retain_mut(|path| {
            path.push(step);
            let is_followed = path.len() <= MAX_DEPTH;
            self.input.at(path).is_whole |= !is_followed;
            is_followed
        });
        paths
    }

    fn match_pattern(&mut self, scope: Scope<'a>, pattern: &'a Expr, paths: Vec<Path<'a>>) {
        if let Some(name) = variable(pattern) {
            self.assign(scope, name, paths);
        } else {
            self.read_whole(&paths);
            self.consume(scope, pattern);
        }
    }

    fn assign(&mut self, scope: Scope<'a>, name: &'a str, paths: Vec<Path<'a>>) {
        if name == "_" {
            return;
        }

        let aliases = self.aliases.entry((scope.index, name)).or_default();
        for path in paths {
            if aliases.len() < MAX_ALIASES || aliases.contains(&path) {
                aliases.insert(path);
            } else {
                self.input.at(&path).is_whole = true;
            }
        }
    }

    /// Reads the whole value of an expression.
    fn consume(&mut self, scope: Scope<'a>, expr: &'a Expr) {
        let paths = self.evaluate(scope, expr);
        self.read_whole(&paths);
    }

    fn read_whole(&mut self, paths: &[Path<'a>]) {
        for path in paths {
            self.input.at(path).is_whole = true;
        }
    }
}

fn parameters(rule: &Rule) -> &[ExprRef] {
    match rule {
        Rule::Spec { head: RuleHead::Func { args, .. }, .. } | Rule::Default { args, .. } => args,
        Rule::Spec { .. } => &[],
    }
}

fn variable(expr: &Expr) -> Option<&str> {
    if let Expr::Var { span, .. } = expr { Some(span.text()) } else { None }
}
