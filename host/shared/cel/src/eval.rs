//! The interpreter.
//!
//! Errors are ordinary results: `||` and `&&` ignore an error if another operand determines the result. Only an
//! exhausted cost budget aborts the evaluation.

mod fold;

use crate::MAX_LEVELS;
use crate::ast::{Assignment, Binding, Call, Expr, Form, NodeId, Pair};
use crate::cost::{self, NEW_LIST, NEW_MAP, NEW_OBJECT};
use crate::functions::operators::at;
use crate::functions::{Args, Outcome};
use crate::names::unescape;
use crate::pattern::{MATCHERS, Pattern, PatternError};
use crate::pattern_size;
use crate::program::Program;
use crate::value::{Built, Key, Value};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The reason an evaluation produced no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The expression failed for these values. The message is cel-go's.
    #[error("{0}")]
    Error(Arc<str>),
    /// The cost budget is exhausted.
    #[error("operation cancelled: actual cost limit exceeded")]
    TooExpensive,
}

impl Failure {
    pub(crate) fn new(reason: impl Into<String>) -> Self {
        Self::Error(reason.into().into())
    }

    /// Converts the error of a library function.
    pub(crate) fn of(error: impl std::error::Error) -> Self {
        Self::new(error.to_string())
    }

    /// An argument has a type that the function does not accept.
    pub(crate) fn no_overload() -> Self {
        Self::new("no such overload")
    }
}

/// The values of the variables of an [`crate::Env`], for any number of its programs.
#[derive(Debug)]
pub struct Activation<'a> {
    variables: Vec<Option<Value<'a>>>,
    /// The programs behind `variables.x`, with the cached results of those already evaluated.
    composed: Vec<(&'a Program, Option<Outcome<'a>>)>,
    /// The variables bound by macros.
    locals: Vec<Value<'a>>,
    /// The indexes of the locals whose value failed to evaluate. `cel.bind` fails only if its variable is used.
    failed: Vec<(usize, Failure)>,
    /// The index of the running program's first local variable.
    base: usize,
    levels: u16,
    left: u64,
    /// The patterns that this run has compiled.
    patterns: BTreeMap<String, Result<Pattern, PatternError>>,
}

impl<'a> Activation<'a> {
    /// Takes the values in the order of the variables' declarations. `None` leaves a variable unbound.
    #[must_use]
    pub fn new(variables: Vec<Option<Value<'a>>>) -> Self {
        Self {
            variables,
            composed: Vec::new(),
            locals: Vec::new(),
            failed: Vec::new(),
            base: 0,
            levels: 0,
            left: 0,
            patterns: BTreeMap::new(),
        }
    }

    /// Adds a variable declared with [`crate::Env::compose`], in declaration order. It is evaluated on first use.
    pub fn compose(&mut self, program: &'a Program) {
        self.composed.push((program, None));
    }

    /// Evaluates a program and returns its result and its cost.
    ///
    /// # Errors
    /// The first element is an error if the evaluation failed.
    pub fn run(&mut self, program: &'a Program, budget: u64) -> (Result<Value<'a>, Failure>, u64) {
        self.left = budget;
        self.locals.clear();
        self.patterns.clear();
        (self.base, self.levels) = (0, 0);
        let value = self.eval(program, program.root);
        if matches!(value, Err(Failure::TooExpensive)) {
            return (value, budget.saturating_add(1));
        }
        (value, budget - self.left)
    }

    fn charge(&mut self, cost: u64) -> Result<(), Failure> {
        self.left = self.left.checked_sub(cost).ok_or(Failure::TooExpensive)?;
        Ok(())
    }

