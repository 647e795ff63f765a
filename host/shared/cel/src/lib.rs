//! The Common Expression Language as Kubernetes uses it: parser, type checker, cost estimator and interpreter.
//!
//! The crate does no I/O and reads no clock, so it also compiles for WebAssembly. An [`Env`] declares the variables and
//! compiles source text into a [`Program`]. An [`Activation`] evaluates programs. Values are views of the underlying
//! JSON, so only the parts that an expression accesses are converted.
//!
//! Error messages and costs match cel-go's, so the same expressions are accepted and rejected, with the same messages.
//!
//! Invariants: an expression is at most [`MAX_CHARACTERS`] long and [`MAX_LEVELS`] deep, which bounds recursion. Each
//! evaluation step is charged before the next one runs, and memory for a result is charged before it is allocated.
//!
//! The `cel` crate is not used. It has a parser (on an ANTLR runtime) and an interpreter, but no static types to reject
//! a rule when it is written, and no costs to bound it. The remaining benefit does not justify the dependency.
#![forbid(unsafe_code)]

mod ast;
mod authorizer;
mod check;
mod cost;
mod declared;
pub mod device;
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
mod pattern_size;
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
pub use pattern_size::charge_patterns;
pub use program::{Env, Program, Variable};
pub use types::{ObjectType, Type};
pub use value::{Built, Key, List, Map, Text, Value};

/// Maximum length of an expression in characters.
pub const MAX_CHARACTERS: usize = 100_000;
/// Maximum nesting depth of an expression.
pub const MAX_LEVELS: u16 = 250;

#[cfg(test)]
mod tests;
