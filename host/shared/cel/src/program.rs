//! Compilation environments and compiled programs.

use crate::ast::{Ast, NodeId};
use crate::check::Checker;
use crate::declared::Decl;
use crate::issue::Issues;
use crate::parser::parse;
use crate::types::Type;
use crate::value::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A variable that expressions may use.
#[derive(Clone, Debug)]
pub struct Variable {
    /// A name such as `self`, or a dotted name such as `authorizer.requestResource`.
    pub name: &'static str,
    /// Its type.
    pub decl: Decl,
}

/// The environment in which expressions are compiled.
#[derive(Clone, Debug, Default)]
pub struct Env {
    pub(crate) variables: Arc<Vec<Variable>>,
    /// The fields of `variables`, or `None` if `variables` is not available.
    pub(crate) composed: Option<Vec<(String, Type)>>,
    /// Whether expressions may write `Object{…}`, `Object.field{…}` and `JSONPatch{…}`.
    pub(crate) makes_objects: bool,
    /// Whether expressions may use `cel.bind`.
    pub(crate) binds: bool,
}

impl Env {
    /// Declares the variables. An [`crate::Activation`] takes their values in the same order.
    #[must_use]
    pub fn new(variables: Vec<Variable>) -> Self {
        Self { variables: Arc::new(variables), composed: None, makes_objects: false, binds: false }
    }

    /// Enables `variables`, whose fields [`Self::compose`] adds.
    #[must_use]
    pub fn composing(self) -> Self {
        Self { composed: Some(Vec::new()), ..self }
    }

    /// Enables the literals `Object{…}`, `Object.field{…}` and `JSONPatch{…}`.
    #[must_use]
    pub fn making_objects(self) -> Self {
        Self { makes_objects: true, ..self }
    }

    /// The variables, in the order of their values.
    #[must_use]
    pub fn variables(&self) -> &[Variable] {
        &self.variables
    }

    /// Adds `variables.name`. Expressions that are compiled from now on may use it.
    pub fn compose(&mut self, name: &str, of: Type) {
        self.composed.get_or_insert_default().push((name.to_owned(), of));
    }

    /// Parses and type-checks an expression.
    ///
    /// # Errors
    /// Returns all issues found.
    pub fn compile(&self, source: &str) -> Result<Program, Issues> {
        let compiled = self.compile_as_declared(source);
        if compiled.is_ok() {
            return compiled;
        }

        // Kubernetes declares variables with less precise types, and so accepts more expressions.
        let erase = |(name, of): &(String, Type)| (name.clone(), of.erased());
        let composed = self.composed.as_ref().map(|composed| composed.iter().map(erase).collect());
        if composed == self.composed {
            return compiled;
        }
        Self { composed, ..self.clone() }.compile_as_declared(source)
    }

    fn compile_as_declared(&self, source: &str) -> Result<Program, Issues> {
        let (ast, root) = parse(source, self.binds).map_err(|issues| Issues::new(source, issues))?;
        Checker::new(self, ast).run(root).map_err(|issues| Issues::new(source, issues))
    }
}

/// A type-checked expression.
#[derive(Debug)]
pub struct Program {
    pub(crate) ast: Ast,
    pub(crate) root: NodeId,
    /// Indexed by node.
    pub(crate) types: Vec<Type>,
    /// The precomputed values of constant nodes, indexed by node.
    pub(crate) constants: Vec<Option<Value<'static>>>,
    pub(crate) variables: Arc<Vec<Variable>>,
    /// Whether each variable is used.
    pub(crate) used: Vec<bool>,
    /// The names of the fields of `variables` that it uses, by index.
    pub(crate) composed: BTreeMap<usize, Box<str>>,
}

impl Program {
    /// Returns the type of the result.
    #[must_use]
    pub fn output(&self) -> &Type {
        self.types.get(self.root).unwrap_or(&Type::Error)
    }

    /// Returns the estimated memory of its compiled regular expressions.
    #[must_use]
    pub const fn pattern_bytes(&self) -> usize {
        self.ast.pattern_bytes
    }

    /// Whether it depends on this variable.
    #[must_use]
    pub fn uses(&self, name: &str) -> bool {
        self.variables.iter().zip(&self.used).any(|(variable, used)| *used && variable.name == name)
    }

    pub(crate) fn constants(&self, id: NodeId) -> Option<&Value<'static>> {
        self.constants.get(id).and_then(Option::as_ref)
    }

    pub(crate) fn composed(&self, at: usize) -> &str {
        self.composed.get(&at).map_or("", |name| name)
    }

    pub(crate) fn variable(&self, at: usize) -> &str {
        self.variables.get(at).map_or("", |variable| variable.name)
    }
}
