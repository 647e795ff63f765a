//! Checks a template's calls and references, and finds what it reads.
//!
//! regorus reports an unknown function only when a request reaches the call.

use crate::builtins;
use crate::inventory::{Key, Lookup};
use crate::patterns::{is_object_pattern, parts};
use crate::syntax::{Node, Reference, Step, rule_name, statement_children, string_literal};
use anyhow::{Result, bail};
use regorus::unstable::{AssignOp, Expr, ExprRef, Literal, Module, Query, Rule, RuleHead};
use std::collections::{BTreeMap, BTreeSet};

/// What a template needs besides the request.
#[derive(Default)]
pub(crate) struct Needs {
    pub(crate) lookups: Vec<Lookup>,
    pub(crate) time: bool,
}

/// The variables of a query that are assigned a part of `input`, with its path.
type Aliases<'a> = BTreeMap<&'a str, Vec<&'a str>>;

#[derive(Default)]
struct Analysis {
    /// The number of parameters of each function that the modules define.
    functions: BTreeMap<String, usize>,
    /// Whether a `with` can replace `input`.
    has_modifiers: bool,
    needs: Needs,
}

/// The first module is the template's own.
pub(crate) fn analyze(modules: &[Module]) -> Result<Needs> {
    let mut analysis = Analysis::default();
    for (index, module) in modules.iter().enumerate() {
        if index > 0 && Reference::new(&module.package.refr).variable() != Some("lib") {
            bail!(module.package.span.error("the package of a library must start with `lib`"));
        }
        for rule in &module.policy {
            if let Rule::Spec { head: RuleHead::Func { args, .. }, .. } | Rule::Default { args, .. } = &**rule
            {
                check_parameters(args)?;
                analysis.functions.insert(qualify(module, &dotted(rule_name(rule))), args.len());
            }
            check_head(rule, module)?;
        }
    }

    for module in modules {
        for rule in &module.policy {
            analysis.visit(module, Node::Rule(rule), &Aliases::new())?;
        }
    }

    if analysis.has_modifiers {
        analysis.needs.lookups.iter_mut().for_each(Lookup::forget_input);
    }
    Ok(analysis.needs)
}

/// regorus builds other documents than OPA from these heads.
fn check_head(rule: &Rule, module: &Module) -> Result<()> {
    let name = Reference::new(rule_name(rule));
    let mut siblings = module
        .policy
        .iter()
        .filter(|other| !std::ptr::eq(&***other, rule))
        .map(|other| Reference::new(rule_name(other)))
        .filter(|other| other.variable() == name.variable());
    let error = |reason: &str| rule_name(rule).span().error(reason);

    match rule {
        Rule::Spec { head: RuleHead::Set { .. }, .. } => {
            let key = name.steps.iter().position(|step| matches!(step, Step::Index(_)));
            let is_fixed =
                |other: Reference<'_>| matches!(other.steps.get(key?), Some(Step::Field(_))).then_some(());
            if siblings.find_map(is_fixed).is_some() {
                bail!(error("a set below a variable key cannot be extended by a rule with a fixed key"));
            }
        }
        Rule::Default { args, .. }
            if !args.is_empty()
                && !name.steps.is_empty()
                && !siblings.any(|other| other.path() == name.path()) =>
        {
            bail!(error("a function with a dotted name needs a definition besides its default"));
        }
        _ => {}
    }
    Ok(())
}

/// regorus would call the function with arguments that do not match these parameters.
fn check_parameters(parameters: &[ExprRef]) -> Result<()> {
    if let Some(pattern) = parameters.iter().find(|parameter| is_object_pattern(parameter)) {
        bail!(
            pattern.span().error("an object pattern as a parameter is not supported; match it in the body")
        );
    }

    let mut names = BTreeSet::new();
    for part in parameters.iter().flat_map(|parameter| parts(parameter)) {
        if let Expr::Var { span, .. } = part
            && span.text() != "_"
            && !names.insert(span.text())
        {
            bail!(span.error("a repeated parameter is not supported; compare two parameters in the body"));
        }
    }
    Ok(())
}

