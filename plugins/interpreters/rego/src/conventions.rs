//! Checks that a Rego file follows Gatekeeper's conventions.
//!
//! An undefined reference is no error in Rego, so a policy with a wrong name, or one for Conftest or OPA's own webhook,
//! would compile and allow every request. Therefore each rule of the policy must be used, and each constant path that
//! `violation` reaches must exist. A ConstraintTemplate is known to be written for Gatekeeper, and is not checked.

use crate::definitions::{self, Definition, Use, reachable, reachable_from};
use crate::program::Constraint;
use crate::review;
use crate::syntax::{Step, rule_name};
use anyhow::{Result, bail};
use regorus::unstable::Module;
use std::collections::BTreeMap;

/// The first module is the policy, and the others are libraries.
pub(crate) fn check(modules: &[Module], constraints: &[Constraint]) -> Result<()> {
    let definitions = definitions::collect(modules);
    check_reachability(&definitions)?;

    // Policies share libraries, so a library's other rules can need other parameters.
    for index in reachable(&definitions, |used| !used.is_shadowed) {
        definitions[index].uses.iter().filter(|used| !used.is_shadowed).try_for_each(check_library)?;
    }
    for index in reachable(&definitions, sees_request) {
        for used in definitions[index].uses.iter().filter(|used| sees_request(used)) {
            check_input(used, constraints)?;
        }
    }
    check_foreign_input(&definitions)
}

/// Whether a use is certain to have its global meaning, and to be evaluated with the original `input`.
fn sees_request(used: &Use<'_>) -> bool {
    !used.is_shadowed && !used.context.replaces_input
}

fn check_reachability(definitions: &[Definition<'_>]) -> Result<()> {
    let reached = reachable_from(definitions, is_root, |_| true);
    for (index, definition) in definitions.iter().enumerate() {
        if !definition.is_library && !reached.contains(&index) {
            bail!(rule_name(definition.rule).span().error(&format!(
                "`{}` would never be evaluated, because `violation` does not use it; remove it, or write \
                 `violation contains {{\"msg\": msg}} if {{ … }}` for each reason to reject `input.review.object`, and \
                 `enforcement: warn` under `custom` in METADATA to only warn",
                definition.name()
            )));
        }
    }
    Ok(())
}

/// Whether `violation`, `opa test` or Konstraint evaluates a rule with this name.
fn is_root(name: &str) -> bool {
    ["violation", "policyID"].contains(&name) || name.starts_with("test_") || name.starts_with("todo_test_")
}

fn check_library(used: &Use<'_>) -> Result<()> {
    let is_library = used.reference.variable() == Some("data")
        && matches!(used.reference.steps.first(), Some(Step::Field("lib")));
    if is_library && used.targets.is_empty() {
        bail!(used.expr.span().error(
            "no file has this library rule; correct the name, or put the policy and its libraries in a directory, and \
             use that as the plugin"
        ));
    }
    Ok(())
}

fn check_input(used: &Use<'_>, constraints: &[Constraint]) -> Result<()> {
    let is_set = |name: &str| constraints.iter().any(|constraint| constraint.parameters.get(name).is_some());
    let reason = match input_steps(used) {
        [Step::Field("parameters"), Step::Field(name), ..] if !is_set(name) => format!(
            "the parameter `{name}` is never set; declare it with a `default` under `custom.parameters` in METADATA"
        ),
        [Step::Field("review"), Step::Field(name), ..] if !review::FIELDS.contains(name) => format!(
            "`input.review.{name}` is never defined; the object is `input.review.object`, and the request's fields are {}",
            review::FIELDS.join(", ")
        ),
        _ => return Ok(()),
    };
    bail!(used.expr.span().error(&reason))
}

/// Fails if the policy depends on the input of another tool. A library can support several tools, with a definition of
/// the same rule for each.
fn check_foreign_input(definitions: &[Definition<'_>]) -> Result<()> {
    // For each definition that cannot work, the use that is the cause.
    let mut causes = BTreeMap::new();
    let reached = reachable(definitions, sees_request);

    loop {
        let mut remaining = reached.iter().filter(|index| !causes.contains_key(*index));
        let found = remaining.find_map(|&index| Some((index, foreign_cause(definitions, index, &causes)?)));
        let Some((index, cause)) = found else { return Ok(()) };

        if !definitions[index].is_library {
            bail!(cause.expr.span().error(&format!(
                "`input.{}` is never defined; the request is `input.review`, and its object is `input.review.object`",
                foreign_field(cause).unwrap_or_default()
            )));
        }
        causes.insert(index, cause);
    }
}

/// Finds a use of a foreign field in a definition, or in all definitions of a rule that it uses.
fn foreign_cause<'a>(
    definitions: &'a [Definition<'a>],
    index: usize,
    causes: &BTreeMap<usize, &'a Use<'a>>,
) -> Option<&'a Use<'a>> {
    let definition = &definitions[index];
    let alternatives =
        definitions.iter().filter(|other| other.path == definition.path && !other.is_default());

    // Among alternatives, a negation selects the one for this input.
    let can_probe = definition.is_library && alternatives.count() > 1;
    let mut uses =
        definition.uses.iter().filter(|used| sees_request(used) && !(can_probe && used.context.is_negated));

    uses.find_map(|used| {
        if foreign_field(used).is_some() {
            return Some(used);
        }
        let targets = used.targets.iter().filter(|target| !definitions[**target].is_default());
        let inherited: Option<Vec<_>> = targets.map(|target| causes.get(target).copied()).collect();
        inherited?.first().copied()
    })
}

/// Returns the field of `input` that a use reads, if Gatekeeper has no such field.
fn foreign_field<'a>(used: &Use<'a>) -> Option<&'a str> {
    input_steps(used).first()?.field().filter(|name| !["review", "parameters"].contains(name))
}

fn input_steps<'u, 'a>(used: &'u Use<'a>) -> &'u [Step<'a>] {
    if used.reference.variable() == Some("input") { &used.reference.steps } else { &[] }
}