    fn eval(&mut self, program: &'a Program, id: NodeId) -> Outcome<'a> {
        // Composed variables can nest one evaluation inside another.
        if self.levels > MAX_LEVELS * 2 {
            return Err(Failure::new("expression recursion limit exceeded"));
        }
        self.levels += 1;
        let value = self.node(program, id);
        self.levels -= 1;
        value
    }

    fn node(&mut self, program: &'a Program, id: NodeId) -> Outcome<'a> {
        if let Some(constants) = program.constants(id) {
            return Ok(constants.clone());
        }
        match program.ast.expr(id) {
            Expr::Literal(value) => Ok(value.clone()),
            Expr::Variable(at) => self.variable(program, *at),
            Expr::Local(at) => {
                self.charge(1)?;
                if let Some((_, failure)) = self.failed.iter().find(|(local, _)| *local == self.base + at) {
                    return Err(failure.clone());
                }
                self.locals.get(self.base + at).cloned().ok_or_else(Failure::no_overload)
            }
            Expr::Composed(at) => self.composed(*at).map_err(|failure| match failure {
                Failure::Error(why) => Failure::new(format!(
                    "composited variable {:?} fails to evaluate: {why}",
                    program.composed(*at)
                )),
                Failure::TooExpensive => failure,
            }),
            Expr::Select { of, field, form } => self.select(program, *of, field, *form),
            Expr::Call(call) => self.call(program, call),
            Expr::Logic { is_or, terms } => self.logic(program, *is_or, terms),
            Expr::Choice { condition, yes, no } => match self.eval(program, *condition)? {
                Value::Bool(true) => self.eval(program, *yes),
                Value::Bool(false) => self.eval(program, *no),
                _ => Err(Failure::no_overload()),
            },
            Expr::List(items) => self.list(program, items),
            Expr::Map(pairs) => self.map(program, pairs),
            Expr::Object { name, fields } => self.object(program, name, fields),
            Expr::Fold(fold) => self.fold(program, fold),
            Expr::Bind(bind) if bind.binding == Binding::Let => self.bind_variable(program, bind),
            Expr::Bind(bind) => self.bind(program, bind),
            // The type checker removes both.
            Expr::Broken | Expr::Ident(_) => Err(Failure::no_overload()),
        }
    }

    fn variable(&mut self, program: &Program, at: usize) -> Outcome<'a> {
        self.charge(1)?;
        let value = self.variables.get(at).cloned().flatten();
        value.ok_or_else(|| Failure::new(format!("no such attribute(s): {}", program.variable(at))))
    }

    fn composed(&mut self, at: usize) -> Outcome<'a> {
        self.charge(1)?;
        let (program, known) = self.composed.get(at).ok_or_else(Failure::no_overload)?;
        if let Some(known) = known {
            return known.clone();
        }
        let program = *program;
        let base = std::mem::replace(&mut self.base, self.locals.len());
        let value = self.eval(program, program.root);
        self.locals.truncate(self.base);
        self.base = base;
        if let Some((_, known)) = self.composed.get_mut(at) {
            *known = Some(value.clone());
        }
        value
    }

