//! The parser.
//!
//! Invariant: all recursion goes through [`Parser::expression`], which limits the depth.

use crate::ast::{Ast, Call, Expr, Form, NodeId};
use crate::issue::Issue;
use crate::lexer::{Kind, Token, tokens};
use crate::{MAX_CHARACTERS, MAX_LEVELS, macros};

mod terms;

/// Binary operators and their precedence.
const OPERATORS: [(&str, u8); 12] = [
    ("<", 1),
    ("<=", 1),
    (">=", 1),
    (">", 1),
    ("==", 1),
    ("!=", 1),
    ("in", 1),
    ("+", 2),
    ("-", 2),
    ("*", 3),
    ("/", 3),
    ("%", 3),
];

/// An error has been reported from which the parser cannot recover.
pub(crate) struct Stop;

type Parsed<T> = Result<T, Stop>;

pub(crate) struct Parser<'s> {
    tokens: Vec<Token<'s>>,
    next: usize,
    levels: u16,
    /// Whether `cel.bind` is a macro.
    pub(crate) binds: bool,
    pub(crate) ast: Ast,
    pub(crate) issues: Vec<Issue>,
}

/// Returns the syntax tree and its root.
///
/// # Errors
/// Returns all syntax errors found.
pub(crate) fn parse(source: &str, binds: bool) -> Result<(Ast, NodeId), Vec<Issue>> {
    let length = source.chars().count();
    if length > MAX_CHARACTERS {
        let message =
            format!("expression code point size exceeds limit: size: {length}, limit {MAX_CHARACTERS}");
        return Err(vec![Issue { at: None, message }]);
    }
    let mut issues = Vec::new();
    let tokens = tokens(source, &mut issues);
    let mut parser = Parser { tokens, next: 0, levels: 0, binds, ast: Ast::default(), issues };
    let root = parser.whole();
    if parser.ast.is_too_deep {
        parser.too_deep();
    }
    match root {
        Ok(root) if parser.issues.is_empty() => Ok((parser.ast, root)),
        _ => Err(parser.issues),
    }
}

