//! Tests of the rules as text, and of their effect on a real kernel.

mod kernel;
mod rules;
