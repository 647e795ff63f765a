//! The type checker.
//!
//! It also resolves names, so that a program refers to variables by index.

mod calls;
mod literals;

use crate::ast::{Assignment, Ast, Bind, Binding, Call, Expr, Fold, FoldKind, Form, NodeId};
use crate::functions::find;
use crate::issue::Issue;
use crate::program::{Env, Program};
use crate::solver::Solver;
use crate::types::{ObjectType, Type};
use crate::value::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) struct Checker<'e> {
    env: &'e Env,
    ast: Ast,
    /// Indexed by node.
    types: Vec<Type>,
    solver: Solver,
    /// The variables that the enclosing macros bind.
    scope: Vec<(Box<str>, Type)>,
    used: Vec<bool>,
    /// The fields of `variables` that the expression uses.
    composed: BTreeMap<usize, Box<str>>,
    issues: Vec<Issue>,
}

impl<'e> Checker<'e> {
    pub(crate) fn new(env: &'e Env, ast: Ast) -> Self {
        let (types, used) = (vec![Type::Error; ast.len()], vec![false; env.variables.len()]);
        Self {
            env,
            ast,
            types,
            solver: Solver::default(),
            scope: Vec::new(),
            used,
            composed: BTreeMap::new(),
            issues: Vec::new(),
        }
    }

    /// Checks the whole expression.
    ///
    /// # Errors
    /// Returns all issues found.
    pub(crate) fn run(mut self, root: NodeId) -> Result<Program, Vec<Issue>> {
        self.check(root);
        self.types = self.types.iter().map(|of| self.solver.resolve(of, true)).collect();
        if self.issues.is_empty() {
            self.check_literals();
            self.check_uniform(root);
        }
        if !self.issues.is_empty() {
            return Err(self.issues);
        }
        let constants = self.fold_constants();
        let (variables, used) = (self.env.variables.clone(), self.used);
        Ok(Program {
            ast: self.ast,
            root,
            types: self.types,
            constants,
            variables,
            used,
            composed: self.composed,
        })
    }

    fn report(&mut self, at: u32, message: String) {
        self.issues.push(Issue { at: Some(at), message });
    }

    fn undeclared(&mut self, at: u32, name: &str) -> Type {
        self.report(at, format!("undeclared reference to '{name}' (in container '')"));
        Type::Error
    }

    fn mismatch(&mut self, at: u32, expected: &Type, found: &Type) {
        let (expected, found) = (self.solver.resolve(expected, false), self.solver.resolve(found, false));
        self.report(at, format!("expected type '{expected}' but found '{found}'"));
    }

    fn check(&mut self, id: NodeId) -> Type {
        let expr = self.ast.take(id);
        let (expr, of) = self.node(id, expr);
        self.ast.put(id, expr);
        if let Some(place) = self.types.get_mut(id) {
            *place = of.clone();
        }
        of
    }

    /// Returns the resolved expression and its type.
    fn node(&mut self, id: NodeId, expr: Expr) -> (Expr, Type) {
        let at = self.ast.at(id);
        let of = match &expr {
            Expr::Literal(value) => literal(value),
            Expr::Ident(name) => return self.ident(at, name),
            Expr::Select { of, field, form } => {
                if *form == Form::Plain
                    && let Some(found) = self.qualified(*of, field)
                {
                    return found;
                }
                if let Some(found) = self.composed(at, *of, field, *form) {
                    return found;
                }
                self.select(at, *of, field, *form)
            }
            Expr::Call(_) => return self.call(at, expr),
            Expr::Logic { terms, .. } => {
                for term in terms {
                    self.expect(*term, &Type::Bool);
                }
                Type::Bool
            }
            Expr::Choice { condition, yes, no } => {
                let given = [self.check(*condition), self.check(*yes), self.check(*no)];
                let result = self.solver.fresh();
                if self.solver.all_fit(&given, &[Type::Bool, result.clone(), result.clone()]) {
                    self.solver.resolve(&result, false)
                } else {
                    self.no_overload(at, "_?_:_", &given, false)
                }
            }
            Expr::List(items) => {
                let mut of = None;
                for (item, is_optional) in items {
                    let found = self.item(*item, *is_optional);
                    of = Some(self.join(of, found));
                }
                Type::list(of.unwrap_or_else(|| self.solver.fresh()))
            }
            Expr::Map(pairs) => {
                let mut of = (None, None);
                for pair in pairs {
                    let key = self.check(pair.key);
                    of.0 = Some(self.join(of.0, key));
                    let value = self.item(pair.value, pair.is_optional);
                    of.1 = Some(self.join(of.1, value));
                }
                let (key, value) = (of.0, of.1);
                let key = key.unwrap_or_else(|| self.solver.fresh());
                Type::map(key, value.unwrap_or_else(|| self.solver.fresh()))
            }
            Expr::Object { name, fields } => self.object(at, name, fields),
            Expr::Fold(fold) => self.fold(fold),
            Expr::Bind(bind) => self.bind(at, bind),
            Expr::Broken | Expr::Variable(_) | Expr::Local(_) | Expr::Composed(_) => Type::Error,
        };
        (expr, of)
    }