impl Analysis {
    fn visit<'a>(&mut self, module: &'a Module, node: Node<'a>, aliases: &Aliases<'a>) -> Result<()> {
        match node {
            Node::Query(query) => return self.visit_query(module, query),
            Node::Expr(Expr::Call { fcn, params, .. }) => self.check_call(module, fcn, params)?,
            Node::Expr(expr) => self.check_reference(module, expr, aliases)?,
            Node::Rule(_) => {}
        }

        // A nested query can declare the same names again.
        let children = node.children();
        let has_scope = children.iter().any(|child| matches!(child, Node::Query(_)));
        let aliases = if has_scope { &Aliases::new() } else { aliases };
        children.into_iter().try_for_each(|child| self.visit(module, child, aliases))
    }

    fn visit_query<'a>(&mut self, module: &'a Module, query: &'a Query) -> Result<()> {
        let mut aliases = Aliases::new();
        for statement in &query.stmts {
            self.has_modifiers |= !statement.with_mods.is_empty();
            if let Literal::NotExpr { expr, .. } = &statement.literal
                && let Expr::Call { fcn, .. } = &**expr
                && dotted(fcn) == "walk"
            {
                bail!(fcn.span().error("`not walk` is not supported; negate a rule that calls it"));
            }
            for modifier in &statement.with_mods {
                self.check_modifier(module, &modifier.refr)?;
            }
            for child in statement_children(statement) {
                self.visit(module, child, &aliases)?;
            }

            if let Literal::Expr { expr, .. } = &statement.literal
                && let Expr::AssignExpr { op: AssignOp::ColEq, lhs, rhs, .. } = &**expr
                && let Expr::Var { span, .. } = &**lhs
                && let Some(path) = input_path(rhs, &aliases)
            {
                aliases.insert(span.text(), path);
            }
        }
        Ok(())
    }

    fn check_modifier(&self, module: &Module, target: &Expr) -> Result<()> {
        let path = resolve(module, target).path().unwrap_or_default();
        let name = path.join(".");
        let is_function = [qualify(module, &name), name].iter().any(|it| self.functions.get(it) > Some(&0));

        if !is_function && !matches!(path[..], ["input", ..] | ["data", "inventory", ..]) {
            let reason = "`with` can replace only `input`, `data.inventory` and the template's functions";
            bail!(target.span().error(reason));
        }
        Ok(())
    }

    fn check_call(&mut self, module: &Module, function: &Expr, arguments: &[ExprRef]) -> Result<()> {
        let name = resolve(module, function).path().unwrap_or_default().join(".");
        let error = |reason: &str| function.span().error(&format!("`{name}` {reason}"));

        // An additional argument receives the result.
        let defined = self.functions.get(&name).or_else(|| self.functions.get(&qualify(module, &name)));
        let Some(arity) = defined.map(|count| *count..=count + 1).or_else(|| builtins::arity(&name)) else {
            bail!(error(match name.as_str() {
                "external_data" | "http.send" => "is not supported: a Rego plugin cannot call other services",
                _ => "is neither a function of this template nor a supported built-in function",
            }));
        };
        if !arity.contains(&arguments.len()) {
            bail!(error(&format!("takes {} arguments", arity.start())));
        }
        if arguments.get(*arity.start()).is_some_and(|result| name != "print" && is_object_pattern(result)) {
            bail!(error("cannot match its result against an object pattern; use `=`"));
        }

        let pattern = builtins::pattern_position(&name).and_then(|position| arguments.get(position));
        if let Some(pattern) = pattern.and_then(|pattern| string_literal(pattern)) {
            builtins::regex::compile(pattern).map_err(|reason| error(&format!("has an {reason}")))?;
        }

        self.needs.time |= name == "time.now_ns";
        Ok(())
    }

    fn check_reference<'a>(
        &mut self,
        module: &'a Module,
        expr: &'a Expr,
        aliases: &Aliases<'a>,
    ) -> Result<()> {
        let reference = resolve(module, expr);
        if reference.variable() != Some("data") {
            return Ok(());
        }

        let (namespace, rest) = match reference.steps.as_slice() {
            [Step::Field("lib"), ..] => return Ok(()),
            [Step::Field("inventory"), Step::Field("namespace"), namespace, rest @ ..] => {
                (Some(namespace), rest)
            }
            [Step::Field("inventory"), Step::Field("cluster"), rest @ ..] => (None, rest),
            [Step::Field("inventory"), ..] => (None, [].as_slice()),
            _ => bail!(expr.span().error("a template can read only `data.lib` and `data.inventory`")),
        };

        let key = |step: Option<&Step<'a>>| match step {
            Some(Step::Field(name)) => Key::Literal((*name).to_owned()),
            Some(Step::Index(index)) => input_path(index, aliases)
                .map_or(Key::Any, |path| Key::Input(path.into_iter().map(Into::into).collect())),
            None => Key::Any,
        };
        self.needs.lookups.push(Lookup {
            span: expr.span().clone(),
            namespace: key(namespace),
            api_version: key(rest.first()),
            kind: key(rest.get(1)),
        });
        Ok(())
    }
}

pub(crate) fn dotted(expr: &Expr) -> String {
    Reference::new(expr).path().unwrap_or_default().join(".")
}

pub(crate) fn qualify(module: &Module, name: &str) -> String {
    format!("data.{}.{name}", dotted(&module.package.refr))
}

/// Returns the document that a module imports as `name`.
pub(crate) fn imported<'a>(module: &'a Module, name: &str) -> Option<Reference<'a>> {
    module.imports.iter().find_map(|import| {
        let target = Reference::new(&import.refr);
        let alias = import.r#as.as_ref().map(|alias| alias.text()).or_else(|| target.path()?.pop());
        (alias == Some(name) && matches!(target.variable(), Some("data" | "input"))).then_some(target)
    })
}

/// Expands an import at the start of a reference.
pub(crate) fn resolve<'a>(module: &'a Module, expr: &'a Expr) -> Reference<'a> {
    let reference = Reference::new(expr);
    let Some(mut target) = reference.variable().and_then(|name| imported(module, name)) else {
        return reference;
    };
    target.steps.extend(reference.steps);
    target
}

/// Returns the path of an expression below `input`, if it is a part of the review or the parameters.
fn input_path<'a>(expr: &'a Expr, aliases: &Aliases<'a>) -> Option<Vec<&'a str>> {
    match Reference::new(expr).path()?.split_first()? {
        (&"input", fields @ ["review" | "parameters", ..]) => Some(fields.to_vec()),
        (variable, fields) => Some([aliases.get(variable)?, fields].concat()),
    }
}
