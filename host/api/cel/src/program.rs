//! What expressions are checked against, and what is left of them to run.

use crate::ast::{Ast, NodeId};
use crate::check::Checker;
use crate::declared::Decl;
use crate::issue::Issues;
use crate::parser::parse;
use crate::types::Type;
use crate::value::Value;
use std::sync::Arc;

/// A variable that expressions may use.
#[derive(Clone, Debug)]
pub struct Variable {
    /// `self`, or one with a dot: `authorizer.requestResource`.
    pub name: &'static str,
    /// Its type.
    pub decl: Decl,
}

/// The variables of some expressions.
#[derive(Clone, Debug, Default)]
pub struct Env {
    pub(crate) variables: Arc<Vec<Variable>>,
    /// `variables.x`; `None` where there is no `variables`.
    pub(crate) composed: Option<Vec<(String, Type)>>,
    /// Whether expressions may write `Object{…}`, `Object.field{…}` and `JSONPatch{…}`.
    pub(crate) makes_objects: bool,
}

impl Env {
    /// The variables that there are. An [`crate::Activation`] has their values in the same order.
    #[must_use]
    pub fn new(variables: Vec<Variable>) -> Self {
        Self { variables: Arc::new(variables), composed: None, makes_objects: false }
    }

    /// Expressions may name what [`Self::compose`] adds.
    #[must_use]
    pub fn composing(self) -> Self {
        Self { composed: Some(Vec::new()), ..self }
    }

    /// Expressions may write `Object{…}`, `Object.field{…}` and `JSONPatch{…}`.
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

    /// Parses and checks an expression.
    ///
    /// # Errors
    /// All that is wrong with it.
    pub fn compile(&self, source: &str) -> Result<Program, Issues> {
        let (ast, root) = parse(source).map_err(|issues| Issues::new(source, issues))?;
        Checker::new(self, ast).run(root).map_err(|issues| Issues::new(source, issues))
    }
}

/// An expression that was checked.
#[derive(Debug)]
pub struct Program {
    pub(crate) ast: Ast,
    pub(crate) root: NodeId,
    /// By node.
    pub(crate) types: Vec<Type>,
    /// By node, where its value is always the same.
    pub(crate) fixed: Vec<Option<Value<'static>>>,
    pub(crate) variables: Arc<Vec<Variable>>,
    /// By variable, whether it is used.
    pub(crate) used: Vec<bool>,
}

impl Program {
    /// The type of its value.
    #[must_use]
    pub fn output(&self) -> &Type {
        self.types.get(self.root).unwrap_or(&Type::Error)
    }

    /// Whether it depends on this variable.
    #[must_use]
    pub fn uses(&self, name: &str) -> bool {
        self.variables.iter().zip(&self.used).any(|(variable, used)| *used && variable.name == name)
    }

    pub(crate) fn fixed(&self, id: NodeId) -> Option<&Value<'static>> {
        self.fixed.get(id).and_then(Option::as_ref)
    }

    pub(crate) fn variable(&self, at: usize) -> &str {
        self.variables.get(at).map_or("", |variable| variable.name)
    }
}
