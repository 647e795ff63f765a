//! Checks that a Rego file follows Gatekeeper's conventions.
//!
//! Conftest and OPA's own webhook use the same language with other rules and another `input`. Such a policy would compile,
//! and allow every request. A ConstraintTemplate is known to be written for Gatekeeper, and is not checked.

use crate::analysis::resolve;
use crate::program::Constraint;
use crate::syntax::{Node, Reference, Step, descendants, rule_name};
use anyhow::{Result, bail};
use regorus::unstable::{Expr, Module};
use std::collections::BTreeSet;

/// The rules that other tools query. Conftest also queries them with a suffix, as in `deny_root`.
const DECISIONS: [&str; 4] = ["allow", "deny", "violation", "warn"];

/// The first module is the policy, and the others are libraries.
pub(crate) fn check(modules: &[Module], constraints: &[Constraint]) -> Result<()> {
    let Some((policy, libraries)) = modules.split_first() else { return Ok(()) };
    check_decisions(policy)?;

    for expr in expressions(policy) {
        check_input(policy, expr, constraints)?;
    }
    for module in modules {
        for expr in expressions(module) {
            check_library(module, expr, libraries)?;
        }
    }
    Ok(())
}

/// Fails if a rule looks like a decision, but nothing refers to it.
fn check_decisions(policy: &Module) -> Result<()> {
    let names = expressions(policy).map(|expr| if let Expr::Call { fcn, .. } = expr { &**fcn } else { expr });
    let used: BTreeSet<_> =
        names.filter_map(|name| Reference::new(name).variable()).chain(["violation"]).collect();

    for head in policy.policy.iter().map(|rule| rule_name(rule)) {
        let name = Reference::new(head).variable().unwrap_or_default();
        let stem = name.split_once('_').map_or(name, |(stem, _)| stem);
        if DECISIONS.contains(&stem) && !used.contains(name) {
            bail!(head.span().error(&format!(
                "`{name}` would never be evaluated; write `violation contains {{\"msg\": msg}} if {{ … }}` for each reason \
                 to reject `input.review.object`, and `enforcement: warn` under `custom` in METADATA to only warn"
            )));
        }
    }
    Ok(())
}

fn check_input(policy: &Module, expr: &Expr, constraints: &[Constraint]) -> Result<()> {
    let reference = resolve(policy, expr);
    if reference.variable() != Some("input") {
        return Ok(());
    }

    let is_set = |name: &str| constraints.iter().any(|constraint| constraint.parameters.get(name).is_some());
    match reference.steps.as_slice() {
        [Step::Field("parameters"), Step::Field(name), ..] if !is_set(name) => bail!(expr.span().error(&format!(
            "the parameter `{name}` is never set; declare it with a `default` under `custom.parameters` in METADATA"
        ))),
        [Step::Field(name), ..] if !["review", "parameters"].contains(name) => bail!(expr.span().error(&format!(
            "`input.{name}` is never defined; the request is `input.review`, and its object is `input.review.object`"
        ))),
        _ => Ok(()),
    }
}

/// Fails if an expression refers to a library that the plugin does not have.
fn check_library(module: &Module, expr: &Expr, libraries: &[Module]) -> Result<()> {
    let reference = resolve(module, expr);
    if reference.variable() != Some("data") || !matches!(reference.steps.first(), Some(Step::Field("lib"))) {
        return Ok(());
    }

    let provides = |library: &Module| {
        let package = Reference::new(&library.package.refr).path().unwrap_or_default();
        package.iter().zip(&reference.steps).all(|(name, step)| match step {
            Step::Field(field) => field == name,
            Step::Index(_) => true,
        })
    };
    if !libraries.iter().any(provides) {
        bail!(expr.span().error(
            "no file has this library; put the policy and its libraries in a directory, and use that as the plugin"
        ));
    }
    Ok(())
}

fn expressions(module: &Module) -> impl Iterator<Item = &Expr> {
    descendants(module).filter_map(|node| if let Node::Expr(expr) = node { Some(expr) } else { None })
}
