//! CEL expressions over a token's claims, and over the user that they were mapped to.

use orlop_apimachinery::UserInfo;
use orlop_apimachinery::field::{Path, invalid};
use orlop_apimachinery::status::Cause;
use orlop_cel::{Activation, Decl, Env, Failure, Program, Type, Value as Cel, Variable};
use serde_json::{Value, json};

/// The cost limit of one evaluation.
const MAX_COST: u64 = 1_000_000;

/// The variable of an expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Input {
    /// `claims`
    Claims,
    /// `user`
    User,
}

/// A compiled expression.
pub(super) struct Expression {
    pub(super) source: String,
    program: Program,
    decl: Decl,
}

impl Input {
    fn variable(self) -> Variable {
        let text = || Decl::plain(Type::String);
        match self {
            Self::Claims => Variable { name: "claims", decl: Decl::map(Decl::plain(Type::Dyn)) },
            Self::User => Variable {
                name: "user",
                decl: Decl::object(
                    "kubernetes.UserInfo",
                    [
                        ("username", text()),
                        ("uid", text()),
                        ("groups", Decl::list(text())),
                        ("extra", Decl::map(Decl::list(text()))),
                    ],
                ),
            },
        }
    }
}

impl Expression {
    /// Compiles an expression. With `is_rule`, it must return a boolean.
    pub(super) fn compile(
        source: &str,
        input: Input,
        is_rule: bool,
        path: &Path,
        errors: &mut Vec<Cause>,
    ) -> Option<Self> {
        let variable = input.variable();
        let decl = variable.decl.clone();
        let why = match Env::new(vec![variable]).compile(source) {
            Err(issues) => format!("compilation failed: {issues}"),
            Ok(program) if is_rule && *program.output() != Type::Bool => "must evaluate to bool".to_owned(),
            Ok(program) => return Some(Self { source: source.to_owned(), program, decl }),
        };
        errors.push(invalid(path, source, &why));
        None
    }

    /// Evaluates the expression for a token's claims, or for a user.
    ///
    /// # Errors
    /// The evaluation failed, or exceeded the cost limit.
    pub(super) fn run(&self, of: &Value) -> Result<Value, Failure> {
        let value = Cel::of_json(of, Some(&self.decl))?;
        let (value, _) = Activation::new(vec![Some(value)]).run(&self.program, MAX_COST);
        value.and_then(|value| value.to_json())
    }

    /// Whether the expression reads `claims.FIELD` anywhere outside a string literal.
    pub(super) fn reads(&self, field: &str) -> bool {
        let mut code = String::new();
        let mut quote = None;
        let mut characters = self.source.chars();
        while let Some(c) = characters.next() {
            match quote {
                Some(_) if c == '\\' => drop(characters.next()),
                Some(open) if c == open => quote = None,
                Some(_) => {}
                None if c == '"' || c == '\'' => quote = Some(c),
                None if c.is_whitespace() => {}
                None => code.push(c),
            }
        }
        let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let reads = |start: &str| {
            code.match_indices(start).any(|(at, _)| {
                let (before, after) = code.split_at(at);
                let after = after.get(start.len()..).and_then(|rest| rest.strip_prefix(field));
                !before.ends_with(|c: char| is_word(c) || c == '.')
                    && after.is_some_and(|rest| !rest.starts_with(is_word))
            })
        };
        reads("claims.") || reads("claims.?")
    }
}

/// Converts a user to the value of the variable `user`.
pub(super) fn user(user: &UserInfo) -> Value {
    json!({"username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra})
}