    /// Checks a subexpression that must have the given type.
    fn expect(&mut self, id: NodeId, wanted: &Type) {
        let found = self.check(id);
        if !self.solver.fits(&found, wanted) {
            self.mismatch(self.ast.at(id), wanted, &found);
        }
    }

    /// Returns the type of an item, unwrapped if the item is optional.
    fn item(&mut self, id: NodeId, is_optional: bool) -> Type {
        let found = self.check(id);
        match self.solver.resolve(&found, false) {
            Type::Optional(inner) if is_optional => (*inner).clone(),
            other if is_optional && !other.is_dyn() => {
                self.mismatch(self.ast.at(id), &Type::optional(other.clone()), &other);
                Type::Error
            }
            _ => found,
        }
    }

    /// Returns the common type of a list's items.
    fn join(&mut self, before: Option<Type>, found: Type) -> Type {
        let Some(before) = before else { return found };
        let fits = self.solver.fits(&found, &before);
        if !fits || self.solver.resolve(&found, false) == Type::Dyn { Type::Dyn } else { before }
    }

    fn ident(&mut self, at: u32, name: &str) -> (Expr, Type) {
        if let Some(local) = self.scope.iter().rposition(|(bound, _)| **bound == *name) {
            let of = self.scope.get(local).map_or(Type::Error, |(_, of)| of.clone());
            return (Expr::Local(local), of);
        }
        match self.variable(name).or_else(|| type_value(name)) {
            Some(found) => found,
            None => (Expr::Broken, self.undeclared(at, name)),
        }
    }

    fn variable(&mut self, name: &str) -> Option<(Expr, Type)> {
        let at = self.env.variables.iter().position(|variable| variable.name == name)?;
        if let Some(used) = self.used.get_mut(at) {
            *used = true;
        }
        Some((Expr::Variable(at), self.env.variables.get(at)?.decl.of.clone()))
    }

    /// `authorizer.requestResource` is a variable, `google.protobuf.Timestamp` a type.
    fn qualified(&mut self, of: NodeId, field: &str) -> Option<(Expr, Type)> {
        let name = format!("{}.{field}", self.ast.qualified(of)?);
        let root = name.split('.').next().unwrap_or_default();
        if self.scope.iter().any(|(bound, _)| **bound == *root) {
            return None;
        }
        self.variable(&name).or_else(|| type_value(&name))
    }

    /// `variables.x`
    fn composed(&mut self, at: u32, of: NodeId, field: &str, form: Form) -> Option<(Expr, Type)> {
        let is_root = matches!(self.ast.expr(of), Expr::Ident(name) if &**name == "variables");
        if !is_root || self.scope.iter().any(|(bound, _)| &**bound == "variables") {
            return None;
        }
        let composed = self.env.composed.as_ref()?;
        let Some(place) = composed.iter().rposition(|(name, _)| name == field) else {
            self.report(at, format!("undefined field '{field}'"));
            return Some((Expr::Broken, Type::Error));
        };
        let found = composed.get(place).map_or(Type::Error, |(_, of)| of.clone());
        self.composed.insert(place, field.into());
        Some(match form {
            Form::Test => (Expr::Literal(Value::Bool(true)), Type::Bool),
            Form::Plain => (Expr::Composed(place), found),
            // A variable is always present, so this is `optional.of(variables.x)`.
            Form::Optional => {
                self.ast.put(of, Expr::Composed(place));
                let call = Call {
                    name: "optional.of".into(),
                    is_member: false,
                    args: vec![of],
                    function: find("optional.of"),
                    overloads: vec![0],
                    pattern: None,
                };
                (Expr::Call(call), Type::optional(found))
            }
        })
    }

    fn select(&mut self, at: u32, of: NodeId, field: &str, form: Form) -> Type {
        let found = self.check(of);
        let found = self.solver.resolve(&found, false);
        let (inner, was_optional) = match &found {
            Type::Optional(inner) => (&**inner, true),
            other => (other, false),
        };
        let result = match inner {
            Type::Map(of) => of.1.clone(),
            Type::Object(object) if object.is_open => Type::Dyn,
            Type::Object(object) => match object.field(field) {
                Some(decl) => decl.of.clone(),
                None => {
                    self.report(at, format!("undefined field '{field}'"));
                    Type::Error
                }
            },
            Type::Dyn | Type::Error => Type::Dyn,
            Type::Param(_) => {
                self.solver.fits(&Type::Dyn, inner);
                Type::Dyn
            }
            other => {
                self.report(at, format!("type '{other}' does not support field selection"));
                Type::Error
            }
        };
        match form {
            Form::Test => Type::Bool,
            Form::Plain if !was_optional => result,
            Form::Plain | Form::Optional => Type::optional(result),
        }
    }

