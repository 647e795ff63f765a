//! Rewrites two forms of Rego that regorus parses differently from OPA.
//!
//! - In `head { … } { … }`, the head is repeated before each body.
//! - A line that starts with `(` is a new statement, not the arguments of a call, so it gets a `;`.

use anyhow::Result;
use regorus::Source;
use regorus::unstable::{Lexer, Token, TokenKind};
use std::num::NonZeroU32;

/// The keywords that neither end an expression nor start a rule.
const CONNECTIVES: [&str; 7] = ["as", "contains", "else", "if", "in", "not", "with"];

pub(crate) fn normalize(source: &Source) -> Result<String> {
    let text = source.contents();
    let mut lexer = Lexer::new(source);
    lexer.set_max_col(NonZeroU32::MAX);

    let mut out = String::new();
    let mut copied = 0;
    let mut depth = 0_usize;
    let mut rule_start = 0;
    // Set from the first body of a rule until its end, or until `else`.
    let mut head = None;

    let mut previous = lexer.next_token()?;
    while previous.0 != TokenKind::Eof {
        let token = lexer.next_token()?;
        let start = token.1.start as usize;
        let starts_statement = token.1.line > previous.1.line && ends_expression(&previous);

        let mut insertion = None;
        match symbol(&token) {
            "(" if starts_statement => insertion = Some(";"),
            "{" if depth == 0 && head.is_some() && symbol(&previous) == "}" => insertion = head,
            "{" if depth == 0 && (ends_expression(&previous) || previous.1.text() == "if") => {
                head = Some(&text[rule_start..start]);
            }
            _ if depth == 0 && token.0 == TokenKind::Ident => {
                let follows_body = head.take().is_some();
                if (starts_statement || follows_body) && ends_expression(&token) {
                    rule_start = start;
                }
            }
            _ => {}
        }
        if let Some(insertion) = insertion {
            out.extend([&text[copied..start], insertion]);
            copied = start;
        }

        match symbol(&token) {
            "(" | "[" | "{" | "set(" => depth += 1,
            ")" | "]" | "}" => depth = depth.saturating_sub(1),
            _ => {}
        }
        previous = token;
    }
    Ok(out + &text[copied..])
}

/// Whether a module has the keyword `if`.
pub(crate) fn has_if(source: &Source) -> bool {
    let mut lexer = Lexer::new(source);
    lexer.set_max_col(NonZeroU32::MAX);

    let tokens = std::iter::from_fn(|| lexer.next_token().ok());
    tokens.take_while(|token| token.0 != TokenKind::Eof).any(|token| symbol(&token) == "if")
}

/// The text of a token that is not a string.
fn symbol(Token(kind, span): &Token) -> &str {
    if matches!(kind, TokenKind::String | TokenKind::RawString) { "" } else { span.text() }
}

fn ends_expression(token: &Token) -> bool {
    match token.0 {
        TokenKind::Symbol => matches!(symbol(token), ")" | "]" | "}"),
        _ => !CONNECTIVES.contains(&symbol(token)),
    }
}