impl<'s> Parser<'s> {
    fn peek(&self) -> Token<'s> {
        let end = Token { kind: Kind::End, text: "<EOF>", at: 0 };
        self.tokens.get(self.next).or(self.tokens.last()).copied().unwrap_or(end)
    }

    fn take(&mut self) -> Token<'s> {
        let token = self.peek();
        self.next += 1;
        token
    }

    /// Consumes the next token if it is this symbol.
    fn eat(&mut self, symbol: &str) -> Option<u32> {
        let token = self.peek();
        token.is(symbol).then(|| {
            self.next += 1;
            token.at
        })
    }

    pub(crate) fn report(&mut self, at: u32, message: impl Into<String>) {
        self.issues.push(Issue { at: Some(at), message: message.into() });
    }

    fn too_deep(&mut self) {
        let message = format!("expression recursion limit exceeded: {MAX_LEVELS}");
        let issue = Issue { at: None, message };
        if !self.issues.contains(&issue) {
            self.issues.push(issue);
        }
    }

    /// Reports that the next token is not one of `expected`.
    fn unexpected<T>(&mut self, expected: &str) -> Parsed<T> {
        let Token { text, at, .. } = self.peek();
        self.report(at, format!("Syntax error: mismatched input '{text}' expecting {expected}"));
        Err(Stop)
    }

    fn expect(&mut self, symbol: &str) -> Parsed<u32> {
        match self.eat(symbol) {
            Some(at) => Ok(at),
            None => self.unexpected(&format!("'{symbol}'")),
        }
    }

    fn whole(&mut self) -> Parsed<NodeId> {
        let root = self.expression()?;
        let token = self.peek();
        if token.kind != Kind::End {
            // A single trailing token is reported as extraneous.
            let is_last = self.tokens.get(self.next + 1).is_some_and(|next| next.kind == Kind::End);
            let how = if is_last { "extraneous" } else { "mismatched" };
            self.report(token.at, format!("Syntax error: {how} input '{}' expecting <EOF>", token.text));
            return Err(Stop);
        }
        Ok(root)
    }

    fn expression(&mut self) -> Parsed<NodeId> {
        self.levels += 1;
        if self.levels > MAX_LEVELS {
            self.too_deep();
            return Err(Stop);
        }
        let condition = self.logic(true)?;
        let Some(at) = self.eat("?") else {
            self.levels -= 1;
            return Ok(condition);
        };
        let yes = self.logic(true)?;
        self.expect(":")?;
        let no = self.expression()?;
        self.levels -= 1;
        Ok(self.ast.add(at, Expr::Choice { condition, yes, no }))
    }

    /// Parses the terms of `||` or of `&&`.
    fn logic(&mut self, is_or: bool) -> Parsed<NodeId> {
        let operator = if is_or { "||" } else { "&&" };
        let term = |parser: &mut Self| if is_or { parser.logic(false) } else { parser.binary(1) };
        let first = term(self)?;
        let (mut terms, mut place) = (vec![first], None);
        while let Some(at) = self.eat(operator) {
            place.get_or_insert(at);
            terms.push(term(self)?);
        }
        Ok(place.map_or(first, |at| self.ast.add(at, Expr::Logic { is_or, terms })))
    }

    fn binary(&mut self, min_size: u8) -> Parsed<NodeId> {
        let mut left = self.unary()?;
        loop {
            let token = self.peek();
            let found = OPERATORS.iter().find(|(symbol, strength)| token.is(symbol) && *strength >= min_size);
            let Some((symbol, strength)) = found else { return Ok(left) };
            self.next += 1;
            let right = self.binary(strength + 1)?;
            let name = if *symbol == "in" { "@in".to_owned() } else { format!("_{symbol}_") };
            left = self.call(token.at, &name, false, vec![left, right]);
        }
    }

    fn unary(&mut self) -> Parsed<NodeId> {
        for symbol in ["!", "-"] {
            let Some(at) = self.eat(symbol) else { continue };
            let next = self.peek();
            if symbol == "-" && matches!(next.kind, Kind::Int | Kind::Float) {
                // The minimum integer has no positive counterpart.
                self.next += 1;
                let number = self.number(Token { at, ..next }, "-");
                return self.member(number);
            }
            let mut count = 1;
            while self.eat(symbol).is_some() {
                count += 1;
            }
            let primary = self.primary()?;
            let inner = self.member(primary)?;
            return Ok(if count % 2 == 0 {
                inner
            } else {
                self.call(at, &format!("{symbol}_"), false, vec![inner])
            });
        }
        let primary = self.primary()?;
        self.member(primary)
    }

    fn call(&mut self, at: u32, name: &str, is_member: bool, args: Vec<NodeId>) -> NodeId {
        let (function, overloads, pattern) = (None, Vec::new(), None);
        self.ast
            .add(at, Expr::Call(Call { name: name.into(), is_member, args, function, overloads, pattern }))
    }

    /// Parses the selections, calls and indexes that follow a primary expression.
    fn member(&mut self, mut here: NodeId) -> Parsed<NodeId> {
        loop {
            if let Some(at) = self.eat(".") {
                let form = if self.eat("?").is_some() { Form::Optional } else { Form::Plain };
                let name = self.field()?;
                let open = self.peek();
                if form == Form::Plain && open.is("(") {
                    self.next += 1;
                    let args = self.items(")")?;
                    here = match macros::member(self, open.at, name, here, &args) {
                        Some(expanded) => expanded,
                        None => {
                            let args = std::iter::once(here).chain(args).collect();
                            self.call(open.at, name, true, args)
                        }
                    };
                } else {
                    here = self.ast.add(at, Expr::Select { of: here, field: name.into(), form });
                }
            } else if let Some(at) = self.eat("[") {
                let name = if self.eat("?").is_some() { "_[?_]" } else { "_[_]" };
                let index = self.expression()?;
                self.expect("]")?;
                here = self.call(at, name, false, vec![here, index]);
            } else {
                return Ok(here);
            }
        }
    }

    /// The name of a field.
    fn field(&mut self) -> Parsed<&'s str> {
        let token = self.take();
        match token.kind {
            Kind::Identifier => Ok(token.text),
            Kind::Escaped => {
                self.report(token.at, "unsupported syntax: '`'");
                Err(Stop)
            }
            _ => {
                self.next -= 1;
                let (text, at) = (token.text, token.at);
                let reason = if matches!(text, "true" | "false" | "null" | "in") {
                    format!("mismatched input '{text}' expecting IDENTIFIER")
                } else if token.kind == Kind::End {
                    "no viable alternative at input '.'".to_owned()
                } else {
                    format!("no viable alternative at input '.{text}'")
                };
                self.report(at, format!("Syntax error: {reason}"));
                Err(Stop)
            }
        }
    }

    /// Parses comma-separated expressions up to a closing bracket.
    fn items(&mut self, close: &str) -> Parsed<Vec<NodeId>> {
        let mut items = Vec::new();
        if self.eat(close).is_some() {
            return Ok(items);
        }
        loop {
            items.push(self.expression()?);
            if self.eat(",").is_none() {
                self.close(close)?;
                return Ok(items);
            }
        }
    }

    fn close(&mut self, close: &str) -> Parsed<()> {
        if self.eat(close).is_some() {
            return Ok(());
        }
        let Token { text, at, kind } = self.peek();
        if kind == Kind::End {
            self.report(at, format!("Syntax error: missing '{close}' at '{text}'"));
            return Err(Stop);
        }
        self.unexpected(&format!("{{'{close}', ','}}"))
    }
}
