//! Compiles and evaluates the Rego of one template. Each has its own engine, so packages and libraries never collide.

use crate::analysis::{self, Needs};
use crate::flow::{self, Selection};
use crate::syntax::{Reference, rule_name};
use crate::violation::{self, Violation};
use crate::{builtins, conventions, forms, grammar, heads, json, negation, patterns, program};
use anyhow::{Context, Result, ensure};
use regorus::unstable::{Module, Parser};
use regorus::{Engine, PolicyLengthConfig, Source, Value};
use std::num::NonZeroU32;

const VIOLATION: &str = "data.template.violation";

/// Passes the inventory with the input, because the engine would compile the template again after a change of its data.
const HOOK: &str = "package hook
import rego.v1
violation := found if {
    arguments := input
    found := data.template.violation with data.inventory as arguments.inventory with input as arguments.original
}";

pub(crate) struct Evaluator {
    engine: Engine,
    pub(crate) needs: Needs,
    /// What the template reads of `input`.
    pub(crate) input: Selection,
}

impl Evaluator {
    pub(crate) fn new(template: &program::Template) -> Result<Self> {
        let version = |module| template.is_rego_v1.map_or_else(|| is_rego_v1(module), Ok);
        let versions = template.modules.iter().map(version).collect::<Result<Vec<_>>>()?;
        let modules = template.modules.iter().zip(&versions).map(|(module, is_v1)| parse(module, *is_v1));
        let modules = modules.collect::<Result<Vec<_>>>()?;

        if template.modules.iter().all(|module| module.field.is_none()) {
            conventions::check(&modules, &template.constraints)?;
        }
        let needs = analysis::analyze(&modules)?;

        let mut engine = Engine::new();
        engine.set_strict_builtin_errors(false);
        engine
            .set_policy_length_config(PolicyLengthConfig { max_col: NonZeroU32::MAX, ..Default::default() });
        builtins::register(&mut engine)?;

        for (index, (module, is_v1)) in modules.iter().zip(versions).enumerate() {
            let original = || module.package.span.source.contents().clone();
            let mut text = negation::guard_operands(module).unwrap_or_else(original);
            if index == 0 {
                // As in Gatekeeper, the name of the template's package has no meaning.
                let package = &module.package.span;
                text.replace_range(package.start as usize..package.end as usize, "package template");
            }
            engine.set_rego_v0(!is_v1);
            engine.add_policy(module.package.span.source.file().clone(), text)?;
        }
        if !needs.lookups.is_empty() {
            engine.add_policy("hook".to_owned(), HOOK.to_owned())?;
        }

        let mut rules = modules.iter().take(1).flat_map(|module| &module.policy).map(|rule| rule_name(rule));
        let has_violation = rules.any(|name| Reference::new(name).variable() == Some("violation"));
        ensure!(
            has_violation,
            "{}: no rule `violation`; write `violation contains {{\"msg\": msg}} if {{ … }}`",
            template.file
        );

        // This finds unsafe variables, and does the work that the first request would otherwise wait for.
        engine.compile_with_entrypoint(&VIOLATION.into()).with_context(|| template.file.clone())?;
        Ok(Self { engine, needs, input: flow::input_selection(&modules) })
    }

    /// Sends the output of `print` to the log.
    pub(crate) fn enable_print(&mut self) {
        self.engine.set_gather_prints(true);
    }

    pub(crate) fn evaluate(&mut self, input: Value, inventory: Value) -> Result<Vec<Violation>> {
        let object = input["review"]["object"].clone();
        let violations = if self.needs.lookups.is_empty() {
            self.engine.set_input(input);
            self.engine.eval_rule(VIOLATION.to_owned())
        } else {
            self.engine.set_input(json::object(&[("original", input), ("inventory", inventory)]));
            self.engine.eval_rule("data.hook.violation".to_owned())
        };

        // Otherwise each template would keep its last request in memory.
        self.engine.set_input(Value::Null);
        for line in self.engine.take_prints()? {
            crate::log(crate::LOG_INFO, &line);
        }
        violation::list(&violations?, &self.input, &object)
    }
}

/// A file that is valid in neither version gets the errors of the one whose keyword `if` it uses or lacks.
fn is_rego_v1(module: &program::Module) -> Result<bool> {
    let source = Source::from_contents(module.file.clone(), module.text.clone())?;
    let text = grammar::normalize(&source)?;
    let is_valid = |is_v1| parse_text(&module.file, text.clone(), is_v1).is_ok();
    Ok(is_valid(true) || (!is_valid(false) && grammar::has_if(&source)))
}

fn parse(original: &program::Module, is_v1: bool) -> Result<Module> {
    let parse_as_is = |text| parse_text(&original.file, text, is_v1);
    let source = Source::from_contents(original.file.clone(), original.text.clone())?;
    let mut module = parse_as_is(grammar::normalize(&source)?)?;

    for rewrite in [forms::remove_empty_calls, forms::hoist_declarations, forms::iterate_walks] {
        if let Some(text) = rewrite(&module) {
            module = parse_as_is(text)?;
        }
    }
    let repeated = [heads::move_terms, forms::extract_replacement, patterns::extract_one];
    while let Some(text) = repeated.iter().find_map(|rewrite| rewrite(&module)) {
        module = parse_as_is(text)?;
    }
    if let Some(text) = patterns::count_keys(&module) {
        module = parse_as_is(text)?;
    }
    forms::rename_inner_variables(&module)?.map_or(Ok(module), parse_as_is)
}

fn parse_text(file: &str, text: String, is_v1: bool) -> Result<Module> {
    let source = Source::from_contents(file.to_owned(), text)?;
    let mut parser = Parser::new(&source)?;
    parser.set_max_col(NonZeroU32::MAX);
    if is_v1 {
        parser.enable_rego_v1()?;
    }
    parser.parse()
}
