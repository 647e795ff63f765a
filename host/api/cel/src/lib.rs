//! The Common Expression Language, as Kubernetes speaks it: parsed, checked against declared types, priced, evaluated.
//!
//! Pure: no I/O and no clock, so it compiles for WebAssembly too. An [`Env`] says which variables there are; it turns a text
//! into a [`Program`] once, and an [`Activation`] runs programs on values. Values are views of the JSON that they came from:
//! only what an expression touches is converted.
//!
//! Errors are worded as cel-go's, costs are counted as there: what is accepted, refused and told is the same.
//!
//! Invariants: an expression is no longer than [`MAX_CHARACTERS`] and no deeper than [`MAX_LEVELS`], so recursion ends;
//! each step of an evaluation is paid for before the next, and so is room for what a function makes.
//!
//! Why not a crate: `cel` has a parser (with an ANTLR runtime below it) and an interpreter, but no static types, which say
//! what is wrong with a rule when it is written, and no costs, which bound it. What is left of it is less than what it costs.
#![forbid(unsafe_code)]

mod ast;
mod authorizer;
mod check;
mod cost;
mod declared;
mod estimate;
mod eval;
mod functions;
mod issue;
mod json;
mod lexer;
mod literal;
mod macros;
mod names;
mod parser;
mod pattern;
mod program;
mod solver;
mod types;
mod value;

pub use authorizer::{Authorizer, Check, Decision, Subject};
pub use declared::{Decl, Field, ListKind};
pub use eval::{Activation, Failure};
pub use functions::time::parse_duration;
pub use issue::{Issue, Issues};
pub use names::{escape, unescape};
pub use pattern::{compile_pattern, pattern_weight};
pub use program::{Env, Program, Variable};
pub use types::{ObjectType, Type};
pub use value::{Built, Key, List, Map, Text, Value};

/// Characters of an expression.
pub const MAX_CHARACTERS: usize = 100_000;
/// How deep expressions may be nested.
pub const MAX_LEVELS: u16 = 250;

#[cfg(test)]
mod tests;