    fn select(&mut self, program: &'a Program, of: NodeId, field: &'a str, form: Form) -> Outcome<'a> {
        let value = self.eval(program, of)?;
        if form != Form::Test {
            self.charge(1)?;
        }
        let (value, was_optional) = match value {
            Value::Optional(None) if form == Form::Test => return Ok(Value::Bool(false)),
            Value::Optional(None) => return Ok(Value::Optional(None)),
            Value::Optional(Some(inner)) => ((*inner).clone(), true),
            other => (other, false),
        };
        let found = match &value {
            Value::Built(built) => built.fields.get(&unescape(field).unwrap_or_default()).cloned(),
            other => at(other, &Value::String(field.into()))?,
        };
        match (form, found) {
            (Form::Test, found) => Ok(Value::Bool(found.is_some())),
            (Form::Optional, found) => Ok(Value::Optional(found.map(Arc::new))),
            (Form::Plain, found) if was_optional => Ok(Value::Optional(found.map(Arc::new))),
            (Form::Plain, Some(found)) => Ok(found),
            (Form::Plain, None) => Err(Failure::new(format!("no such key: {field}"))),
        }
    }

    fn call(&mut self, program: &'a Program, call: &'a Call) -> Outcome<'a> {
        let entry = call.function.ok_or_else(Failure::no_overload)?;
        let function = entry.function;
        if let ("or" | "orValue", [optional, other]) = (function.name, call.args.as_slice()) {
            self.charge(1)?;
            return match self.eval(program, *optional)? {
                Value::Optional(Some(value)) if function.name == "orValue" => Ok((*value).clone()),
                Value::Optional(None) => self.eval(program, *other),
                // cel-go also returns a receiver that is not an optional.
                value => Ok(value),
            };
        }
        // cel-go replaces `x in []` by `false`, so `x` cannot fail.
        if let ("@in", [_, range]) = (function.name, call.args.as_slice())
            && matches!(program.ast.expr(*range), Expr::List(items) if items.is_empty())
        {
            return Ok(Value::Bool(false));
        }

        let values = call.args.iter().map(|arg| self.eval(program, *arg)).collect::<Result<Vec<_>, _>>()?;
        let pattern = match (&call.pattern, values.get(1)) {
            (None, Some(Value::String(text))) if MATCHERS.contains(&function.name) => {
                self.compile_pattern(text)?;
                self.patterns.get(&**text).map(Result::as_ref)
            }
            (literal, _) => literal.as_ref().map(Ok),
        };
        let args = Args { values: &values, pattern, left: Cell::new(self.left) };
        let value = args.charge(cost::call(function.cost_model, &args)).and_then(|()| (function.run)(&args));
        self.left = args.left.get();
        value.map_err(|failure| entry.explain(failure, &values))
    }

    /// Compiles a pattern once in a run. Unlike upstream, this has a cost, because it can take milliseconds.
    fn compile_pattern(&mut self, text: &str) -> Result<(), Failure> {
        const BYTES_PER_COST: usize = 32;

        if !self.patterns.contains_key(text) {
            self.charge((pattern_size::estimate(text) / BYTES_PER_COST) as u64)?;
            self.patterns.insert(text.to_owned(), Pattern::new(text));
        }
        Ok(())
    }

    /// Evaluates `||` or `&&`. The first decisive term determines the result, even if earlier terms failed.
    fn logic(&mut self, program: &'a Program, is_or: bool, terms: &[NodeId]) -> Outcome<'a> {
        let mut failure = None;
        for term in terms {
            match self.eval(program, *term) {
                Ok(Value::Bool(is)) if is == is_or => return Ok(Value::Bool(is_or)),
                Ok(Value::Bool(_)) => {}
                Ok(_) => failure = failure.or(Some(Failure::no_overload())),
                Err(Failure::TooExpensive) => return Err(Failure::TooExpensive),
                Err(other) => failure = failure.or(Some(other)),
            }
        }
        failure.map_or(Ok(Value::Bool(!is_or)), Err)
    }

    fn list(&mut self, program: &'a Program, items: &[(NodeId, bool)]) -> Outcome<'a> {
        self.charge(NEW_LIST)?;
        let mut out = Vec::with_capacity(items.len());
        for (item, is_optional) in items {
            let value = self.eval(program, *item)?;
            out.extend(if *is_optional { present(value, "list element")? } else { Some(value) });
        }
        Ok(Value::list(out))
    }

    fn map(&mut self, program: &'a Program, pairs: &[Pair]) -> Outcome<'a> {
        self.charge(NEW_MAP)?;
        let mut out = BTreeMap::new();
        for pair in pairs {
            let key = self.eval(program, pair.key)?;
            let key = Key::of(&key)
                .ok_or_else(|| Failure::new(format!("unsupported key type: {}", key.type_name())))?;
            let value = self.eval(program, pair.value)?;
            let value = if pair.is_optional { present(value, "entry")? } else { Some(value) };
            out.extend(value.map(|value| (key, value)));
        }
        Ok(Value::map(out))
    }

    fn object(&mut self, program: &'a Program, name: &str, fields: &[Assignment]) -> Outcome<'a> {
        self.charge(NEW_OBJECT)?;
        let mut out = BTreeMap::new();
        for assignment in fields {
            let value = self.eval(program, assignment.value)?;
            let value = if assignment.is_optional { present(value, "entry")? } else { Some(value) };
            let field = unescape(&assignment.field).unwrap_or_else(|| assignment.field.to_string());
            out.extend(value.map(|value| (field, value)));
        }
        Ok(Value::Built(Arc::new(Built { name: name.into(), fields: out })))
    }
}

/// The value of an optional.
fn present<'a>(value: Value<'a>, what: &str) -> Result<Option<Value<'a>>, Failure> {
    match value {
        Value::Optional(value) => Ok(value.map(|value| (*value).clone())),
        other => {
            let kind = other.type_name();
            Err(Failure::new(format!("cannot initialize optional {what} from non-optional value {kind}")))
        }
    }
}