    /// Checks `Object.spec{…}`, whose fields are validated only when it is used, or a JSON patch operation.
    fn object(&mut self, at: u32, name: &str, fields: &[Assignment]) -> Type {
        let given: Vec<Type> = fields.iter().map(|field| self.item(field.value, field.is_optional)).collect();
        let is_step = name == "JSONPatch";
        if !self.env.makes_objects || !(is_step || name.split('.').next() == Some("Object")) {
            return self.undeclared(at, name);
        }
        if !is_step {
            let name = name.to_owned();
            return Type::Object(Arc::new(ObjectType { name, fields: BTreeMap::new(), is_open: true }));
        }
        let step = Type::json_patch();
        let Type::Object(object) = &step else { return step };
        for (field, given) in fields.iter().zip(&given) {
            match object.field(&field.field) {
                None => self.report(at, format!("undefined field '{}'", field.field)),
                Some(decl) if !self.solver.fits(given, &decl.of) => {
                    let (name, wanted) = (&field.field, &decl.of);
                    let given = self.solver.resolve(given, false);
                    let reason = format!(
                        "expected type of field '{name}' is '{wanted}' but provided type is '{given}'"
                    );
                    self.report(at, reason);
                }
                Some(_) => {}
            }
        }
        step
    }

    fn fold(&mut self, fold: &Fold) -> Type {
        let range = self.check(fold.range);
        let range = self.solver.resolve(&range, false);
        let has_two = fold.names.len() == 2;
        let (first, second) = match &range {
            Type::List(item) if has_two => (Type::Int, (**item).clone()),
            Type::List(item) => ((**item).clone(), Type::Error),
            Type::Map(of) => of.as_ref().clone(),
            Type::Dyn | Type::Error => (Type::Dyn, Type::Dyn),
            Type::Param(_) => {
                self.solver.fits(&Type::Dyn, &range);
                (Type::Dyn, Type::Dyn)
            }
            other => {
                let reason = "cannot be range of a comprehension (must be list, map, or dynamic)";
                self.report(self.ast.at(fold.range), format!("expression of type '{other}' {reason}"));
                (Type::Error, Type::Error)
            }
        };
        let mark = self.scope.len();
        let key = first.clone();
        self.scope.extend(fold.names.iter().cloned().zip([first.clone(), second]));
        if let Some(filter) = fold.filter {
            self.expect(filter, &Type::Bool);
        }
        let result = match fold.goal {
            FoldKind::All | FoldKind::Exists | FoldKind::ExistsOne => {
                self.expect(fold.body, &Type::Bool);
                Type::Bool
            }
            FoldKind::Filter => {
                self.expect(fold.body, &Type::Bool);
                Type::list(first)
            }
            FoldKind::List => Type::list(self.check(fold.body)),
            FoldKind::Map => Type::map(key, self.check(fold.body)),
            FoldKind::Entries => {
                let wanted = Type::map(self.solver.fresh(), self.solver.fresh());
                self.expect(fold.body, &wanted);
                wanted
            }
        };
        self.scope.truncate(mark);
        result
    }

    fn bind(&mut self, at: u32, bind: &Bind) -> Type {
        let value = self.check(bind.value);
        let inner = if bind.binding == Binding::Let { value.clone() } else { self.solver.fresh() };
        let (wanted, name) = match bind.binding {
            Binding::Let => (inner.clone(), "bind"),
            Binding::SortBy => (Type::list(inner.clone()), "@sortByAssociatedKeys"),
            Binding::OptMap | Binding::OptFlatMap => (Type::optional(inner.clone()), "hasValue"),
        };
        if !self.solver.fits(&value, &wanted) {
            return self.no_overload(at, name, &[value], true);
        }
        self.scope.push((bind.name.clone(), self.solver.resolve(&inner, false)));
        let body = self.check(bind.body);
        self.scope.pop();
        match bind.binding {
            Binding::Let => body,
            Binding::OptMap => Type::optional(body),
            Binding::OptFlatMap => {
                let wanted = Type::optional(self.solver.fresh());
                if !self.solver.fits(&body, &wanted) {
                    self.mismatch(self.ast.at(bind.body), &wanted, &body);
                }
                self.solver.resolve(&wanted, false)
            }
            Binding::SortBy => {
                let key = self.solver.resolve(&body, false);
                if matches!(key, Type::List(_) | Type::Map(_) | Type::Object(_) | Type::Optional(_)) {
                    return self.no_overload(at, name, &[value, Type::list(key)], true);
                }
                self.solver.resolve(&wanted, false)
            }
        }
    }
}

fn literal(value: &Value<'_>) -> Type {
    Type::named(value.type_name()).unwrap_or(Type::Error)
}

/// A type as a value: `type(x) == int`.
fn type_value(name: &str) -> Option<(Expr, Type)> {
    let of = Type::named(name)?;
    Some((Expr::Literal(Value::Type(name.into())), Type::Type(Arc::new(of))))
}
